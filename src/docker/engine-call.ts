/** One call of the engine's API: limits its time and the size of its answer, and translates its errors. */
import { Agent } from 'node:http';
import type { Readable } from 'node:stream';
import { callbackify, inspect, promisify } from 'node:util';
import Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { AppError, type ErrorCode } from '../errors.js';
import { apiPrefix, type ApiVersions, inNewestForm, newestPrefix } from './engine-api.js';
import { asObject, parseJson } from '../lib/json.js';
import { limitTime, timeLimitSignal, yieldToHolds } from '../lib/overload.js';
import { unlessAborted } from '../lib/sleep.js';
import { engineReports } from './error-texts.js';

/** Limit for one call: a starting engine accepts connections without answering. */
export const CALL_TIMEOUT_MS = 20_000;

/** The HTTP status in an error of dockerode; undefined if the error is no answer of the engine. */
export function statusOf(reason: unknown): number | undefined {
  if (typeof reason !== 'object' || reason === null || !('statusCode' in reason)) return undefined;
  return typeof reason.statusCode === 'number' ? reason.statusCode : undefined;
}

/** The HTTP status with which the engine has refused a `call`; undefined if it has not answered. */
export function refusalOf(reason: unknown): number | undefined {
  return reason instanceof AppError ? statusOf(reason.cause) : undefined;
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
 * @param timeoutMs null for a transfer of any size
 */
export async function call<T>(
  ctx: Ctx,
  what: string,
  operation: (signal: AbortSignal) => Promise<T>,
  timeoutMs: number | null = CALL_TIMEOUT_MS,
): Promise<T> {
  const holds = ctx.isUrgent === true ? undefined : yieldToHolds(ctx.signal);
  if (holds) await holds;
  using limit = timeoutMs === null ? null : limitTime(ctx.signal, timeoutMs);
  const { signal } = limit ?? ctx;
  try {
    // A request that waits for its connection would ignore the signal until that connection opens.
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
  readonly method?: string;
  readonly options?: { readonly _query?: object; readonly _body?: object };
  readonly isNewest?: boolean | undefined;
  readonly file?: Readable | Buffer | undefined;
  readonly isStream?: boolean;
  readonly statusCodes?: object;
  readonly abortSignal?: AbortSignal | undefined;
}

interface Dialer {
  dial(request: Dialed, answered: (reason: Error | null, answer: unknown) => void): void;
}

export interface RequestOptions {
  readonly method?: 'GET' | 'HEAD' | 'POST' | 'PUT' | 'DELETE';
  /** An object in it is sent as JSON. */
  readonly query?: object;
  readonly body?: object;
  /** A tar archive, in place of `body`. */
  readonly file?: Readable | Buffer;
  /** Uses the engine's newest version of the API (`newestPrefix`). */
  readonly isNewest?: boolean;
}

const STATUS_CODES = {
  200: true,
  201: true,
  204: true,
  304: true,
  404: 'no such object',
  500: 'server error',
};

/**
 * Sends a request to a path of the engine's API, and returns its answer. Unlike some of dockerode's own
 * methods, it takes an abort signal: a call without one could hang for ever.
 */
export function request(
  docker: Docker,
  path: string,
  abortSignal: AbortSignal,
  options: RequestOptions = {},
): Promise<unknown> {
  return dialerOf(docker)({ ...dialedOf(path, options), abortSignal });
}

/** Like `request`, for an answer that is not one JSON value. Returns as soon as the answer begins. */
export async function openStream(
  docker: Docker,
  path: string,
  abortSignal: AbortSignal,
  options: RequestOptions = {},
): Promise<Readable> {
  return (await dialerOf(docker)({ ...dialedOf(path, options), abortSignal, isStream: true })) as Readable;
}

function dialedOf(
  path: string,
  { method = 'GET', query = {}, body = {}, file, isNewest }: RequestOptions,
): Dialed {
  return {
    path: Object.keys(query).length === 0 ? path : `${path}?`,
    method,
    // Without these two names, dockerode would also put the body into the URL, with its secrets.
    options: { _query: query, _body: body },
    file,
    isNewest,
    statusCodes: STATUS_CODES,
  };
}

function dialerOf(docker: Docker): (request: Dialed) => Promise<unknown> {
  const modem = docker.modem as Dialer;
  return promisify(modem.dial.bind(modem));
}

/**
 * One container can have hundreds of megabytes of labels, which do not fit into the memory of this process.
 */
export const MAX_ANSWER_BYTES = 32 * 2 ** 20;

/**
 * Reads an answer to its end.
 * @throws `unavailable` if it is too large
 */
export async function readAnswer(answer: AsyncIterable<Buffer>): Promise<Buffer> {
  const bytes = await readUpTo(answer, MAX_ANSWER_BYTES);
  if (bytes.length <= MAX_ANSWER_BYTES) return bytes;
  throw new AppError(
    'unavailable',
    `cannot query the Docker engine, because the answer is larger than ${String(MAX_ANSWER_BYTES / 2 ** 20)} MiB: check whether a container has very large labels`,
  );
}

/** Reads a stream. If it is longer than the limit, closes it somewhere after that. */
export async function readUpTo(stream: AsyncIterable<Buffer>, maxBytes: number): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of stream) {
    chunks.push(chunk);
    size += chunk.length;
    if (size > maxBytes) break;
  }
  return Buffer.concat(chunks);
}

