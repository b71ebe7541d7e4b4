/** Snapshots, clones and rollbacks as faults of the soak test. They hit the writers of checksummed blocks. */
import { expect } from 'vitest';
import { openebs, openebsOk } from '../support/cli.js';
import { sleep, waitFor } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { createVolume } from '../support/product.js';
import { snapshotOk, snapshotsOf } from '../support/snapshots.js';
import { checkBlocks, lastAcked } from './blocks.js';
import { type Fault, killPlugin } from './faults.js';

/** Checks in a clone that a snapshot has all writes that were acknowledged before it. */
async function checkInClone(host: LabHost, reference: string, acked: number): Promise<void> {
  await createVolume(host, 'clone', { from: reference });
  await checkBlocks(host, 'clone', acked);
  await host.ok('volume', 'rm', 'clone');
}

async function removeSnapshots(host: LabHost, volume: string): Promise<void> {
  for (const { name } of await snapshotsOf(host, volume)) await snapshotOk(host, `rm ${volume}@${name}`);
}

const checksumOf = (host: LabHost, volume: string) =>
  host.ok('run', '--rm', '--network', 'none', '-v', `${volume}:/data`, 'lab', 'sha256sum', '/data/blocks');

export const undoFaults: readonly Fault[] = [
  {
    name: 'snapshot taken and cloned',
    weight: 3,
    unnoticed: true,
    hitsBlocks: true,
    async run(host, volume) {
      const acked = await lastAcked(host, volume);
      await snapshotOk(host, `create --yes ${volume} taken`);
      await checkInClone(host, `${volume}@taken`, acked);
      await removeSnapshots(host, volume);
    },
  },
  {
    name: 'plugin killed during a snapshot',
    weight: 3,
    unnoticed: true,
    hitsBlocks: true,
    async run(host, volume, random) {
      const acked = await lastAcked(host, volume);
      const taking = openebs(host, `snapshot create --yes ${volume} first`);
      await sleep(random.below(1500));
      await killPlugin(host);
      await taking;
      await waitFor('the plugin answers', () => snapshotsOf(host, volume), { ignoreErrors: true });
      // It is queued, so the first one has ended afterwards.
      await snapshotOk(host, `create --yes ${volume} second`);
      for (const { name } of await snapshotsOf(host, volume))
        await checkInClone(host, `${volume}@${name}`, acked);
      await removeSnapshots(host, volume);
    },
  },
  {
    name: 'rollback to a snapshot, and back to the newer data',
    weight: 3,
    hitsBlocks: true,
    async run(host, volume) {
      const acked = await lastAcked(host, volume);
      await snapshotOk(host, `create --yes ${volume} earlier`);
      const taken = await lastAcked(host, volume);
      await waitFor('there is newer data', async () => (await lastAcked(host, volume)) > taken + 1);
      await host.ok('stop', volume);
      const newer = await checksumOf(host, volume);
      await openebsOk(host, `snapshot rollback ${volume}@earlier --yes`);
      await checkBlocks(host, volume, acked);
      expect(await checksumOf(host, volume)).not.toBe(newer);
      const kept = (await snapshotsOf(host, volume)).find(({ kind }) => kind === 'rollback');
      await openebsOk(host, `snapshot rollback ${volume}@${kept?.name ?? ''} --yes`);
      expect(await checksumOf(host, volume)).toBe(newer);
      await removeSnapshots(host, volume);
      await host.ok('start', volume);
    },
  },
];
