/** The image of the pool `instant` on a lab host, and the disk below it. */
import type { LabHost } from './lab.js';

export const GIB = 2 ** 30;
export const STATE = '/var/lib/openebs';
const IMAGE = `${STATE}/pool-images/instant.xfs`;

export interface ImageSizes {
  readonly sizeBytes: number;
  readonly allocatedBytes: number;
  readonly fileSystemBytes: number;
}

export async function measureImage(host: LabHost): Promise<ImageSizes> {
  const script = `stat -c '%s %b' ${IMAGE}; stat -f -c '%b %S' ${STATE}/pools/instant`;
  const numbers = (await host.shellOk(script)).trim().split(/\s+/).map(Number);
  const [sizeBytes = 0, sectors = 0, blocks = 0, blockBytes = 0] = numbers;
  return { sizeBytes, allocatedBytes: sectors * 512, fileSystemBytes: blocks * blockBytes };
}

/** Lets another program take all but this much of the host's disk. */
export function fillDisk(host: LabHost, leftGib: number): Promise<string> {
  const free = `$(df --output=avail -B1 /var/lib | tail -1)`;
  return host.shellOk(`fallocate -l $((${free} - ${String(leftGib * GIB)})) /var/lib/filler`);
}
