/** Decides what the record of a volume says about its removal. Pure functions. */
import type { VolumeRecord } from '../../cluster/state/records.js';
import { isControlledBy, isShared, withController } from './volume.js';

/** How a volume is to be removed. */
export interface RemovalOptions {
  /** Do nothing if the volume is ready. */
  readonly unlessReady?: boolean;
  /** Do nothing if a node has attached the volume after this revision. */
  readonly unlessUsedSince?: number;
  /**
   * Deletes the data instead of moving it to the trash. That always happens to a volume that was never ready.
   */
  readonly skipsTrash?: boolean;
  /** The node that requests the removal. In a shared pool, it also carries it out. */
  readonly node?: string;
  /** The TRASH_KEEP of that node. */
  readonly keepMs?: number;
}

/**
 * True if the record has to change. After a removal has begun, only two things can change: it can skip the
 * trash, and it can get another controller.
 */
export function needsMark(volume: VolumeRecord, { unlessReady, skipsTrash, node }: RemovalOptions): boolean {
  const { status, goesToTrash } = volume;
  if (status !== 'removing') return status === 'creating' || unlessReady !== true;
  if (skipsTrash === true && goesToTrash === true) return true;
  return node !== undefined && isShared(volume) && !isControlledBy(volume, node);
}

/**
 * Returns the record with the status `removing`. In a shared pool, the first mark decides about the trash.
 * Otherwise a suspended controller without a trash could delete data that its successor has kept, and that a
 * user has restored.
 */
export function withMark(
  volume: VolumeRecord,
  { keepMs: ownMs, skipsTrash, node }: RemovalOptions,
): VolumeRecord {
  const keepMs = isShared(volume) && volume.status === 'ready' ? ownMs : volume.keepMs;
  const goesToTrash =
    skipsTrash !== true && keepMs !== 0 && (volume.status === 'ready' || volume.goesToTrash === true);
  const removing: VolumeRecord = { ...volume, status: 'removing', goesToTrash, keepMs };
  return node === undefined ? removing : withController(removing, node);
}
