/** Resizes volumes on lab hosts, and measures them as a container sees them. */
import { openebs } from './cli.js';
import { failure } from './exec.js';
import type { LabHost } from './lab.js';
import { inside } from './product.js';

/** Runs `volume resize`, and returns all that it has printed. */
export async function resize(host: LabHost, volume: string, size: string): Promise<string> {
  const result = await openebs(host, `volume resize ${volume} ${size}`);
  if (result.code !== 0) throw new Error(failure(`volume resize ${volume} ${size}`, result));
  return result.stdout + result.stderr;
}

/** A script that prints the size of the file system at /data in MiB. Each file system keeps a part of its device for itself. */
export const PRINT_MIB = 'echo $(($(stat -f -c "%b * %S" /data) >> 20))';

/** Returns the size of the file system at /data of a running container, in MiB. */
export async function mibIn(host: LabHost, container: string): Promise<number> {
  return Number(await inside(host, container, PRINT_MIB));
}

/** Whether the engine of the host can give containers CAP_SYS_RESOURCE. */
export async function canGrowMountedExt4(host: LabHost): Promise<boolean> {
  const allowed = await host.shellOk("sed -n 's/^CapBnd:\\s*//p' /proc/self/status");
  return ((BigInt(`0x${allowed}`) >> 24n) & 1n) === 1n;
}
