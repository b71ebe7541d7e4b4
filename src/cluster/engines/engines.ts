/** Connections to the Docker engines of all hosts of the cluster. */
import { createServer as createHttpServer, type RequestListener } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError, type ErrorCode } from '../../errors.js';
import { namesOfHosts } from '../../lib/host-names.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import type { PeerRecord } from '../../state/records.js';
import type { RecordCache } from '../../state/record-cache.js';
import type { Link } from '../../link/link.js';
import { connectStreams } from '../../lib/connect-streams.js';
import { knownPeers } from '../members/peers.js';
import { connectEngine, engineRoute, OPEN_MS } from './own-engine.js';

export interface EnginesDeps {
  /** This host. */
  readonly node: string;
  readonly hostname: string;
  /** Docker's socket on this host. */
  readonly engineSocket: string;
  readonly cache: Pick<RecordCache, 'list'>;
  readonly link: Pick<Link, 'tunnel'>;
}

export interface EngineHost {
  readonly node: string;
  /** Its host name. If several hosts have the same one, their node ID follows. */
  readonly name: string;
  /** Null: this host. */
  readonly peer: PeerRecord | null;
}

/** This host is the first one. */
export type Hosts = readonly [own: EngineHost, ...others: EngineHost[]];

/** Connections to one host that are opened at once. With more, the last handshake would not finish within `OPEN_MS`. */
const AT_ONCE = 24;
/** With `/run/openebs/hosts/` before it and `.sock` after it, this is the longest path of a socket that Linux accepts. */
const MAX_NAME = 78;

export class Engines {
  readonly #deps: EnginesDeps;

  /** Connections that are being opened. */
  readonly #turns = new KeyedMutex();
  #turn = 0;

  constructor(deps: EnginesDeps) {
    this.#deps = deps;
  }

  /** All hosts of the cluster, this one first, then by name. */
  hosts(): Hosts {
    const { hostname, node, cache } = this.#deps;
    const others = knownPeers(cache).filter((peer) => peer.node !== node);
    const shown = namesOfHosts(
      [{ node, hostname }, ...others].map((one) => ({ id: one.node, hostname: one.hostname })),
    );
    const nameOf = (id: string) =>
      shown(id)
        .replaceAll(/[^\w.-]/g, '-')
        .slice(0, MAX_NAME);
    return [
      // It has no record until it belongs to a cluster.
      { node, name: nameOf(node), peer: null },
      ...others
        .map((peer) => ({ node: peer.node, name: nameOf(peer.node), peer }))
        .sort((one, other) => one.name.localeCompare(other.name)),
    ];
  }

  /**
   * Connects to the engine of a host. The signal only limits the time until the connection is open.
   * @throws AppError that names the host, the cause and the remedy
   */
  async open(ctx: Ctx, { peer }: Pick<EngineHost, 'peer'>): Promise<Duplex> {
    if (peer === null) return this.#openOwn(withDeadline(ctx, OPEN_MS));
    this.#turn = (this.#turn + 1) % AT_ONCE;
    return this.#turns.run(`${peer.node} ${String(this.#turn)}`, ctx.signal, () =>
      this.#deps.link.tunnel(ctx, peer.node, engineRoute, undefined),
    );
  }

  #openOwn(ctx: Ctx): Promise<Duplex> {
    return connectEngine(ctx, this.#deps.engineSocket).catch((reason: unknown) => {
      throw AppError.from(reason, 'unavailable', 'the Docker engine of this host does not answer: start it');
    });
  }
}

/** Copies bytes between a client and an engine until both have finished. */
export function connectClient(client: Socket, engine: Duplex): void {
  // The end of the input does not tell whether the client still reads. If it has gone, even an empty write fails, which closes
  // the connection to the engine. Otherwise a silent `docker attach` would stay open there.
  engine.once('finish', () => {
    if (client.writable) client.write('');
  });
  connectStreams(client, engine);
}

const STATUSES: Partial<Record<ErrorCode, number>> = {
  invalid_argument: 403,
  not_found: 404,
  conflict: 409,
  unavailable: 503,
};

export function statusOf({ code }: AppError): number {
  return STATUSES[code] ?? 500;
}

/**
 * Answers the requests of a client in place of an engine.
 * @param requests after this number of requests the connection ends, because the next one may reach an engine
 */
export function answerClient(client: Socket, requests: number, answer: RequestListener): void {
  // Docker 20.10 sends an empty Host header; other clients send none. The passwords of all registries are in one header.
  const server = createHttpServer({ requireHostHeader: false, maxHeaderSize: 2 ** 20 }, answer);
  server.maxRequestsPerSocket = requests;
  server.emit('connection', client);
  client.resume();
}

/**
 * Answers in the form of Docker's API, so that `docker` prints the message.
 * @param requests after an error, `docker` asks four times for the version of the API, and then sends its command
 */
export function refuse(client: Socket, error: AppError, requests = 5): void {
  const body = JSON.stringify({ message: error.message });
  // With the length, a client can also reuse the connection after HEAD.
  const headers = { 'content-type': 'application/json', 'content-length': Buffer.byteLength(body) };
  answerClient(client, requests, (request, response) => {
    // A client that still sends its request could miss the answer.
    request.resume().once('end', () => {
      response.writeHead(statusOf(error), headers).end(body);
    });
  });
}
