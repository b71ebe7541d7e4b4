/** Checks the hosts that are to get a copy. Changes nothing, and reports all blockers at once. */
import { isIP } from 'node:net';
import { AppError } from '../../../errors.js';
import { formatDuration } from '../../../lib/duration.js';
import { few } from '../../../lib/text.js';
import { portsFrom } from '../member/ports.js';
import type { Medium } from '../member/routes.js';
import { type Member, memberNameOf, portsOf } from '../record.js';
import type { Change } from './change.js';

/** Beyond the lease of a monitor, it takes its leader for lost. */
const MAX_CLOCK_DIFFERENCE_MS = 2000;

export interface Candidates {
  readonly nodes: readonly string[];
  readonly medium: Medium;
  readonly port: number;
  /** The hosts whose daemons run already. */
  readonly members: readonly CheckedHost[];
}

export interface CheckedHost extends Member {
  readonly node: string;
}

/**
 * Returns the members that the hosts become.
 * @throws `conflict` with a line for each blocker
 */
export async function checkHosts(change: Change, candidates: Candidates): Promise<CheckedHost[]> {
  const { deps, operation } = change;
  const found: string[] = [];
  const hosts: CheckedHost[] = [];
  const withFreePorts: CheckedHost[] = [];
  await change.onEach(candidates.nodes, async (node) => {
    const name = deps.records.nodeName(node);
    try {
      const { address, hasCopy, blockers } = await checkHost(change, node, candidates);
      found.push(...blockers.map((blocker) => `host ${name}: ${blocker}`));
      if (address === null) return;
      const host = { node, name: memberNameOf(node, name), address };
      hosts.push(host);
      if (!hasCopy) withFreePorts.push(host);
    } catch (reason) {
      found.push(AppError.from(reason).message);
    }
  });
  change.ctx.signal.throwIfAborted();
  if (new Set([...hosts, ...candidates.members].map(({ address }) => isIP(address))).size > 1)
    found.push(
      'some hosts have IPv4 addresses and others IPv6: give all the same kind in the setting TARGET_ADDRESS',
    );
  found.push(...(await checkNetwork(change, withFreePorts, candidates)));
  if (found.length === 0) return hosts.toSorted((one, other) => one.name.localeCompare(other.name));
  const lines = found.toSorted().map((text) => `  ${text}`);
  throw new AppError('conflict', [
    `nothing was changed, because pool ${operation.parameters.name} cannot use its hosts:`,
    ...lines,
  ]);
}

async function checkHost({ ctx, deps, fsid }: Change, node: string, { medium }: Candidates) {
  const { address, copy } = await deps.call(ctx, node, 'report', null);
  const blockers = await deps.call(ctx, node, 'findBlockers', { fsid, medium });
  if (address === null)
    blockers.push('it has no address that other hosts reach: name one in its setting TARGET_ADDRESS');
  const beforeMs = Date.now();
  const clockMs = await deps.readClock(ctx, node);
  const differenceMs = Math.max(beforeMs - clockMs, clockMs - Date.now());
  if (differenceMs > MAX_CLOCK_DIFFERENCE_MS)
    blockers.push(
      `its clock differs from that of this host by ${formatDuration(1000 * Math.round(differenceMs / 1000))}: turn on NTP on all hosts (timedatectl set-ntp true)`,
    );
  return { address, hasCopy: copy !== null, blockers };
}

/** The new hosts listen on all ports of the pool. Of the others, only the port of the monitor is known. */
async function checkNetwork(
  change: Change,
  hosts: readonly CheckedHost[],
  candidates: Candidates,
): Promise<string[]> {
  const { ctx, deps } = change;
  const { members, port } = candidates;
  const found: string[] = [];
  const nameOf = (node: string) => deps.records.nodeName(node);
  const connect = async (from: CheckedHost, targets: readonly CheckedHost[], ports: number[]) => {
    const addresses = targets.filter((one) => one !== from).map(({ address }) => address);
    const unreachable = await deps.call(ctx, from.node, 'connect', { addresses, ports });
    const names = targets
      .filter(({ address }) => unreachable.includes(address))
      .map(({ node }) => nameOf(node));
    if (names.length > 0)
      found.push(
        `host ${nameOf(from.node)}: it does not reach ${few(names)}: open ${portsOf(candidates)} between the hosts`,
      );
  };
  try {
    await change.onEach(hosts, async ({ node }) => {
      const taken = await deps.call(ctx, node, 'listen', { port });
      if (taken.length > 0)
        found.push(
          `host ${nameOf(node)}: another program uses TCP port ${few(taken.map(String))}: find it with "ss -ltnp"`,
        );
    });
    await change.onEach([...hosts, ...members], (from) => connect(from, hosts, portsFrom(port)));
    await change.onEach(hosts, (from) => connect(from, members, [port]));
  } finally {
    await Promise.allSettled(hosts.map(({ node }) => deps.call(ctx, node, 'listen', { port: null })));
  }
  return found;
}
