/** What a pool keeps beside the data of a volume: its record, and which records it was a part of. */
import { z } from 'zod';
import { records, type VolumeRecord } from '../../cluster/state/records.js';
import { Format } from '../../lib/formats/format.js';
import { activeReplica } from '../records/volume.js';

const originShape = z.object({ id: z.string(), createdAt: z.string(), incarnation: z.int().nonnegative() });

/**
 * Identifies the records of a cluster between two recoveries. A host that has lost all records keeps the ID
 * of its cluster, so only `createdAt` tells the new ones from the old ones.
 */
export type Origin = z.infer<typeof originShape>;

export interface Description {
  readonly origin: Origin;
  readonly volume: VolumeRecord;
}

/** `record` is a text, because the record of a volume has a version and migrations of its own. */
export const descriptionFormat = new Format(
  'replica description',
  z.object({ origin: originShape, record: z.string() }),
);

export function isSameCluster(one: Origin, other: Origin): boolean {
  return one.id === other.id && one.createdAt === other.createdAt;
}

/** Leaves out who uses the volume, so that no mount changes its description. */
export function encodeDescription({ origin, volume }: Description): string {
  const lasting: VolumeRecord = {
    ...volume,
    replicas: [activeReplica(volume)],
    epoch: 0,
    lastUse: undefined,
    needsFence: undefined,
    reservation: undefined,
    nonce: undefined,
  };
  return descriptionFormat.encode({ origin, record: records.volume.format.encode(lasting) });
}

/**
 * Null if the text is missing or damaged.
 * @throws `conflict` if a newer version has written it
 */
export function decodeDescription(text: string | null, volumeId: string): Description | null {
  const subject = `the description of volume ${volumeId}`;
  const stored = descriptionFormat.decodeToReplace(text, subject);
  const volume = stored && records.volume.decodeToReplace({ key: subject, value: stored.record });
  return stored && volume?.id === volumeId ? { origin: stored.origin, volume } : null;
}
