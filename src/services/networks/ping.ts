import { readFile } from 'node:fs/promises';
import type { Ctx } from '../../context.js';
import { mustSucceed, runCommand } from '../../dataplane/command.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { inNetworkOf } from '../../dataplane/network-namespace.js';

/** Resolves with true if the address answers a packet from the container with this process. */
export type Ping = (ctx: Ctx, pid: number, address: string, size: 'small' | 'full') => Promise<boolean>;

const HEADER_BYTES = 28;
const SMALL_BYTES = 56;
const NO_ANSWER = 1;

/** Uses ping(8). A full packet is as large as the container's interface allows, and must not be split. */
export function createPing(paths: Pick<HostPaths, 'view'>): Ping {
  return async (ctx, pid, address, size) => {
    const mtu = Number(
      await readFile(paths.view(`/proc/${String(pid)}/root/sys/class/net/eth0/mtu`), 'utf8'),
    );
    const bytes = size === 'full' ? mtu - HEADER_BYTES : SMALL_BYTES;
    const options = ['-n', '-q', '-c', '1', '-W', '2', '-M', 'do', '-s', String(bytes)];
    const result = await runCommand(ctx, ...inNetworkOf(paths, pid)('ping', ...options, address));
    if (result.code !== NO_ANSWER) mustSucceed('ping', result);
    return result.code === 0;
  };
}
