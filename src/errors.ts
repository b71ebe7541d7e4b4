/**
 * The folders of src throw only AppErrors to each other, with one of these codes. Adapters translate the
 * errors of libraries and other programs. A message names the object, the cause and the remedy.
 */
import { type Lines, messageOf } from './lib/text.js';

export const errorCodes = [
  'invalid_argument', // the request can never succeed
  'not_found', // the object certainly does not exist; if that is unknown: unavailable
  'conflict', // the current state does not allow the request; it may succeed after the state has changed
  'in_use', // rejected because something is mounted, attached or still needed
  'no_space', // a pool is full, or etcd has used up its quota
  'no_leader', // etcd answers but has no leader
  'unavailable', // a dependency does not answer; the same call may succeed later
  'deadline_exceeded', // the plugin's own time limit is over
  'canceled', // the caller disconnected
  'internal', // a bug, or a damaged file
] as const;

export type ErrorCode = (typeof errorCodes)[number];

/** An error with a code for programs, and a message for users. */
export class AppError extends Error {
  readonly code: ErrorCode;

  constructor(code: ErrorCode, message: Lines, options?: { cause?: unknown }) {
    super(messageOf(message, options?.cause instanceof AppError ? options.cause.message : ''), options);
    this.name = 'AppError';
    this.code = code;
  }

  /** Converts anything that was thrown. Returns an AppError unchanged. */
  static from(reason: unknown, code: ErrorCode = 'internal', prefix?: string): AppError {
    if (reason instanceof AppError) return reason;
    const text = reason instanceof Error ? reason.message : String(reason);
    return new AppError(code, prefix === undefined ? text : `${prefix}: ${text}`, { cause: reason });
  }
}

/** True if `reason` is the error of an expired `AbortSignal.timeout`. */
export function isTimeout(reason: unknown): boolean {
  return reason instanceof DOMException && reason.name === 'TimeoutError';
}

/** True if `reason` is an AppError with one of these codes. */
export function hasCode(reason: unknown, ...codes: ErrorCode[]): reason is AppError {
  return reason instanceof AppError && codes.includes(reason.code);
}

/** True if the same call may succeed later, without anybody's help. */
export function isTemporary(reason: unknown): reason is AppError {
  return hasCode(reason, 'unavailable', 'no_leader', 'deadline_exceeded');
}
