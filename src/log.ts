import { pino, type DestinationStream, type Logger } from 'pino';
import { AppError } from './errors.js';
import { withoutRepeats } from './lib/text.js';

export type Log = Logger;

/** The values of LOG_LEVEL, from the most lines to none. */
export const logLevels = ['debug', 'info', 'warn', 'error', 'fatal', 'silent'] as const;

export type LogLevel = (typeof logLevels)[number];

/**
 * Writes JSON lines to stdout, because dockerd logs a plugin's stdout with level info and its stderr with
 * level error. Fields have fixed names: requestId volume node target container err durationMs. Secrets must
 * not be logged. As a second defence, known secret fields are redacted.
 */
export function createLog(level: LogLevel, destination?: DestinationStream): Log {
  const options = {
    level,
    base: {},
    timestamp: () => `,"time":"${new Date().toISOString()}"`,
    redact: {
      paths: ['*.secret', '*.chapSecret', 'chapSecret', 'password', '*.password'],
      censor: '[redacted]',
    },
    formatters: { level: (label: string) => ({ level: label }) },
    serializers: { err: (reason: unknown) => describeError(reason, level) },
  };
  return destination ? pino(options, destination) : pino(options);
}

/** Logs the stack only for bugs and at level debug. Other errors are explained by their messages. */
function describeError(reason: unknown, level: LogLevel): unknown {
  const hasExplanation = reason instanceof AppError && reason.code !== 'internal' && level !== 'debug';
  return hasExplanation
    ? { code: reason.code, message: withCauses(reason) }
    : pino.stdSerializers.err(reason as Error);
}

/** Appends the messages of the causes, unless the text already contains them. */
function withCauses(reason: Error): string {
  const texts = [reason.message];
  let { cause } = reason;
  for (let depth = 0; depth < MAX_CAUSES && cause instanceof Error; depth += 1) {
    texts.push(cause.message);
    cause = cause.cause;
  }
  return withoutRepeats(texts).join(': ');
}

/** Causes may refer to each other in a circle. */
const MAX_CAUSES = 10;
