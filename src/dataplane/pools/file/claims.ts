/**
 * Counts the blocks that backing files share (pools/claims.ts), but only of volumes that have had an instant
 * snapshot or are a clone. Otherwise snapshots of the whole disk by another program would take the free space
 * from users who have never asked for that.
 */
import { mkdir, readdir, readFile, rm, stat, statfs } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../../errors.js';
import { forEachConcurrently } from '../../../lib/concurrently.js';
import { exists, unlessMissing, writeFileAtomic } from '../../../lib/files.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { reportsErrno } from '../../command.js';
import type { Mounter } from '../../mounts/mounter.js';
import { VOLUME_ID } from '../../volume-id.js';
import type { BlockCounts, Claim, ClaimedBytes, Claims, RecountScope } from '../claims.js';
import type { ReplicaKey } from '../replica.js';
import type { TrashedReplica } from '../pool.js';
import { backingDirectory, backingFile, snapshotsDirectory } from './layout.js';
import { ledgerOf, type PoolLedger } from './ledger.js';
import { type PoolPaths, probePool } from './pool-probe.js';
import { BTRFS_MAGIC, onPool, XFS_MAGIC } from './pool-directory.js';
import { allocatedBytesOf } from './usage.js';

export interface FileClaimsOptions {
  readonly paths: PoolPaths;
  readonly mounter: Pick<Mounter, 'countBlocks' | 'unshareSingleBlocks'>;
}

/** A pool as it is mounted now. */
interface OpenPool {
  /** As statfs(2) reports it. */
  readonly type: number;
  readonly ledger: PoolLedger;
}

const AT_ONCE = 4;
/** Each call to a pool has its own time limit. */
const NEVER = new AbortController().signal;

export class FileClaims implements Claims {
  readonly #options: FileClaimsOptions;
  /** By pool and volume: an earlier count must not replace a later one. */
  readonly #locks = new KeyedMutex();

  constructor(options: FileClaimsOptions) {
    this.#options = options;
  }

  async recount(pool: string, scope: RecountScope = 'sharing'): Promise<void> {
    // Ignores errors, because the volume checks report a pool that cannot be read.
    await this.#recount(pool, scope).catch(() => undefined);
  }

