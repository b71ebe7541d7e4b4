/**
 * Ends the connections of the engine to a manager of the Swarm that has lost its power or its network.
 *
 * The engine passes `docker info` and each question about networks to the leader. Such a call to a dead
 * leader waits for 20 s, also after the election of a new one, and meanwhile no container starts in an
 * overlay. If its connection fails, the engine asks the new leader at once.
 */
import { isIP } from 'node:net';
import { findPortProblem } from '../../cluster/neighbours.js';
import type { Ctx } from '../../context.js';
import { mustRun } from '../../dataplane/command.js';
import { SWARM_PORT } from '../../docker/swarm-control.js';
import { hostPort } from '../../lib/addresses.js';
import { type NextRun, WorkQueue } from '../../lib/work-queue.js';
import type { NetworkDeps } from './deps.js';

/** Until the election, the engine connects to the dead leader again. That is within 20 s of its death. */
const ELECTION_MS = 30_000;
const CONNECT_MS = 700;
const PAUSE_MS = 300;

/** Runs until the signal aborts. */
export function endCallsToLostHosts(ctx: Ctx, { link, liveness, networks, sharesEngine }: NetworkDeps): void {
  const endCalls = async (node: string): Promise<NextRun> => {
    const lostMs = liveness.unavailableMs(node) ?? 0;
    const address = link.hosts().find((host) => host.node === node)?.address?.host ?? '';
    if (lostMs === 0 || lostMs > ELECTION_MS || isIP(address) === 0) return null;
    // If its kernel answers, the connections work, or that kernel ends them.
    const problem = await findPortProblem(address, SWARM_PORT, CONNECT_MS);
    if (problem === null || problem === 'refused') return null;
    await mustRun(ctx, 'ss', ['--kill', '--tcp', '--numeric', 'dst', hostPort(address, SWARM_PORT)]);
    return PAUSE_MS;
  };
  const queue = new WorkQueue(ctx, { what: "end the Swarm's connections to a lost host", run: endCalls });
  liveness.onLoss((node) => {
    if (sharesEngine && networks.known()?.networks.length) queue.add(node);
  });
}
