/** Checks which ports of the other hosts this host can reach, and compares their clocks. Checks all hosts at the same time. */
import { once } from 'node:events';
import { connect } from 'node:net';
import { json } from 'node:stream/consumers';
import { z } from 'zod';
import { keys } from '../state/keys.js';
import { type PeerRecord, records } from '../state/records.js';
import type { RecordCache } from '../state/record-cache.js';
import type { Certificates } from './certificates/certificates.js';
import type { Address } from './discovery/discovery.js';
import { askHost } from './link/link.js';
import { joinPortOf } from './members/membership.js';

export type NeighbourReport = Awaited<ReturnType<typeof checkNeighbour>>;

export interface PortReport {
  readonly port: number;
  readonly purpose: 'etcd' | 'members of etcd' | 'joining';
  /** Null if the port accepts connections. */
  readonly problem: string | null;
}

export interface NeighboursDeps {
  /** All hosts of the cluster except this one. */
  readonly peers: readonly PeerRecord[];
  readonly isAlive: (node: string) => boolean;
  readonly certificates: Pick<Certificates, 'ca' | 'caKey' | 'host'>;
  readonly now?: () => number;
  readonly timeoutMs?: number;
}

const TIMEOUT_MS = 3000;
const answer = z.object({ node: z.string(), now: z.number() });

export function checkNeighbours(deps: NeighboursDeps): Promise<NeighbourReport[]> {
  return Promise.all(deps.peers.map((peer) => checkNeighbour(peer, deps)));
}

async function checkNeighbour(peer: PeerRecord, deps: NeighboursDeps) {
  const { node, hostname, member, clientUrl } = peer;
  const at = joinAddressOf(peer);
  const address = at.host;
  const etcd = Number(new URL(clientUrl).port);
  const check = async (port: number, purpose: PortReport['purpose']): Promise<PortReport> => {
    return { port, purpose, problem: await findPortProblem(address, port, deps.timeoutMs) };
  };
  const clock = askClock(node, at, deps).catch(() => null);
  const ports: readonly PortReport[] = await Promise.all([
    // A host without an etcd member only accepts join requests.
    ...(member === null ? [] : [check(etcd, 'etcd'), check(etcd + 1, 'members of etcd')]),
    check(at.port, 'joining'),
  ]);
  return { node, hostname, address, alive: deps.isAlive(node), ports, clock: await clock };
}

async function findPortProblem(host: string, port: number, timeoutMs = TIMEOUT_MS): Promise<string | null> {
  const socket = connect({ host, port });
  const signal = AbortSignal.timeout(timeoutMs);
  try {
    await once(socket, 'connect', { signal });
    return null;
  } catch (reason) {
    if (signal.aborted) return `no answer within ${String(timeoutMs / 1000)} s`;
    const { code, message } = reason as NodeJS.ErrnoException;
    return code === 'ECONNREFUSED' ? 'refused' : message;
  } finally {
    socket.destroy();
  }
}

/**
 * `aheadMs`: of the other clock; negative if it is behind. `withinMs`: maximum error, half of the time for the answer. Null if another host
 * answers at that address.
 */
async function askClock(node: string, at: Address, deps: NeighboursDeps) {
  const { certificates, now = Date.now, timeoutMs = TIMEOUT_MS } = deps;
  const signal = AbortSignal.timeout(timeoutMs);
  const askedAt = now();
  const found = answer.parse(await json(await askHost({ signal }, { ...at, path: '/', certificates })));
  const answeredAt = now();
  if (found.node !== node) return null;
  return { aheadMs: found.now - (askedAt + answeredAt) / 2, withinMs: (answeredAt - askedAt) / 2 };
}

/** Where the host accepts join requests, and requests of other hosts. */
export function joinAddressOf({ clientUrl }: PeerRecord): Address {
  const { hostname, port } = new URL(clientUrl);
  return { host: hostname.replace(/^\[|\]$/g, ''), port: joinPortOf(Number(port)) };
}

/** Hosts of the cluster, from the local cache. So this works without etcd. */
export function knownPeers(cache: Pick<RecordCache, 'list'>): PeerRecord[] {
  return records.peer.decodeAll(cache.list(keys.peers));
}
