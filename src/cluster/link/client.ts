/** The caller's side of the link: sends a call to another host. */
import type { ClientRequest, IncomingMessage, OutgoingHttpHeaders } from 'node:http';
import { request, type RequestOptions } from 'node:https';
import type { Duplex, Readable } from 'node:stream';
import { finished } from 'node:stream/promises';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { hostPort } from '../../lib/addresses.js';
import { readText } from '../../lib/http-call.js';
import { linesOf } from '../../lib/lines.js';
import type { Connections } from './connections.js';
import type { Address, LinkHost, OnProgress, RequestRoute, Route, StreamUpload } from './link.js';
import {
  decodeError,
  decodeProgress,
  decodeValue,
  encodeValue,
  FOR_NODE,
  FROM_NODE,
  INPUT,
  isEncodedError,
  MAX_VALUE_BYTES,
  ROUTE_PREFIX,
} from './protocol.js';
import type { Trust } from './trust.js';

export interface ClientDeps {
  /** This host. */
  readonly node: string;
  readonly trust: Pick<Trust, 'hosts' | 'clientTls'>;
  readonly connections: Connections;
}

/** What differs between the three kinds of calls. */
interface Exchange<Result> {
  readonly headers: OutgoingHttpHeaders;
  /**
   * Sends the body, and waits for the result. An AppError is the answer of the other host; any other error is
   * one of the connection.
   */
  run(sent: ClientRequest): Promise<Result>;
}

/** Implements `LinkCalls` for other hosts. */
export class Client {
  readonly #deps: ClientDeps;

  constructor(deps: ClientDeps) {
    this.#deps = deps;
  }

  request<Input, Output>(
    ctx: Ctx,
    node: string,
    route: RequestRoute<Input, Output>,
    input: Input,
    onProgress?: OnProgress,
  ): Promise<Output> {
    return this.#call(ctx, node, route, {
      headers: {},
      async run(sent) {
        const answer = await answerTo(sent.end(encodeValue(input)));
        const parsed = route.output.safeParse(await readValue(answer, onProgress));
        if (parsed.success) return parsed.data;
        throw new AppError(
          'unavailable',
          'its answer is invalid: check that both hosts run the same version of the plugin',
        );
      },
    });
  }

  stream<Input>(
    ctx: Ctx,
    node: string,
    route: Route<Input>,
    { input, body }: StreamUpload<Input>,
  ): Promise<Readable> {
    return this.#call(ctx, node, route, {
      // If the other host closed the connection while the body still arrives, its error could be lost.
      headers: { [INPUT]: headerOf(input), Connection: 'keep-alive' },
      async run(sent) {
        // The handler starts before the first byte of the body.
        sent.flushHeaders();
        // Unlike `pipeline`, this tells a failure of the body from one of the connection.
        finished(body, { writable: false }).catch((reason: unknown) =>
          sent.destroy(AppError.from(reason, 'unavailable')),
        );
        body.pipe(sent).once('close', () => body.destroy());
        return (await answerTo(sent)).once('close', () => sent.destroy());
      },
    });
  }

  tunnel<Input>(ctx: Ctx, node: string, route: Route<Input>, input: Input): Promise<Duplex> {
    return this.#call(ctx, node, route, {
      headers: { [INPUT]: headerOf(input), Connection: 'Upgrade', Upgrade: 'tcp' },
      run: (sent) =>
        new Promise((resolve, reject) => {
          sent.on('upgrade', (_answer, socket, head) => {
            socket.unshift(head);
            resolve(socket);
          });
          answerTo(sent.end()).then(() => {
            reject(new AppError('unavailable', 'it did not open a tunnel'));
          }, reject);
        }),
    });
  }

  async #call<Result>(
    ctx: Ctx,
    node: string,
    route: Route<unknown>,
    exchange: Exchange<Result>,
  ): Promise<Result> {
    const { node: from, trust, connections } = this.#deps;
    const { hostname, address } = this.#find(node, route);
    const headers = { ...exchange.headers, [FOR_NODE]: node, [FROM_NODE]: from };
    const path = `${ROUTE_PREFIX}${route.name}`;
    // The other end of a tunnel may still send after this one has finished.
    const tls = {
      ...trust.clientTls(node),
      minVersion: 'TLSv1.3',
      allowHalfOpen: 'Upgrade' in headers,
    } as const;
    const options: RequestOptions = {
      ...tls,
      ...address,
      method: 'POST',
      path,
      headers,
      agent: false,
      signal: ctx.signal,
    };
    const sent = request(options).once('socket', (socket) => {
      connections.add({ node, socket });
    });
    const cancelLimits = limitTime(sent, route);
    try {
      return await exchange.run(sent);
    } catch (reason) {
      sent.destroy();
      if (reason instanceof AppError)
        throw new AppError(reason.code, `cannot ${route.action} host ${hostname}: ${reason.message}`);
      const cause = ctx.signal.aborted ? 'no answer in time' : AppError.from(reason).message;
      throw new AppError(
        'unavailable',
        `cannot reach host ${hostname} at ${hostPort(address.host, address.port)} (${cause}): check that the host runs, that it is not overloaded, and that the plugin ` +
          'is enabled there; "docker openebs doctor" tests the connection',
        { cause: reason },
      );
    } finally {
      cancelLimits();
    }
  }

  #find(node: string, route: Route<unknown>): LinkHost & { readonly address: Address } {
    const host = this.#deps.trust.hosts().find((one) => one.node === node);
    if (host === undefined) throw unknownHost(node, route);
    const { hostname, address } = host;
    if (address !== null) return { node, hostname, address };
    throw new AppError(
      'unavailable',
      `cannot ${route.action} host ${hostname}: it has no address that other hosts can reach. Run there: ` +
        'docker plugin disable -f openebs; docker plugin set openebs TARGET_ADDRESS=ADDRESS; docker plugin enable openebs',
    );
  }
}

