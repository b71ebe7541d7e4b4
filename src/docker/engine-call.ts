/** One call of the engine's API: limits its time and the size of its answer, and translates its errors. */
import { Agent, type ClientRequestArgs } from 'node:http';
import { connect, type Socket } from 'node:net';
import { callbackify, inspect, promisify } from 'node:util';
import Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { AppError, type ErrorCode } from '../errors.js';
import type { InspectImage } from '../lib/container-labels.js';
import { type ApiVersions, apiPrefix } from '../lib/engine-api.js';
import { unlessAborted } from '../lib/sleep.js';

/** Limit for one call: a starting engine accepts connections without answering. */
export const CALL_TIMEOUT_MS = 20_000;

/** The HTTP status in an error of dockerode; undefined if the error is no answer of the engine. */
export function statusOf(reason: unknown): number | undefined {
  if (typeof reason !== 'object' || reason === null || !('statusCode' in reason)) return undefined;
  return typeof reason.statusCode === 'number' ? reason.statusCode : undefined;
}

/** Returns `absent` if the engine answers 404. */
export async function orAbsent<T>(operation: () => Promise<T>, absent: T): Promise<T> {
  try {
    return await operation();
  } catch (reason) {
    if (statusOf(reason) === 404) return absent;
    throw reason;
  }
}

/**
 * Runs an operation on the engine within a time limit, and translates its failure to an AppError.
 * @param what completes "cannot ..." in the error message
 */
export async function call<T>(
  ctx: Ctx,
  what: string,
  operation: (signal: AbortSignal) => Promise<T>,
  timeoutMs = CALL_TIMEOUT_MS,
): Promise<T> {
  const signal = AbortSignal.any([ctx.signal, AbortSignal.timeout(timeoutMs)]);
  try {
    // dockerode does not notice if the engine dies in the middle of its answer.
    return await unlessAborted(operation(signal), signal);
  } catch (reason) {
    throw translate(reason, what, ctx.signal);
  }
}

const CODES: Readonly<Record<number, ErrorCode>> = {
  404: 'unavailable',
  409: 'conflict',
  503: 'unavailable',
};

function translate(cause: unknown, what: string, caller: AbortSignal): AppError {
  if (caller.aborted)
    return new AppError('canceled', `cannot ${what}: the request took too long or was canceled`, { cause });
  if (cause instanceof AppError) return cause;
  const status = statusOf(cause);
  const text = cause instanceof Error ? cause.message : String(cause);
  // Without a status, the engine has not answered.
  const why = status === undefined ? `the Docker engine does not answer (${text})` : text;
  // Never `not_found`: a caller that asked for a volume would conclude that the volume does not exist.
  const code = status === undefined ? 'unavailable' : (CODES[status] ?? 'internal');
  return new AppError(code, `cannot ${what}: ${why}`, { cause });
}

interface Dialed {
  readonly path: string;
  readonly method?: 'GET' | 'POST' | 'DELETE';
  readonly options?: object;
  readonly statusCodes?: object;
  readonly abortSignal?: AbortSignal | undefined;
}

interface Dialer {
  dial(request: Dialed, answered: (reason: Error | null, answer: unknown) => void): void;
}

/**
 * Sends a request to a path of the engine's API. Use it where dockerode's own method, or its TypeScript type, does not accept
 * an abort signal: a call without a signal could hang for ever.
 * @param options query parameters; if there are any, the path must end with `?`
 */
export function request(
  docker: Docker,
  path: string,
  abortSignal: AbortSignal,
  { method = 'GET', options = {} }: Pick<Dialed, 'method' | 'options'> = {},
): Promise<unknown> {
  const statusCodes = {
    200: true,
    201: true,
    204: true,
    304: true,
    404: 'no such object',
    500: 'server error',
  };
  const modem = docker.modem as Dialer;
  return promisify(modem.dial.bind(modem))({ path, method, options, abortSignal, statusCodes });
}

/** Returns a function that inspects images, and asks the engine only once for each. Use a new one for each list of containers. */
export function inspectImages(docker: Docker, signal: AbortSignal): InspectImage {
  const known = new Map<string, Promise<unknown>>();
  return (id) => {
    const image = known.get(id) ?? orAbsent(() => request(docker, `/images/${id}/json`, signal), null);
    known.set(id, image);
    return image;
  };
}

/** One container can have hundreds of megabytes of labels, which do not fit into the memory of this process. */
const MAX_ANSWER_BYTES = 32 * 2 ** 20;

/** Without keep-alive, each connection carries one answer, so that this agent can limit its size. */
class BoundedAgent extends Agent {
  override createConnection({ socketPath }: ClientRequestArgs): Socket {
    const socket = connect({ path: socketPath ?? '' });
    socket.on('data', () => {
      if (socket.bytesRead > MAX_ANSWER_BYTES)
        socket.destroy(
          new Error(
            `connection closed, because the answer is larger than ${String(MAX_ANSWER_BYTES / 2 ** 20)} MiB: check whether a container has very large labels`,
          ),
        );
    });
    return socket;
  }

  /** dockerode formats this object for each request, even if it logs nothing. Formatting all connections was slow. */
  [inspect.custom](): string {
    return 'BoundedAgent';
  }
}

/** Requests that every engine answers without a version. */
const WITHOUT_VERSION = ['/_ping', '/version'];
/** The engine's error if it was upgraded or downgraded since the last query of its versions. */
const WRONG_VERSION = /client version \S+ is too (old|new)/;

/**
 * Client for the engine at this socket. Its requests name a version of the API that the engine speaks. If the engine changes its
 * versions, one request fails, and the next one asks for them again.
 * @param agent for answers without end: one that does not limit their size
 */
export function openEngine(
  socketPath: string,
  agent: Agent = new BoundedAgent({ keepAlive: false }),
): Docker {
  // dockerode's types lack the option `agent`.
  const options: Docker.DockerOptions & { agent: Agent } = { socketPath, agent };
  const docker = new Docker(options);
  const modem = docker.modem as Dialer;
  const dial = promisify(modem.dial.bind(modem));
  let prefix: string | undefined;
  const send = async (call: Dialed): Promise<unknown> => {
    if (WITHOUT_VERSION.includes(call.path)) return dial(call);
    const signal = call.abortSignal ?? AbortSignal.timeout(CALL_TIMEOUT_MS);
    prefix ??= apiPrefix((await request(docker, '/version', signal)) as ApiVersions);
    try {
      return await dial({ ...call, path: `${prefix}${call.path}` });
    } catch (reason) {
      if (WRONG_VERSION.test(String(reason))) prefix = undefined;
      throw reason;
    }
  };
  modem.dial = callbackify(send);
  return docker;
}
