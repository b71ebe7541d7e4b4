/**
 * Checks which ports of the other hosts this host can reach, and compares their clocks. Checks all hosts at
 * the same time.
 */
import { once } from 'node:events';
import { connect } from 'node:net';
import { type Ctx, withDeadline } from '../context.js';
import { clockRoute } from './link/clock.js';
import type { Address, LinkCalls, LinkHost } from './link/link.js';
import type { PeerRecord } from './state/records.js';

export interface NeighbourReport {
  readonly node: string;
  readonly hostname: string;
  readonly address: string;
  /** It has a heartbeat. */
  readonly alive: boolean;
  readonly ports: readonly PortReport[];
  /** How the host's clock compares with this one; null if the host does not tell its time. */
  readonly clock: ClockReport | null;
}

export interface PortReport {
  readonly port: number;
  /** The port of the link is `joining` if the plugin runs its own etcd, and otherwise `link`. */
  readonly purpose: 'etcd' | 'members of etcd' | 'joining' | 'link';
  /** Why a connection has failed; null if the port accepts connections. */
  readonly problem: string | null;
}

/** How the clock of another host differs from that of this one. */
export interface ClockReport {
  /** Negative if the other clock is behind. */
  readonly aheadMs: number;
  /** The maximum error, which is half of the time for the answer. */
  readonly withinMs: number;
}

export interface NeighboursDeps {
  readonly link: LinkCalls;
  /** The records about the plugin's own etcd. There are none with the user's etcd. */
  readonly peers: readonly PeerRecord[];
  readonly isAlive: (node: string) => boolean;
  readonly now?: () => number;
  readonly timeoutMs?: number;
}

const TIMEOUT_MS = 3000;

/** Checks all other hosts that listen. Never rejects. */
export function checkNeighbours(ctx: Ctx, deps: NeighboursDeps): Promise<NeighbourReport[]> {
  const checks = deps.link
    .hosts()
    .flatMap((host) => (host.address ? [checkNeighbour(ctx, host, host.address, deps)] : []));
  return Promise.all(checks);
}

async function checkNeighbour(
  ctx: Ctx,
  { node, hostname }: LinkHost,
  at: Address,
  deps: NeighboursDeps,
): Promise<NeighbourReport> {
  const check = async (port: number, purpose: PortReport['purpose']): Promise<PortReport> => {
    return { port, purpose, problem: await findPortProblem(at.host, port, deps.timeoutMs) };
  };
  const clock = askClock(ctx, node, deps).catch(() => null);
  const peer = deps.peers.find((one) => one.node === node);
  // A host without an etcd member listens only on the port of the link.
  const etcd = peer?.member ? Number(new URL(peer.clientUrl).port) : null;
  const ports = await Promise.all([
    ...(etcd === null ? [] : [check(etcd, 'etcd'), check(etcd + 1, 'members of etcd')]),
    check(at.port, peer ? 'joining' : 'link'),
  ]);
  return { node, hostname, address: at.host, alive: deps.isAlive(node), ports, clock: await clock };
}

/** Returns why a port accepts no connection; null if it does. Never rejects. */
export async function findPortProblem(
  host: string,
  port: number,
  timeoutMs = TIMEOUT_MS,
): Promise<string | null> {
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

async function askClock(ctx: Ctx, node: string, deps: NeighboursDeps): Promise<ClockReport> {
  const { link, now = Date.now, timeoutMs = TIMEOUT_MS } = deps;
  const askedAt = now();
  const found = await link.request(withDeadline(ctx, timeoutMs), node, clockRoute, undefined);
  const answeredAt = now();
  return { aheadMs: found - (askedAt + answeredAt) / 2, withinMs: (answeredAt - askedAt) / 2 };
}
