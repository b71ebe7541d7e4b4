/** The called side of the link: decides who may use a route, runs its handler, and sends the answer. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { type Duplex, PassThrough } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { TLSSocket } from 'node:tls';
import type { Ctx } from '../../context.js';
import { AppError, type ErrorCode } from '../../errors.js';
import { connectStreams } from '../../lib/connect-streams.js';
import { readText } from '../../lib/http-call.js';
import { parseJson } from '../../lib/json.js';
import type { Connections } from './connections.js';
import {
  decodeValue,
  encodeError,
  encodeProgress,
  encodeValue,
  FOR_NODE,
  FROM_NODE,
  INPUT,
  MAX_VALUE_BYTES,
  ROUTE_PREFIX,
} from './protocol.js';
import type { IncomingCall, Routes } from './routes.js';
import type { Trust } from './trust.js';

export interface AnswersDeps {
  /** This host. */
  readonly node: string;
  readonly trust: Pick<Trust, 'identify'>;
  readonly routes: Routes;
  readonly connections: Connections;
}

const WARNING_MS = 60_000;
const PROGRESS_MS = 1000;
const STATUSES: Partial<Record<ErrorCode, number>> = { invalid_argument: 403, not_found: 404 };
const statusOf = ({ code }: AppError) => STATUSES[code] ?? 409;

/** Answers the requests that have passed the waiting room. Its methods never reject. */
export class Answers {
  readonly #ctx: Ctx;
  readonly #deps: AnswersDeps;
  #warnedAt = -Infinity;

  constructor(ctx: Ctx, deps: AnswersDeps) {
    this.#ctx = ctx;
    this.#deps = deps;
  }

  /** Returns the node ID of the host that has sent the request, or null for an unauthenticated caller. */
  callerOf({ socket, headers }: IncomingMessage): string | null {
    return socket instanceof TLSSocket ? this.#deps.trust.identify(socket, String(headers[FROM_NODE])) : null;
  }