  async #recount(pool: string, scope: RecountScope): Promise<void> {
    const { paths } = this.#options;
    const open = await this.#open(pool);
    if (open.type !== XFS_MAGIC && open.type !== BTRFS_MAGIC) return;
    const known = open.ledger.volumeIds();
    const names = new Set(await onPool(pool, () => readdir(paths.view(paths.pool(pool)))));
    for (const volumeId of known.filter((id) => !names.has(id))) open.ledger.forget(volumeId);
    const due = [...names].filter((name) => VOLUME_ID.test(name) && open.ledger.isDue(name, scope));
    await forEachConcurrently(due, AT_ONCE, async (volumeId) => {
      const replica = { pool, volumeId };
      const record = open.ledger.beginCount(volumeId);
      // A replica that cannot be read keeps its last count.
      if (await this.isCounted(replica)) await this.#count(open, replica).catch(() => undefined);
      else record(0);
    });
  }

  async count(replica: ReplicaKey): Promise<BlockCounts> {
    try {
      return await this.#count(await this.#open(replica.pool), replica);
    } catch (reason) {
      throw AppError.from(reason, 'unavailable', `cannot measure the volume's data in pool ${replica.pool}`);
    }
  }

  #count({ type, ledger }: OpenPool, replica: ReplicaKey): Promise<BlockCounts> {
    const { pool, volumeId } = replica;
    return this.#locks.run(`${pool}/${volumeId}`, NEVER, async () => {
      const record = ledger.beginCount(volumeId);
      const counts = await this.#readCounts(replica, type);
      const sharedBytes = (await this.isCounted(replica)) ? counts.sharedBytes : 0;
      record(sharedBytes);
      return { ...counts, sharedBytes };
    });
  }

  /**
   * True if the plugin has shared the blocks of this replica. One with snapshots is counted even without a
   * marker, because the pool may have come from another host.
   */
  async isCounted(replica: ReplicaKey): Promise<boolean> {
    const { paths } = this.#options;
    if (await exists(this.#markerOf(replica))) return true;
    return onPool(replica.pool, () => exists(paths.view(snapshotsDirectory(paths, replica))));
  }

  #markerOf({ volumeId }: ReplicaKey): string {
    const { paths } = this.#options;
    return paths.view(path.join(paths.poolClaims, volumeId));
  }

  async #mark(replica: ReplicaKey): Promise<void> {
    const marker = this.#markerOf(replica);
    if (await exists(marker)) return;
    await mkdir(path.dirname(marker), { recursive: true, mode: 0o700 });
    await writeFileAtomic(marker, '');
  }

  async #readCounts(replica: ReplicaKey, type: number): Promise<BlockCounts> {
    const { mounter, paths } = this.#options;
    const file = paths.view(backingFile(paths, replica));
    try {
      const { written, unwritten, shared } = await mounter.countBlocks(file);
      // xfs does not share blocks that were never written.
      const shareableBytes = type === BTRFS_MAGIC ? written + unwritten : written;
      return { writtenBytes: written, shareableBytes, sharedBytes: shared };
    } catch (reason) {
      if (!reportsErrno(reason, 'EOPNOTSUPP')) throw reason;
      const bytes = await onPool(replica.pool, () => allocatedBytesOf(file));
      return { writtenBytes: bytes, shareableBytes: bytes, sharedBytes: 0 };
    }
  }

  async add(replica: ReplicaKey, bytes: ClaimedBytes): Promise<Claim> {
    const { type, ledger } = await this.#open(replica.pool);
    if (bytes.sharedBytes > 0) await this.#mark(replica);
    if (type === XFS_MAGIC && bytes.sharedBytes > 0) await this.#unshareSingleBlocks(replica);
    return ledger.add(replica.volumeId, bytes);
  }

  /** Otherwise scattered writes would take up to 32 times what they have claimed. */
  async #unshareSingleBlocks(replica: ReplicaKey): Promise<void> {
    const { mounter, paths } = this.#options;
    await probePool(paths, replica.pool);
    await mounter.unshareSingleBlocks(paths.view(paths.pool(replica.pool)));
    await mounter.unshareSingleBlocks(paths.view(backingFile(paths, replica))).catch((reason: unknown) => {
      // A clone has no file yet, and inherits the setting from the pool.
      if (!reportsErrno(reason, 'ENOENT')) throw reason;
    });
  }

  /** Notes what a replica shares with other volumes, before it moves to the trash. Never rejects. */
  async noteShared(replica: ReplicaKey): Promise<void> {
    const { paths } = this.#options;
    const note = async () => {
      if (!(await exists(this.#markerOf(replica)))) return;
      const { sharedBytes } = await this.count(replica);
      // A purge also deletes the snapshots, and so frees what they share.
      const snapshots = await onPool(replica.pool, () =>
        unlessMissing(readdir(paths.view(snapshotsDirectory(paths, replica)))),
      );
      await writeFileAtomic(this.#markerOf(replica), String(snapshots?.length ? 0 : sharedBytes));
    };
    await note().catch(() => undefined);
  }

  /**
   * Subtracts the shared blocks, which a purge would not free. Otherwise the trash would purge older volumes
   * without gaining space.
   */
  async withoutShared(data: TrashedReplica): Promise<TrashedReplica> {
    const sharedBytes = Number(await readFile(this.#markerOf(data), 'utf8').catch(() => '')) || 0;
    return { ...data, allocatedBytes: Math.max(0, data.allocatedBytes - sharedBytes) };
  }

  /** Stops counting the claim of a replica that has left its directory, for example for the trash. */
  async forget({ pool, volumeId }: ReplicaKey): Promise<void> {
    const open = await this.#open(pool).catch(() => null);
    open?.ledger.forget(volumeId);
  }

  /** Forgets that a replica has shared blocks, if its data was deleted for good. */
  async drop(replica: ReplicaKey): Promise<void> {
    const { paths } = this.#options;
    if (await onPool(replica.pool, () => exists(paths.view(backingDirectory(paths, replica))))) return;
    await this.forget(replica);
    await rm(this.#markerOf(replica), { force: true });
  }

  async #open(pool: string): Promise<OpenPool> {
    const { paths } = this.#options;
    const directory = paths.view(paths.pool(pool));
    const [{ dev }, { type }] = await onPool(pool, () => Promise.all([stat(directory), statfs(directory)]));
    return { type, ledger: ledgerOf(directory, String(dev)) };
  }
}
