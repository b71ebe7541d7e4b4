/**
 * Puts something else in the place of a volume's backing file while containers use the volume, and then
 * brings the file back.
 */
import { waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { statusOf } from './product.js';

const shell = {
  /** The name belongs to another file with the same content, as after a restored backup. */
  copy: 'cp --sparse=always disk.img new; mv disk.img away; mv new disk.img',
  nothing: 'mv disk.img away',
} as const;

/**
 * While the file is displaced, the status of the volume must have an error.
 * @param meanwhile runs after the file was displaced
 */
export async function displaceDataFile(
  host: LabHost,
  volume: string,
  replacement: keyof typeof shell,
  meanwhile: () => Promise<unknown> = () => Promise.resolve(),
): Promise<void> {
  const folder = await host.shellOk(`ls -d /var/lib/openebs/pools/*/${(await statusOf(host, volume)).id}`);
  await host.shellOk(`cd ${folder}; ${shell[replacement]}`);
  await meanwhile();
  await waitFor(
    `the status of ${volume} has an error while its backing file is displaced`,
    async () => (await statusOf(host, volume)).error !== '',
    { ignoreErrors: true },
  );
  await host.shellOk(`cd ${folder}; mv away disk.img`);
}