  /** Answers a request or a stream. */
  async answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    if (request.url?.startsWith(ROUTE_PREFIX) !== true) return this.#answerPublic(request, response);
    const from = this.callerOf(request);
    if (from === null) {
      // The record of a host that has just started may not be in the cache yet, so a retry can succeed.
      const text =
        'it does not know the caller as a host of its cluster. To find out why, run on both hosts: docker openebs status';
      this.#reject(response, 403, new AppError('unavailable', text));
      return;
    }
    try {
      const call = this.#accept(request, from);
      if (INPUT in request.headers) await this.#answerStream(call, request, response);
      else await this.#answerRequest(call, request, response);
    } catch (reason) {
      const error = this.#noteFailure(reason);
      // A broken connection tells the caller that the answer is incomplete.
      if (response.headersSent) response.destroy();
      else send(response, statusOf(error), encodeError(error));
    }
  }

  /** Answers the request for a tunnel. `head` is what the caller has already sent after it. */
  async openTunnel(request: IncomingMessage, caller: Duplex, head: Buffer): Promise<void> {
    const from = this.callerOf(request);
    // Node before 24.9 ignores `shouldUpgradeCallback`, so unauthenticated callers can get here.
    if (from === null) {
      caller.destroy();
      return;
    }
    // Do this before any await: `unshift` fails once the input has ended.
    caller.unshift(head);
    caller.on('error', () => undefined);
    try {
      const end = await this.#deps.routes.runTunnel(this.#accept(request, from));
      caller.write('HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n');
      connectStreams(caller, end);
    } catch (reason) {
      const error = this.#noteFailure(reason);
      const refusal = `HTTP/1.1 ${String(statusOf(error))} Refused\r\nConnection: close\r\n\r\n`;
      caller.resume().end(`${refusal}${encodeError(error)}`);
    }
  }

  /** Reads the call of a host from the head of its request, and watches its connection from now on. */
  #accept(request: IncomingMessage, from: string): IncomingCall {
    const { node, connections } = this.#deps;
    const { headers, socket, url = '' } = request;
    // This comes before any refusal, because a caller can keep a refused connection open too.
    connections.add({ node: from, socket, isTrusted: () => this.callerOf(request) === from });
    if ((headers[FOR_NODE] ?? node) !== node)
      throw new AppError(
        'unavailable',
        'another host has its address now. To find out why, run: docker openebs status',
      );
    const gone = new AbortController();
    socket.once('close', () => {
      gone.abort();
    });
    const input = decodeValue(Buffer.from(String(headers[INPUT] ?? ''), 'base64').toString());
    return { name: url.slice(ROUTE_PREFIX.length), from, input, signal: gone.signal };
  }

  async #answerRequest(
    call: IncomingCall,
    request: IncomingMessage,
    response: ServerResponse,
  ): Promise<void> {
    const input = decodeValue(await readText(request, 'the request', MAX_VALUE_BYTES));
    let unsent: string | null = null;
    const timer = setInterval(() => {
      if (unsent !== null) response.write(unsent);
      unsent = null;
    }, PROGRESS_MS).unref();
    const finish = (status: number, json: string) => {
      // The status has been sent with the first progress report.
      if (response.headersSent) response.end(`${json}\n`);
      else send(response, status, `${json}\n`);
    };
    try {
      const output = await this.#deps.routes.runRequest({ ...call, input }, (doneBytes, totalBytes) => {
        unsent = encodeProgress(doneBytes, totalBytes);
      });
      finish(200, encodeValue(output));
    } catch (reason) {
      const error = this.#noteFailure(reason);
      finish(statusOf(error), encodeError(error));
    } finally {
      clearInterval(timer);
    }
  }

  async #answerStream(call: IncomingCall, request: IncomingMessage, response: ServerResponse): Promise<void> {
    // The handler gets its own stream. If it destroys that stream, its error can still reach the caller.
    const body = request.pipe(new PassThrough()).on('error', () => undefined);
    call.signal.addEventListener('abort', () => {
      if (!request.complete)
        body.destroy(
          new AppError('canceled', 'the other host has disconnected before it had sent everything'),
        );
    });
    try {
      const answer = await this.#deps.routes.runStream(call, body);
      response.flushHeaders();
      await pipeline(answer, response);
    } finally {
      // The call ends with its answer. Discard the unread body, so that Node notices the end of the
      // connection.
      request.unpipe(body).resume();
      body.destroy();
    }
  }

  async #answerPublic(request: IncomingMessage, response: ServerResponse): Promise<void> {
    try {
      const served = request.method === 'POST' ? this.#deps.routes.findPublic(request.url ?? '') : undefined;
      if (served === undefined)
        throw new AppError('not_found', 'unknown path: this port is for the hosts of an openebs cluster');
      const { ctx, route } = served;
      const body = parseJson(await readText(request, 'the request', route.maxBytes));
      send(response, 200, JSON.stringify(await route.answer(ctx, body)));
    } catch (reason) {
      const error = AppError.from(reason, 'invalid_argument');
      this.#reject(response, statusOf(error), error);
    }
  }

  /** Anybody can cause a rejection, so only one a minute is a warning. */
  #reject(response: ServerResponse, status: number, error: AppError): void {
    const isWarning = performance.now() - this.#warnedAt >= WARNING_MS;
    if (isWarning) this.#warnedAt = performance.now();
    this.#ctx.log[isWarning ? 'warn' : 'debug'](
      { err: error },
      'request of another host rejected; at most one warning a minute says so',
    );
    send(response, status, encodeError(error));
  }

  /**
   * Logs a failure at a low level, because the caller reports it to its user. A host with CLUSTER_API=off can
   * reject calls to its engine many times a minute.
   */
  #noteFailure(reason: unknown): AppError {
    const error = AppError.from(reason);
    this.#ctx.log.debug({ err: error }, 'a call of another host has failed');
    return error;
  }
}

function send(response: ServerResponse, status: number, json: string): void {
  response
    .writeHead(status, { 'content-type': 'application/json', 'content-length': Buffer.byteLength(json) })
    .end(json);
}
