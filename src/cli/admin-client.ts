/** Client of the plugin's admin socket. It reports every error as a Failure. */
import { setTimeout as delay } from 'node:timers/promises';
import type { ErrorMessage } from '../admin/messages.js';
import { parseJson } from '../lib/json.js';
import { askSocket, notListening, type SocketRequest } from './socket-request.js';
import { exitCodes, Failure, NotFound } from './command.js';
import { needsGroup, needsRoot } from './sudo.js';
import { explainUnreachable, PluginStarting, type SocketSituation } from './unreachable.js';
import type { AdminCall, SendCall } from '../admin/client.js';
import { splitLines } from '../lib/text.js';

/** Where the plugin listens, unless `--socket` names another path. */
export const DEFAULT_SOCKET = '/run/openebs/admin.sock';
/** Where the plugin listens for the users of Docker's socket. */
export const READ_ONLY_SOCKET = '/run/openebs-read-only.sock';
/** This is enough for most requests. Slower ones, such as state backups, set their own `timeoutMs`. */
const TIMEOUT_MS = 30_000;
/**
 * `docker plugin enable` returns before the admin socket listens, on a busy host long before. A command waits
 * for it until it has run this long.
 */
const START_WAIT_MS = 60_000;
/** A start that has reported the same cause for this long is not waited for. */
const BLOCKED_MS = 10_000;
const POLL_MS = 200;
const PROBE_MS = 3000;
/** The system's error codes that mean that the plugin has not received the request. */
const notSent = new Set([...notListening, 'EACCES', 'EPERM']);

/** Where the client looks for the plugin. */
export interface ClientSituation extends SocketSituation {
  /** The command line with sudo, which a refusal suggests. */
  readonly sudoLine?: string;
}

/**
 * Returns the function behind an `AdminClient`.
 * @param usualMs the time limit of requests that set none
 */
export function createSender(situation: ClientSituation, usualMs = TIMEOUT_MS): SendCall {
  const { socketPath, sudoLine = 'sudo docker openebs ...' } = situation;
  const waitsUntilMs = performance.now() + START_WAIT_MS;
  /** When the plugin first gave each report. */
  const reportedAtMs = new Map<string, number>();

  function isBlocked({ report }: PluginStarting): boolean {
    if (report === null) return false;
    const sinceMs = reportedAtMs.get(report) ?? performance.now();
    reportedAtMs.set(report, sinceMs);
    return performance.now() - sinceMs >= BLOCKED_MS;
  }

  async function ask(request: SocketRequest, timeoutMs = usualMs): Promise<unknown> {
    const untilMs = Math.min(waitsUntilMs, performance.now() + timeoutMs);
    for (;;) {
      try {
        return await askOnce(request, timeoutMs);
      } catch (reason) {
        if (!(reason instanceof PluginStarting) || isBlocked(reason) || performance.now() >= untilMs)
          throw reason;
      }
      await delay(POLL_MS);
    }
  }

  async function askOnce(request: SocketRequest, timeoutMs: number): Promise<unknown> {
    const { status, text } = await askSocket(socketPath, request, timeoutMs).catch(
      async (reason: unknown) => {
        const { code = '', message } = reason as NodeJS.ErrnoException;
        if (code === 'ETIMEDOUT' && (await isAnswering(socketPath))) throw unfinished(request, timeoutMs);
        if (code === 'EACCES' && socketPath === READ_ONLY_SOCKET) throw needsGroup(socketPath, sudoLine);
        const failure = await explainUnreachable(situation, code, message);
        if (request.method === 'GET' || notSent.has(code)) throw failure;
        const warning = `${failure.message}. The plugin may have made the change anyway: check before you try again`;
        throw new Failure(failure.exitCode, warning, { cause: reason });
      },
    );
    const answer = parseJson(text);
    if (status === 200 && answer !== undefined) return answer;
    throw failureFrom(request, socketPath, answer, sudoLine);
  }

  return (call) => ask(requestOf(call), call.timeoutMs);
}

/** Puts the fields that the path names into it, and the others into the body or the query. */
function requestOf({ method, path: pattern, input }: AdminCall): SocketRequest {
  const fields = new Map(Object.entries(input).filter(([, value]) => value !== undefined));
  const path = pattern.replaceAll(/:(\w+)/g, (_, name: string) => {
    const part = encodeURIComponent(String(fields.get(name)));
    fields.delete(name);
    return part;
  });
  if (method === 'POST') return { method, path, body: JSON.stringify(Object.fromEntries(fields)) };
  const query = new URLSearchParams();
  for (const [name, value] of fields) query.set(name, String(value));
  return { method, path: fields.size === 0 ? path : `${path}?${query.toString()}` };
}

/** Distinguishes a hung plugin from a slow request. The plugin answers this probe from memory. */
function isAnswering(socketPath: string): Promise<boolean> {
  return askSocket(socketPath, { method: 'GET', path: '/v1/health' }, PROBE_MS).then(
    ({ status }) => status === 200,
    () => false,
  );
}

function unfinished({ method }: SocketRequest, timeoutMs: number): Failure {
  const text =
    `the plugin runs, but has not finished the request within ${String(Math.ceil(timeoutMs / 1000))} s: "docker openebs status" ` +
    'shows whether a disk, a Ceph pool or another host has a problem';
  const warning =
    method === 'GET' ? '' : '. The plugin may still make the change: check before you try again';
  return new Failure(exitCodes.failed, text + warning);
}

function failureFrom(
  { method, path }: SocketRequest,
  socketPath: string,
  answer: unknown,
  sudoLine: string,
): Failure {
  const { error } = (answer ?? {}) as Partial<ErrorMessage>;
  if (typeof error?.message !== 'string') {
    const text = `the program that answers at ${socketPath} is not the openebs plugin: name the plugin's socket with --socket`;
    return new Failure(exitCodes.unreachable, text);
  }
  if (error.code === 'needs_root') return needsRoot(`${error.message}, so this command needs root`, sudoLine);
  // The plugin has escaped all foreign text, so these line breaks are its own.
  const lines = splitLines(error.message);
  if (error.code === 'not_found') return new NotFound(lines);
  if (error.code === 'unknown_route') {
    const text = `the plugin on this host is older than docker openebs and does not support ${method} ${path}: upgrade the plugin`;
    return new Failure(exitCodes.failed, text);
  }
  return new Failure(error.code === 'invalid_argument' ? exitCodes.usage : exitCodes.failed, lines);
}