/**
 * dockerode formats its agent for each request, even if it logs nothing. Formatting all connections is slow.
 */
export class EngineAgent extends Agent {
  [inspect.custom](): string {
    return 'EngineAgent';
  }
}

/**
 * True if the other side has ended a connection that was kept open, for example with a restart of its host.
 */
export function isConnectionReset(reason: unknown): boolean {
  return (reason as NodeJS.ErrnoException).code === 'ECONNRESET';
}

function inVersionOf(call: Dialed, versions: ApiVersions): Dialed {
  if (call.isNewest !== true) return { ...call, path: apiPrefix(versions) + call.path };
  const options = { ...call.options, _body: inNewestForm(asObject(call.options?._body), versions) };
  return { ...call, path: newestPrefix(versions) + call.path, options };
}

/** Requests that every engine answers without a version. */
const WITHOUT_VERSION = ['/_ping', '/version'];
/** The engine runs programs to name its versions, and no upgrade of it is quicker than this. */
const VERSIONS_MS = 2000;

/**
 * Connects dockerode with the engine at a socket, or with the one that an agent reaches. Its requests name a
 * version of the API that the engine speaks. If the engine changes its versions, one request fails, and the
 * next one asks for them again. Only an answer that the caller reads as a stream can have any size.
 */
export function openEngine(target: string | EngineAgent): Docker {
  const isSocket = typeof target === 'string';
  // dockerode's types lack the option `agent`. It needs a socket in any case, which another agent ignores.
  const options: Docker.DockerOptions & { agent: Agent } = isSocket
    ? { socketPath: target, agent: new EngineAgent({ keepAlive: false }) }
    : { socketPath: '/unused', agent: target };
  const docker = new Docker(options);
  const dial = dialerOf(docker);
  const exchange = async (call: Dialed): Promise<unknown> => {
    const open = () => dial({ ...call, isStream: true });
    const answer = await open().catch((reason: unknown) => {
      if (!isSocket && call.method === 'GET' && isConnectionReset(reason)) return open();
      throw reason;
    });
    if (call.isStream === true) return answer;
    const text = (await readAnswer(answer as Readable)).toString();
    const json = parseJson(text);
    return json === undefined ? text : json;
  };
  let versions: ApiVersions | undefined;
  let askedAt = 0;
  const send = async (call: Dialed): Promise<unknown> => {
    if (WITHOUT_VERSION.includes(call.path)) return exchange(call);
    const signal = call.abortSignal ?? timeLimitSignal(CALL_TIMEOUT_MS);
    // An engine that was upgraded still speaks the version that was its newest, and would drop newer fields.
    const sendsNewest = call.isNewest === true && call.method !== 'GET';
    if (versions === undefined || (sendsNewest && performance.now() - askedAt > VERSIONS_MS)) {
      askedAt = performance.now();
      versions = asObject(await request(docker, '/version', signal));
    }
    try {
      return await exchange(inVersionOf(call, versions));
    } catch (reason) {
      if (engineReports(reason, 'wrong_version')) versions = undefined;
      throw reason;
    }
  };
  (docker.modem as Dialer).dial = callbackify(send);
  return docker;
}
