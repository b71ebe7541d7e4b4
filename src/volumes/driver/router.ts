/**
 * The VolumeDriver protocol over HTTP.
 *
 * An error is sent as `{"Err": text}` with status 200. Docker then shows `create db: text`; with any other
 * status, it inserts `VolumeDriver.Create:`. Get is different:
 *
 * INVARIANT: Get only sends an `Err` if the volume certainly does not exist (`not_found`) or cannot exist
 * (`invalid_argument`). Docker treats ANY answer to Get that is not a volume as "no such volume": it forgets
 * the labels, the options and the containers of the volume, and even sends Remove for a volume in use. Only a
 * closed connection means "unknown". So if Get fails for another reason, the connection is closed without an
 * answer. Docker then repeats the call up to four times within 15 s, WITHOUT its body. Docker also repeats
 * the call without the body after a timeout of its own, which this process may not notice. So this process
 * always closes the connection of a Get without a body, and sends no answer. The one exception is
 * `StartingService.denyOnce`, which wants Docker to forget a volume that has no containers.
 *
 * The signal of a call aborts after the time limit, or if the client disconnects before the answer. The call
 * must then undo what it has done (see VolumeService.mount).
 */
import { randomUUID } from 'node:crypto';
import express, { type ErrorRequestHandler, type Express, type Request, type Response } from 'express';
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { unlessAborted } from '../../lib/sleep.js';
import type { Log } from '../../log.js';
import type { VolumeListEntry, VolumeService, VolumeView } from '../requests/volume-service.js';
import { z } from 'zod';
import { quote } from '../../lib/text.js';
import { parseVolumeName } from '../records/volume.js';

export interface RouterDeps {
  readonly service: VolumeService;
  readonly log: Log;
  /** What the service waits for during the start; null when it is ready. */
  readonly waitsFor?: () => string | null;
  /** Replaces the time limits of the endpoints. */
  readonly requestTimeoutMs?: number;
}

const contentType = 'application/vnd.docker.plugins.v1.2+json';
const bodyLimitBytes = 1024 ** 2;
const changingCalls = new Set(
  ['Create', 'Mount', 'Unmount', 'Remove'].map((call) => `/VolumeDriver.${call}`),
);
const getPath = '/VolumeDriver.Get';

/**
 * Shorter than Docker's own limit for the call, so that the user sees the reason instead of only a timeout.
 */
function timeoutOf(path: string): number {
  return ['/VolumeDriver.Create', '/VolumeDriver.Mount'].includes(path) ? 110_000 : 50_000;
}

export function createDriverRouter(deps: RouterDeps): Express {
  const app = express();
  app.disable('x-powered-by').disable('etag').enable('case sensitive routing').enable('strict routing');
  // Accepts any Content-Type, because engines send none.
  const readBody = express.raw({ type: () => true, limit: bodyLimitBytes });
  for (const [path, endpoint] of Object.entries(createEndpoints(deps.service))) {
    app.post(path, readBody, createHandler(deps, path, endpoint));
    app.all(path, (request, response) => {
      response.setHeader('Allow', 'POST');
      send(response, 405, { Err: `method ${request.method} is not allowed: use POST` });
    });
  }
  app.use((_request, response) => {
    send(response, 404, { Err: 'unknown path: this is a Docker volume driver' });
  });
  app.use(createErrorHandler(deps.log));
  return app;
}

function send(response: Response, status: number, answer: Answer): void {
  // Not `response.json()`, which would add a charset to the type.
  response.writeHead(status, { 'Content-Type': contentType }).end(JSON.stringify(answer));
}

function bodyOf(request: Request): Buffer | undefined {
  const body: unknown = request.body;
  return Buffer.isBuffer(body) ? body : undefined;
}

/**
 * Rejects repeated calls without a body. During the start, the error names what the first call is waiting
 * for.
 */
function rejectRepeated(deps: RouterDeps, path: string, body: Buffer | undefined): void {
  if (path === getPath && isEmptyBody(body)) {
    throw new AppError(
      'unavailable',
      'the Docker engine asked for a volume without naming it: run the command again',
    );
  }
  const waitsFor = deps.waitsFor?.() ?? null;
  if (!changingCalls.has(path) || !isEmptyBody(body) || waitsFor === null) return;
  throw new AppError('unavailable', `the driver is still starting: it waits for ${waitsFor}`);
}

