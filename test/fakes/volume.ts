/** A volume with the default options: spread it, and change what the test is about. */
import type { VolumeRecord, ReplicaRecord } from '../../src/cluster/state/records.js';
import { parseOptions } from '../../src/config/volume-options/options.js';
import { withActiveReplica } from '../../src/volumes/records/volume.js';
import { newVolumeRecord } from '../../src/volumes/requests/creation.js';

export const defaultOptions = parseOptions({}, { sizeBytes: 2 ** 30, fs: 'ext4', pool: 'default' });

export const readyVolume: VolumeRecord = {
  ...withActiveReplica(newVolumeRecord('db', defaultOptions, 'node-a'), { state: 'ready' }),
  id: 'v111111111',
  status: 'ready',
  formatted: true,
  epoch: 1,
  createdAt: '2026-01-01T00:00:00.000Z',
};

/** `readyVolume`, with its data on another host, in another pool or of another size. */
export function readyVolumeWith(replica: Partial<ReplicaRecord>): VolumeRecord {
  return withActiveReplica(readyVolume, replica);
}