/** The error for a node that has no record. It may have one soon, if it is just joining. */
export function unknownHost(node: string, { action }: Route<unknown>): AppError {
  return new AppError(
    'unavailable',
    `cannot ${action} host ${node}: it is not in this cluster. "docker openebs host ls" lists all hosts`,
  );
}

/** Ends a call that exceeds a limit of its route. Returns the function that cancels the limits. */
function limitTime(sent: ClientRequest, { timeoutMs, connectTimeoutMs }: Route<unknown>): () => void {
  // The kernel accepts the TCP connection, but only a running plugin completes the TLS handshake.
  let isAccepted = false;
  const lateError = (seconds: string) =>
    isAccepted
      ? new AppError(
          'unavailable',
          `it has got the request, but has not finished it within ${seconds} s: "docker openebs status" shows whether that host, a disk or a Ceph pool has a problem`,
        )
      : new Error(`no answer within ${seconds} s`);
  const endAfter = (ms: number | undefined) =>
    ms === undefined ? undefined : setTimeout(() => sent.destroy(lateError(String(ms / 1000))), ms);
  const connecting = endAfter(connectTimeoutMs);
  const answering = endAfter(timeoutMs);
  sent.once('socket', (socket) => {
    socket.once('connect', () => {
      clearTimeout(connecting);
    });
    socket.once('secureConnect', () => (isAccepted = true));
  });
  return () => {
    clearTimeout(connecting);
    clearTimeout(answering);
  };
}

function headerOf(input: unknown): string {
  return Buffer.from(encodeValue(input)).toString('base64');
}

/**
 * Waits until the answer begins.
 * @throws the AppError that the other host has sent
 */
async function answerTo(sent: ClientRequest): Promise<IncomingMessage> {
  // The listener for errors must stay: without it, a connection error during the answer ends the process.
  const answer = await new Promise<IncomingMessage>((resolve, reject) => {
    sent.on('response', resolve).on('error', reject);
  });
  if (answer.statusCode === 200) return answer;
  throw decodeError(await readText(answer, 'its answer', MAX_VALUE_BYTES), answer.statusCode);
}

/**
 * Reads the answer to a request to its end.
 * @throws the AppError that the other host has sent after its progress
 */
async function readValue(answer: IncomingMessage, onProgress: OnProgress | undefined): Promise<unknown> {
  let last = '';
  for await (const line of linesOf(answer, MAX_VALUE_BYTES)) {
    if (line === null)
      throw new AppError('unavailable', `its answer has more than ${String(MAX_VALUE_BYTES)} bytes`);
    const progress = decodeProgress(line);
    if (progress) onProgress?.(...progress);
    else last = line;
  }
  if (isEncodedError(last)) throw decodeError(last, answer.statusCode);
  return decodeValue(last);
}
