/** Client of the Docker API of the cluster (src/cluster/docker-api/). */
import type { IncomingMessage } from 'node:http';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { CLUSTER_SOCKET } from '../cluster/docker-api/socket-name.js';
import { openHttp } from '../lib/http-call.js';
import { asObject, asText, parseJson } from '../lib/json.js';
import { DEFAULT_SOCKET } from './admin-client.js';
import { type Call, exitCodes, Failure } from './command.js';
import { notListening } from './socket-request.js';

/** Returns the directory of all sockets of the plugin. */
export function socketFolder(call: Call): string {
  return path.dirname(call.options.socket ?? DEFAULT_SOCKET);
}

/** A request to the Docker API of the cluster. */
export interface ClusterRequest {
  readonly path: string;
  /** A request with this JSON text is a POST, and one without it a GET. */
  readonly body?: string;
  readonly signal?: AbortSignal;
}

/**
 * Sends a request, and resolves as soon as the answer begins.
 * @throws Failure if the socket does not answer, or answers with an error
 */
export async function askCluster(
  call: Call,
  { path: at, body, signal }: ClusterRequest,
): Promise<IncomingMessage> {
  const socketPath = path.join(socketFolder(call), CLUSTER_SOCKET);
  const { request } = await import('node:http');
  const headers = { host: 'localhost', ...(body !== undefined && { 'content-type': 'application/json' }) };
  const options = {
    socketPath,
    path: at,
    headers,
    agent: false,
    method: body === undefined ? 'GET' : 'POST',
  };
  const sent = openHttp(request, { ...options, ...(signal && { signal }) }, body);
  const answer = await sent.catch((reason: unknown) => {
    const { code = '', message } = reason as NodeJS.ErrnoException;
    const remedy = notListening.has(code)
      ? 'set CLUSTER_API=on on all hosts, for example with "sudo docker openebs set CLUSTER_API=on"'
      : 'run the command as root';
    const what = `cannot use the Docker API of the cluster at ${socketPath} (${message})`;
    throw new Failure(exitCodes.unreachable, `${what}: ${remedy}`);
  });
  if (answer.statusCode === 200) return answer;
  const { message } = asObject(parseJson(await text(answer)));
  const status = `${at} returned status ${String(answer.statusCode)}`;
  throw new Failure(exitCodes.failed, asText(message) || status);
}
