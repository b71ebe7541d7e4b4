/** Gives a cluster the records of many volumes, which is much faster than creating them. */
import type { LabHost } from './lab.js';
import { repository } from './lab-seed.js';

/**
 * Adds `many-0` and so on, as copies of the record of `model`. They have no data, so `node` must be no
 * running host.
 */
export async function addManyVolumes(
  host: LabHost,
  model: string,
  node: string,
  count: number,
): Promise<void> {
  await host.shellOk(
    `cd ${repository} && ${process.execPath} --import tsx test/support/volume-copier.ts ${model} ${node} ${String(count)}`,
  );
}
