/** Sends HTTP requests to unix sockets. */
import { callHttp, type HttpAnswer } from '../lib/http-call.js';

/** The system's error codes when no program listens at a socket. */
export const notListening: ReadonlySet<string> = new Set(['ENOENT', 'ECONNREFUSED', 'ENOTDIR']);

/** An HTTP request without its destination. */
export interface SocketRequest {
  readonly method: 'GET' | 'POST' | 'DELETE';
  readonly path: string;
  /** The body, as JSON. */
  readonly body?: string;
}

/**
 * Sends one HTTP request to a unix socket. Rejects with the system's error, or with code ETIMEDOUT after
 * `timeoutMs`.
 */
export async function askSocket(
  socketPath: string,
  { method, path, body }: SocketRequest,
  timeoutMs: number,
): Promise<HttpAnswer> {
  // The module is loaded here because it is the largest one, and the help does not need it.
  const { request } = await import('node:http');
  const type = body === undefined ? {} : { 'content-type': 'application/json' };
  // This signal limits the whole exchange: an idle timeout would not end an answer that arrives very slowly.
  const signal = AbortSignal.timeout(Math.ceil(timeoutMs));
  const options = { socketPath, method, path, signal, agent: false, headers: { host: 'localhost', ...type } };
  return callHttp(request, options, { body, maxBytes: Infinity }).catch((reason: unknown) => {
    if (!signal.aborted) throw reason;
    const text = `no answer within ${String(timeoutMs / 1000)} s`;
    throw Object.assign(new Error(text, { cause: reason }), { code: 'ETIMEDOUT' });
  });
}
