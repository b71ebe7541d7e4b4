/**
 * Reads and changes what the record of a volume says about its growth. Pure functions.
 *
 * A growth passes three sizes, each of which only rises: `wantedBytes` (a user or autogrow), the `sizeBytes`
 * of the replica (the host that stores it), and its `fileSystemBytes` (the host that mounts it). The only
 * exception: `wantedBytes` is reset if the pool refuses the size.
 */
import { formatSize } from '../../lib/size.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { activeReplica, withActiveReplica } from './volume.js';

/** Returns the part of the replica that its file system uses, in bytes. */
export function fileSystemBytesOf(volume: VolumeRecord): number {
  const { fileSystemBytes, sizeBytes } = activeReplica(volume);
  return fileSystemBytes ?? sizeBytes;
}

/** True if the replica is smaller than the user wants it. */
export function mustReplicaGrow(volume: VolumeRecord): boolean {
  return volume.wantedBytes > activeReplica(volume).sizeBytes;
}

/** True if the replica has grown, and its file system not yet. */
export function mustFileSystemGrow(volume: VolumeRecord): boolean {
  return fileSystemBytesOf(volume) < activeReplica(volume).sizeBytes;
}

/** True if the host that has the volume mounted is to grow its file system now. */
export function mustGrowMounted(volume: VolumeRecord): boolean {
  return mustFileSystemGrow(volume) && volume.growsAtNextMount !== true;
}

/** Asks for at least this size. */
export function withWantedSize(volume: VolumeRecord, sizeBytes: number): VolumeRecord {
  return {
    ...volume,
    wantedBytes: Math.max(volume.wantedBytes, sizeBytes),
    growthFailure: undefined,
    offlineGrowthFailed: undefined,
  };
}

/** Notes that the data of the replica has this size and generation now. */
export function withGrownReplica(volume: VolumeRecord, sizeBytes: number, generation: number): VolumeRecord {
  const before = activeReplica(volume);
  if (sizeBytes <= before.sizeBytes) return volume;
  const grown = { sizeBytes, fileSystemBytes: fileSystemBytesOf(volume), generation };
  return { ...withActiveReplica(withWantedSize(volume, sizeBytes), grown), hasGrown: true };
}

/**
 * Resets the wanted size after the pool has refused it, unless somebody has asked for another size meanwhile.
 */
export function withRefusedSize(volume: VolumeRecord, sizeBytes: number, reason: string): VolumeRecord {
  if (volume.wantedBytes !== sizeBytes) return volume;
  const growthFailure = `cannot grow to ${formatSize(sizeBytes)}: ${reason}`;
  return { ...volume, wantedBytes: activeReplica(volume).sizeBytes, growthFailure };
}

/** Notes that the file system has this size now. The replica may have grown again meanwhile. */
export function withGrownFileSystem(volume: VolumeRecord, sizeBytes: number): VolumeRecord {
  const fileSystemBytes = sizeBytes < activeReplica(volume).sizeBytes ? sizeBytes : undefined;
  const grown = withActiveReplica(volume, { fileSystemBytes });
  return { ...grown, growsAtNextMount: undefined, growthFailure: undefined, offlineGrowthFailed: undefined };
}

/**
 * Notes that the replica has got other data, from a snapshot.
 * @param fileSystemBytes the size of the file system in that data; 0 if it has none yet
 */
export function withReplacedData(volume: VolumeRecord, fileSystemBytes: number): VolumeRecord {
  const formatted = fileSystemBytes > 0;
  return { ...withGrownFileSystem(volume, formatted ? fileSystemBytes : Infinity), formatted };
}

/** Describes for users the progress of a growth, or why it has failed. Returns null if there is no growth. */
export function describeGrowth(volume: VolumeRecord): string | null {
  const { growsAtNextMount, growthFailure = null, wantedBytes } = volume;
  if (mustReplicaGrow(volume)) return `the host that stores it is extending it to ${formatSize(wantedBytes)}`;
  if (growthFailure !== null || !mustFileSystemGrow(volume)) return growthFailure;
  const now = `its file system still has ${formatSize(fileSystemBytesOf(volume))}`;
  if (growsAtNextMount !== true) return `${now}, and grows as soon as a host has it mounted`;
  return (
    `${now}, and grows at its next mount: stop all containers that use the volume, then start them again. Its host cannot ` +
    'grow this ext4 while it is mounted, usually because it lacks the capability CAP_SYS_RESOURCE'
  );
}
