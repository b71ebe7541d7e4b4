/**
 * Names the RBD images of a volume and their snapshots. Ceph renames both in one step, so a name says what
 * state its object is in.
 *
 *   openebs-ID              the data of the volume
 *   openebs-ID.deleted-MS   the same in the trash
 *   openebs-ID.moved        the same after a move has marked it
 *   openebs-ID.incoming     what a move has received
 *   openebs-ID.draft        a clone that is not complete
 *   openebs-ID.private-TAG  a copy for one backup
 *
 * The name of a snapshot contains its description, as in `monday,kind=manual,sequence=3,...`. Other snapshots
 * are not the plugin's.
 */
import { z } from 'zod';
import { attempt } from '../../../lib/attempt.js';
import { SNAPSHOT_NAME } from '../../../lib/snapshot-names.js';
import { VOLUME_ID } from '../../volume-id.js';
import { type Snapshot, SNAPSHOT_KINDS } from '../snapshots.js';

const IMAGE = /^openebs-([^.]+)(?:\.(moved|incoming|draft)|\.(deleted)-(\d+)|\.(private)-([\w-]+))?$/;

/** The state of an image, as its name shows it. */
export type ImageKind = 'live' | 'deleted' | 'moved' | 'incoming' | 'draft' | 'private';

/** An image that belongs to a volume. */
export interface RbdVolumeImage {
  readonly name: string;
  readonly volumeId: string;
  readonly kind: ImageKind;
  /** The time of a deletion, or the tag of a private copy. */
  readonly detail: string;
}

/** Returns the name of a volume's RBD image, without pool and namespace. */
export function imageOf(volumeId: string, kind: ImageKind = 'live', detail = ''): string {
  if (kind === 'live') return `openebs-${volumeId}`;
  return `openebs-${volumeId}.${kind}${detail === '' ? '' : `-${detail}`}`;
}

/** Returns null for an image that is not the plugin's. */
export function parseImageName(name: string): RbdVolumeImage | null {
  const [, volumeId = '', plain, deleted, time, copy, tag] = IMAGE.exec(name) ?? [];
  if (!VOLUME_ID.test(volumeId)) return null;
  const kind = (plain ?? deleted ?? copy ?? 'live') as ImageKind;
  return { name, volumeId, kind, detail: time ?? tag ?? '' };
}

/** A snapshot of the plugin in Ceph. */
export interface RbdSnapshot {
  /** Its name in Ceph. */
  readonly rbdName: string;
  readonly snapshot: Snapshot;
  /** If a rollback has taken it: the generation of the data that the rollback replaces. */
  readonly replaces: number | undefined;
}

const count = z.coerce.number().nonnegative();

const descriptionShape = z.object({
  kind: z.enum(SNAPSHOT_KINDS),
  sequence: count,
  createdAt: z.string(),
  operation: z.string(),
  allocatedBytes: count,
  project: z.string().optional(),
  periods: z
    .string()
    .transform((text) => (text === '' ? [] : text.split(' ')))
    .optional(),
  fileSystemBytes: count.optional(),
  dataBytes: count.optional(),
  replaces: count.optional(),
});

/**
 * Returns the name that a snapshot has in Ceph. It contains neither `/` nor `@`, which separate the parts of
 * an image's name.
 */
export function formatSnapshotName(
  snapshot: Omit<Snapshot, 'sizeBytes' | 'isCopy'>,
  replaces?: number,
): string {
  const values = { ...snapshot, periods: snapshot.periods?.join(' '), replaces };
  const fields = descriptionShape.keyof().options.flatMap((key) => {
    const value = values[key];
    return value === undefined ? [] : `${key}=${encodeURIComponent(value).replaceAll('%3A', ':')}`;
  });
  return [snapshot.name, ...fields].join(',');
}

/** Returns null for a snapshot that is incomplete, or that the plugin has not taken. */
export function parseSnapshot(rbdName: string, sizeBytes: number): RbdSnapshot | null {
  const [name = '', ...fields] = rbdName.split(',');
  const pairs = attempt(() => fields.map((field) => field.split('=').map(decodeURIComponent))) ?? [];
  const { data } = descriptionShape.safeParse(Object.fromEntries(pairs));
  if (data === undefined || !SNAPSHOT_NAME.test(name)) return null;
  const { replaces, ...description } = data;
  return { rbdName, replaces, snapshot: { ...description, name, sizeBytes, isCopy: false } };
}
