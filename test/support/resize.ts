/** Resizes volumes on lab hosts, and measures them as a container sees them. */
import { expect } from 'vitest';
import { openebs } from './cli.js';
import { failure, waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { inside, runOn, statusOf } from './product.js';

/** Runs `volume resize`, and returns all that it has printed. */
export async function resize(host: LabHost, volume: string, size: string): Promise<string> {
  const result = await openebs(host, `volume resize ${volume} ${size}`);
  if (result.code !== 0) throw new Error(failure(`volume resize ${volume} ${size}`, result));
  return result.stdout + result.stderr;
}

/**
 * A script that prints the size of the file system at /data in MiB. Each file system keeps a part of its
 * device for itself.
 */
export const PRINT_MIB = 'echo $(($(stat -f -c "%b * %S" /data) >> 20))';

/** Returns the size of the file system at /data of a running container, in MiB. */
export async function mibIn(host: LabHost, container: string): Promise<number> {
  return Number(await inside(host, container, PRINT_MIB));
}

/** Writes a file with its checksum into the volume. */
export async function seed(host: LabHost, volume: string): Promise<void> {
  await runOn(host, volume, 'head -c 4M /dev/urandom > /data/seed; sha256sum /data/seed > /data/sum');
}

/** Checks what `seed` has written, and returns the size of the file system in MiB. */
export async function checkedMib(host: LabHost, volume: string): Promise<number> {
  return Number(await runOn(host, volume, `sha256sum --quiet -c /data/sum; ${PRINT_MIB}`));
}

/** Waits until the status of the volume shows this size, and no growth that is left. */
export async function untilGrown(host: LabHost, volume: string, mib: number): Promise<void> {
  await waitFor(`volume ${volume} has ${String(mib)} MiB`, async () => {
    const status = await statusOf(host, volume);
    if (status.sizeBytes === mib * 2 ** 20 && status.resize === undefined) return true;
    return expect.fail(JSON.stringify(status));
  });
}

/** Whether the engine of the host can give containers CAP_SYS_RESOURCE. */
export async function canGrowMountedExt4(host: LabHost): Promise<boolean> {
  const allowed = await host.shellOk("sed -n 's/^CapBnd:\\s*//p' /proc/self/status");
  return ((BigInt(`0x${allowed}`) >> 24n) & 1n) === 1n;
}
