import { isIPv4 } from 'node:net';
import type { Ctx } from '../../context.js';
import { mustRun } from '../../dataplane/command.js';
import type { InNetwork } from '../../dataplane/network-namespace.js';

/**
 * Ends the TCP connections of a container from the IPv4 addresses that it no longer has. The kernel keeps
 * them, so its programs would wait a quarter of an hour for an answer.
 */
export async function endOrphanedSockets(ctx: Ctx, inside: InNetwork): Promise<void> {
  const sockets = await mustRun(ctx, ...inside('ss', '--tcp', '--numeric', '--no-header'));
  const assigned = await mustRun(ctx, ...inside('ip', '-4', '-oneline', 'address'));
  for (const address of new Set(sockets.split('\n').map(localAddressOf))) {
    // The address of a tunnel has no prefix length, but a peer.
    const isAssigned = ['/', ' '].some((end) => assigned.includes(`inet ${address}${end}`));
    if (!isIPv4(address) || address.startsWith('127.') || isAssigned) continue;
    await mustRun(ctx, ...inside('ss', '--kill', '--tcp', '--numeric', 'src', address));
  }
}

/** @param line such as `ESTAB 0 0 [::ffff:10.0.1.5]:40312 [::ffff:10.0.1.7]:5432` */
function localAddressOf(line: string): string {
  const local = line.trim().split(/\s+/)[3] ?? '';
  return /^(?:\[::ffff:)?([\d.]+)/.exec(local)?.[1] ?? '';
}
