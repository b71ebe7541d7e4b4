/** Connections to the Docker engines of all hosts of the cluster. */
import type { Duplex } from 'node:stream';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { BACKLOG_WAIT_MS } from '../../lib/bounded-listener.js';
import { namesOfHosts } from '../../lib/host-names.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import type { PeerRecord } from '../state/records.js';
import type { RecordCache } from '../state/record-cache.js';
import type { Link } from '../link/link.js';
import { knownPeers } from '../members/peers.js';
import { connectEngine, engineRoute, liveEngineRoute, OPEN_MS } from './own-engine.js';

export interface EnginesDeps {
  /** This host. */
  readonly node: string;
  readonly hostname: string;
  /** Docker's socket on this host. */
  readonly engineSocket: string;
  readonly cache: RecordCache;
  readonly link: Link;
  /** How long a host has been unavailable, in milliseconds; 0: it is available; null: unknown. */
  readonly unavailableMs: (node: string) => number | null;
}

export interface EngineHost {
  readonly node: string;
  /** The host name. If several hosts have the same name, the node ID is appended. */
  readonly name: string;
  /** The record of the engine's host; null for this host. */
  readonly peer: PeerRecord | null;
}

/** The hosts of the cluster. This host is the first one. */
export type EngineHosts = readonly [own: EngineHost, ...others: EngineHost[]];

/**
 * Connections to one host that are opened at once. With more, the last handshake would not finish within
 * `OPEN_MS`.
 */
const MAX_CONCURRENT_OPENS = 24;
/**
 * With `/run/openebs/hosts/` before it and `.sock` after it, this is the longest path of a socket that Linux
 * accepts.
 */
const MAX_NAME = 78;

/** Lists the hosts of the cluster, and connects to their engines. */
export class Engines {
  readonly #deps: EnginesDeps;

  /** Connections that are being opened. */
  readonly #locks = new KeyedMutex();
  #slot = 0;

  constructor(deps: EnginesDeps) {
    this.#deps = deps;
  }

  /** All hosts of the cluster, this one first, then by name. */
  hosts(): EngineHosts {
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
      // This host has no peer record until it belongs to a cluster.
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
    this.#slot = (this.#slot + 1) % MAX_CONCURRENT_OPENS;
    // Without this limit, clients that retry would make the queue for a slow host longer and longer.
    const { signal } = withDeadline(ctx, BACKLOG_WAIT_MS);
    const opened = this.#locks.run(`${peer.node} ${String(this.#slot)}`, signal, () => {
      const route = this.#deps.unavailableMs(peer.node) === 0 ? liveEngineRoute : engineRoute;
      return this.#deps.link.tunnel(ctx, peer.node, route, undefined);
    });
    return opened.catch((reason: unknown) => {
      if (reason !== signal.reason) throw reason;
      throw new AppError(
        'unavailable',
        `cannot reach host ${peer.hostname} in time, because earlier connections still wait for it: check whether it is overloaded`,
      );
    });
  }

  #openOwn(ctx: Ctx): Promise<Duplex> {
    return connectEngine(ctx, this.#deps.engineSocket).catch((reason: unknown) => {
      throw AppError.from(reason, 'unavailable', 'the Docker engine of this host does not answer: start it');
    });
  }
}