function logFailure(log: Log, path: string, error: AppError, startMs: number): void {
  const fields = { err: error, call: path.slice(1), durationMs: Math.round(performance.now() - startMs) };
  // Not a failure: Docker sends Get for every name before it creates a volume.
  if (error.code === 'not_found' && path === getPath) log.debug(fields, 'volume does not exist');
  else log.error(fields, 'request failed');
}

function fail(path: string, response: Response, error: AppError): void {
  if (path === getPath && !hasCode(error, 'not_found', 'invalid_argument')) {
    response.destroy();
  } else if (!response.destroyed) {
    send(response, 200, { Err: error.message });
  }
}

function createHandler(deps: RouterDeps, path: string, endpoint: Endpoint) {
  return async (request: Request, response: Response): Promise<void> => {
    const requestId = randomUUID();
    const log = deps.log.child({ requestId });
    const startMs = performance.now();
    const controller = new AbortController();
    const timeoutMs = deps.requestTimeoutMs ?? timeoutOf(path);
    const timer = setTimeout(() => {
      const text = `no result within ${String(timeoutMs / 1000)} s: check the log of the plugin, then try again`;
      controller.abort(new AppError('deadline_exceeded', text));
    }, timeoutMs);
    response.once('close', () => {
      if (!response.writableEnded) controller.abort(new AppError('canceled', 'the client disconnected'));
    });
    // The client may have disconnected while its call waited for this router to load.
    if (request.socket.destroyed) controller.abort(new AppError('canceled', 'the client disconnected'));
    const ctx: Ctx = { log, signal: controller.signal, requestId };
    try {
      ctx.signal.throwIfAborted();
      const body = bodyOf(request);
      rejectRepeated(deps, path, body);
      const answer = await unlessAborted(Promise.resolve(endpoint(ctx, body)), ctx.signal);
      if (changingCalls.has(path)) await failPoint('before answer');
      send(response, 200, answer);
      if (changingCalls.has(path)) await failPoint('after answer');
      log.debug({ call: path.slice(1), durationMs: Math.round(performance.now() - startMs) }, 'answered');
    } catch (reason) {
      const error = AppError.from(reason);
      logFailure(log, path, error, startMs);
      fail(path, response, error);
    } finally {
      clearTimeout(timer);
    }
  };
}

/** Handles errors before the call itself: a body that is too large or incomplete. */
function createErrorHandler(log: Log): ErrorRequestHandler {
  return (reason: unknown, request, response, _next) => {
    const tooLarge = reason instanceof Error && 'status' in reason && reason.status === 413;
    const error = tooLarge
      ? new AppError('invalid_argument', `the request body is larger than ${String(bodyLimitBytes)} bytes`)
      : AppError.from(reason, 'invalid_argument', 'the request body cannot be read');
    logFailure(log.child({ requestId: randomUUID() }), request.path, error, performance.now());
    fail(request.path, response, error);
  };
}

interface VolumeMessage {
  readonly Name: string;
  readonly Mountpoint: string;
  readonly CreatedAt: string;
  readonly Status?: Readonly<Record<string, unknown>>;
}

/** All answers have an `Err`, except those to Activate and Capabilities. An empty `Err` means success. */
type Answer =
  | { readonly Implements: readonly string[] }
  | { readonly Capabilities: { readonly Scope: 'global' } }
  | { readonly Err: string; readonly Mountpoint?: string }
  | { readonly Err: string; readonly Volume: VolumeMessage }
  | { readonly Err: string; readonly Volumes: readonly VolumeMessage[] };

type Endpoint = (ctx: Ctx, body: Buffer | undefined) => Answer | Promise<Answer>;

