import type { HostPaths } from './host-paths.js';

/** Returns the program and the arguments that run a program of the plugin in the network of a container. */
export type InNetwork = (...command: string[]) => [program: string, args: string[]];

/** @param pid of a process of the container, on the host */
export function inNetworkOf({ view }: Pick<HostPaths, 'view'>, pid: number): InNetwork {
  return (...command) => ['nsenter', [`--net=${view(`/proc/${String(pid)}/ns/net`)}`, ...command]];
}
