/** Finds deleted volumes for users, and describes them. Answers from the cache. */
import type { FileSystem } from '../../config/values.js';
import { AppError } from '../../errors.js';
import { formatSize } from '../../lib/size.js';
import { quote } from '../../lib/text.js';
import type { DeletedVolume } from '../records/trash-records.js';
import type { VolumeRecords } from '../records/volume-records.js';
import { activeReplica, storingNode } from '../records/volume.js';
import { describeEarlyDeletion } from './early-deletions.js';
import { growsWithDisk } from '../space/disk-size.js';

interface Deps {
  readonly node: string;
  readonly records: VolumeRecords;
}

/** A volume in the trash, as `docker openebs volume ls --deleted` shows it. */
export interface DeletedVolumeView {
  readonly name: string;
  readonly id: string;
  readonly sizeBytes: number;
  /** It grew with the disk of its pool. */
  readonly hasNoLimit?: boolean;
  /** Space that it takes in its pool. */
  readonly allocatedBytes: number;
  readonly fs: FileSystem;
  readonly pool: string;
  /** Node that stores the data. */
  readonly node: string;
  /** Name of that node. */
  readonly host: string;
  /** RFC 3339. */
  readonly deletedAt: string;
  /** RFC 3339. The volume is purged earlier if writes to its pool need the space. */
  readonly expiresAt: string;
}

/** Lists the volumes that can be restored, the most recently deleted first. */
export function restorableVolumes(deps: Deps): DeletedVolume[] {
  return deps.records.trash.all().filter((deleted) => isRestorable(deps, deleted));
}

/** False if it is being purged, or if its host has left the cluster. */
export function isRestorable({ node, records }: Deps, { volume, deletion }: DeletedVolume): boolean {
  const host = storingNode(volume) ?? node;
  return !deletion.isPurging && (host === node || records.isOfCluster(host));
}

/**
 * Returns the deleted volume with this ID; otherwise those with this name, the most recently deleted first.
 * The ID wins, because anybody can name a volume like another one's ID.
 */
export function findDeleted(deps: Deps, nameOrId: string): DeletedVolume[] {
  const all = restorableVolumes(deps);
  const identified = all.filter(({ volume }) => volume.id === nameOrId);
  return identified.length > 0 ? identified : all.filter(({ volume }) => volume.name === nameOrId);
}

/**
 * Returns the deleted volume whose data an empty volume of this name lacks. If that one was an empty
 * replacement too, as after a second `down -v`, it returns the first.
 */
export function findPredecessor(deps: Deps, name: string): DeletedVolume | undefined {
  const named = deps.records.trash.named(name).filter((deleted) => isRestorable(deps, deleted));
  const [newest] = named;
  if (newest?.volume.isExported === true) return undefined;
  const first = named.find(({ volume }) => volume.id === newest?.volume.replaces);
  return first ?? named.find(({ volume }) => volume.lastUse !== undefined);
}

export function viewDeleted({ records }: Deps, { volume, deletion }: DeletedVolume): DeletedVolumeView {
  const { name, id, fs } = volume;
  const { node, pool, sizeBytes } = activeReplica(volume);
  const { allocatedBytes, deletedAt, expiresAt } = deletion;
  const host = node === null ? '' : records.nodeName(node);
  const limit = growsWithDisk(volume) && { hasNoLimit: true };
  return {
    name,
    id,
    sizeBytes,
    ...limit,
    allocatedBytes,
    fs,
    pool,
    node: node ?? '',
    host,
    deletedAt,
    expiresAt,
  };
}

/** Tells the user of a volume how to get an earlier one with the same name back. Null: there is none. */
export function restoreHint(deps: Deps, name: string): string | null {
  const [newest, ...older] = deps.records.trash.named(name).filter((deleted) => isRestorable(deps, deleted));
  if (newest === undefined) return null;
  const { deletedAt, expiresAt } = newest.deletion;
  const more = older.length === 0 ? '' : '. "docker openebs volume ls --deleted" also lists older ones';
  return (
    `an earlier volume ${name} was deleted at ${deletedAt}, and can be restored until ${expiresAt} unless writes need its ` +
    `space: docker openebs volume restore ${newest.volume.id} --as NEW_NAME${more}`
  );
}

/**
 * Returns the end of a message about a pool that lacks `missingBytes`; empty if its disk has no trash. It
 * recommends a purge only if that frees enough.
 */
export function trashHint(
  trash: readonly { readonly allocatedBytes: number }[],
  missingBytes: number,
): string {
  if (trash.length === 0) return '';
  const bytes = trash.reduce((sum, { allocatedBytes }) => sum + allocatedBytes, 0);
  const has = `. The trash has ${formatSize(bytes)} on that disk`;
  if (bytes < missingBytes) return `${has}, which alone is not enough ("docker openebs volume ls --deleted")`;
  return `${has}: list it with "docker openebs volume ls --deleted", and delete what you no longer need with "docker openebs volume rm --now ID"`;
}

/**
 * The error for a name or ID that the trash does not have. It says so if the plugin has purged such a volume
 * before its time.
 */
export function notInTrashError({ records }: Deps, nameOrId: string): AppError {
  const early = records.trash
    .earlyDeletions()
    .find(({ name, volumeId }) => [name, volumeId].includes(nameOrId));
  const detail =
    early === undefined
      ? '"docker openebs volume ls --deleted" lists those that can be restored'
      : `${describeEarlyDeletion(early)}. If it has a backup, restore that`;
  return new AppError('not_found', `the trash has no volume ${quote(nameOrId)}: ${detail}`);
}