/** The nine calls of the protocol. Unknown fields are ignored, because a newer engine may send some. */
function createEndpoints(service: VolumeService): Readonly<Record<string, Endpoint>> {
  return {
    '/Plugin.Activate': () => ({ Implements: ['VolumeDriver'] }),
    // Answers without the service, because Docker sends this call before nearly every other one.
    '/VolumeDriver.Capabilities': () => ({ Capabilities: { Scope: 'global' } }),
    '/VolumeDriver.List': () => ({ Volumes: service.list().map(toListed), Err: '' }),
    async '/VolumeDriver.Create'(ctx, body) {
      const request = parseBody(body);
      await service.create(ctx, readName(request), readOptions(request));
      return { Err: '' };
    },
    '/VolumeDriver.Remove': (ctx, body) =>
      ignoreAbsence(() => service.remove(ctx, readKnownName(parseBody(body)))),
    async '/VolumeDriver.Path'(ctx, body) {
      const { mountpoint } = await service.get(ctx, readKnownName(parseBody(body)));
      return { Mountpoint: mountpoint, Err: '' };
    },
    async '/VolumeDriver.Get'(ctx, body) {
      return { Volume: toInspected(await service.get(ctx, readKnownName(parseBody(body)))), Err: '' };
    },
    async '/VolumeDriver.Mount'(ctx, body) {
      const request = parseBody(body);
      const mountpoint = await service.mount(ctx, readKnownName(request), readMountId(request));
      return { Mountpoint: mountpoint, Err: '' };
    },
    '/VolumeDriver.Unmount'(ctx, body) {
      const request = parseBody(body);
      return ignoreAbsence(() => service.unmount(ctx, readKnownName(request), readMountId(request)));
    },
  };
}

/**
 * Runs a call, which also succeeds if the volume does not exist: Docker repeats a call when it has not
 * received the answer.
 */
async function ignoreAbsence(call: () => Promise<void>): Promise<Answer> {
  try {
    await call();
  } catch (reason) {
    if (!hasCode(reason, 'not_found')) throw reason;
  }
  return { Err: '' };
}

const record = z.record(z.string(), z.unknown());

/** An engine that retries a request sends it without the body. */
function isEmptyBody(body: Buffer | undefined): boolean {
  return body === undefined || body.toString('utf8').trim() === '';
}

/**
 * Parses the body as a JSON object; ignores the Content-Type.
 * @throws AppError `invalid_argument`
 */
function parseBody(body: Buffer | undefined): Readonly<Record<string, unknown>> {
  if (isEmptyBody(body)) {
    throw new AppError(
      'invalid_argument',
      'the request has no body, because the Docker engine repeated it after a lost answer: run the command again',
    );
  }
  try {
    return record.parse(JSON.parse(String(body)));
  } catch (cause) {
    throw new AppError('invalid_argument', 'the request body is not a JSON object', { cause });
  }
}

function readString(body: Readonly<Record<string, unknown>>, field: string): string {
  const value = body[field];
  if (typeof value === 'string' && value !== '') return value;
  throw new AppError('invalid_argument', `the request has no valid ${field}: it must be a non-empty string`);
}

function readName(body: Readonly<Record<string, unknown>>): string {
  return readString(body, 'Name');
}

/**
 * The name of an existing volume.
 * @throws AppError `not_found` for a name that no volume can have
 */
function readKnownName(body: Readonly<Record<string, unknown>>): string {
  const name = readName(body);
  try {
    return parseVolumeName(name);
  } catch (cause) {
    throw new AppError('not_found', `volume ${quote(name)} does not exist`, { cause });
  }
}

/** Docker uses 64 hexadecimal digits. The limit protects the log and the file with the mount counts. */
const maxMountIdLength = 255;

function readMountId(body: Readonly<Record<string, unknown>>): string {
  const id = readString(body, 'ID');
  if (id.length <= maxMountIdLength && !/\p{Cc}/u.test(id)) return id;
  const text = `the ID ${quote(id)} is not allowed: use up to ${String(maxMountIdLength)} characters, and no control characters`;
  throw new AppError('invalid_argument', text);
}

/** The driver options. Docker sends null if the user gave none. */
function readOptions(body: Readonly<Record<string, unknown>>): Readonly<Record<string, string>> {
  const given = body['Opts'] ?? {};
  const parsed = record.safeParse(given);
  if (!parsed.success) throw new AppError('invalid_argument', 'Opts must be an object of strings');
  const entries = Object.entries(parsed.data).map(([name, value]): [string, string] => {
    if (typeof value === 'string') return [name, value];
    const kind = value === null ? 'null' : typeof value;
    throw new AppError('invalid_argument', `option ${quote(name)} must be a string, not ${kind}`);
  });
  return Object.fromEntries(entries);
}

function toListed(view: VolumeListEntry): VolumeMessage {
  return { Name: view.name, Mountpoint: view.mountpoint, CreatedAt: view.createdAt };
}

/**
 * For Get: Docker shows this mountpoint unchanged, so it is the path on the host. Docker translates all other
 * mountpoints.
 */
function toInspected(view: VolumeView): VolumeMessage {
  return { ...toListed(view), Mountpoint: view.hostMountpoint ?? '', Status: { ...view.status } };
}
