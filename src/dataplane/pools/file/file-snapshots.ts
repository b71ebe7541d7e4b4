/**
 * The snapshots of a file pool. A snapshot shares the blocks of the backing file (a reflink) where the pool
 * can do that, and is a sparse copy elsewhere. A thick replica keeps no shared blocks, because to overwrite
 * one takes new space.
 */
import { lstat, statfs } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { failPoint } from '../../../lib/fail-points.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { SharedCalls } from '../../../lib/shared-calls.js';
import type { Mounter } from '../../mounts/mounter.js';
import {
  type CloneSource,
  missingCapture,
  missingSnapshot,
  type PrivateCopy,
  type Progress,
  type ReplicaRollback,
  type Snapshot,
  type SnapshotCost,
  type SnapshotLabel,
  type Snapshots,
} from '../snapshots.js';
import type { Replica, ReplicaKey } from '../pool.js';
import type { FileClaims } from './claims.js';
import { clone } from './clone.js';
import { CopySpeeds } from './copy-speeds.js';
import { Defragmenter } from './defragmenter.js';
import { type Copy, copyFile, type CopyRequest } from './keeper-jobs.js';
import { BACKING_FILE, backingFile, snapshotsDirectory } from './layout.js';
import { requireDisk } from './pool-identity.js';
import { checkPool, onPool, requireDirectory, XFS_MAGIC } from './pool-directory.js';
import {
  buildNextData,
  dropPendingRollbacks,
  exchangeClaim,
  renewFile,
  rollBack,
  type RollbackParts,
  wipe,
} from './rollback.js';
import {
  directoryOf,
  type Draft,
  findOwnEntry,
  publish,
  readSnapshots,
  syncSnapshots,
  withdraw,
} from './snapshot-files.js';
import { verify } from './verification.js';
import { StagedItems, type Staged } from './staging.js';

/** The requests to the mounter that snapshots need. */
export type SnapshotMounter = Pick<Mounter, 'canShareBlocks' | 'countBlocks' | 'lockFile' | 'measureFile'>;

interface Parts extends RollbackParts {
  readonly mounter: SnapshotMounter;
}

interface Capture extends Staged {
  readonly copy: Copy;
}

const SHARING_POLL_MS = 400;
const STAT_BLOCK_BYTES = 512;
/** The duration of a capture of an empty file. */
const MIN_HOLD_MS = 20;
/** Between the rates of a busy and of an idle host. */
const SHARED_EXTENTS_PER_MS = 40;
/** With a draft, writers wait only for a comparison of the extents. That is four to five times as fast. */
const COMPARED_EXTENTS_PER_MS = 160;
/** With fewer, a draft would save less time than it takes. */
const MIN_EXTENTS_FOR_DRAFT = 4000;

export class FileSnapshots implements Snapshots {
  readonly rollsBackInPlace = false;
  readonly #parts: Parts;
  readonly #claims: Pick<FileClaims, 'count'>;
  /** By the directory that the snapshot will have. */
  readonly #captures = new StagedItems<Capture>();
  /** The first passes of captures (plugin/roles/draft.h), by the same key. */
  readonly #drafts = new StagedItems<Staged>();
  /** One change of the snapshots of a volume at a time. */
  readonly #locks = new KeyedMutex();
  /**
   * By the directory of a snapshot. An exchange waits for running clones of the snapshot, because they would
   * otherwise copy what containers write afterwards.
   */
  readonly #readers = new KeyedMutex();
  /** IDs of the volumes that have no leftovers of a rollback, as far as this process knows. */
  readonly #tidied = new Set<string>();
  /** By pool. All volumes of a snapshot ask at once, while their writers wait. */
  readonly #sharingChecks = new SharedCalls<boolean>();
  readonly #spaceChecks = new SharedCalls<void>();
  readonly #speeds: CopySpeeds;
  readonly #defragmenter: Defragmenter;

  constructor(parts: Omit<Parts, 'prepared'>, claims: Pick<FileClaims, 'count' | 'isCounted'>) {
    this.#claims = claims;
    const { mounter, paths, staging } = parts;
    this.#parts = { mounter, paths, staging, prepared: new StagedItems() };
    this.#speeds = new CopySpeeds(paths.view(paths.copySpeeds));
    this.#defragmenter = new Defragmenter({ paths, staging, claims });
  }

  sharesBlocks(pool: string): Promise<boolean> {
    const { paths, mounter } = this.#parts;
    return this.#sharingChecks.run(pool, async () => {
      await requireDirectory(paths, pool);
      return onPool(pool, () => mounter.canShareBlocks(paths.view(paths.pool(pool))));
    });
  }

  async estimate(ctx: Ctx, replica: Replica): Promise<SnapshotCost> {
    const { paths, mounter } = this.#parts;
    const { pool, isThick } = replica;
    await verify(paths, replica);
    const canShare = await this.sharesBlocks(pool);
    const { dataBytes, extents } = await mounter.measureFile(ctx, paths.view(backingFile(paths, replica)));
    if (!canShare) return this.#costOfCopy(pool, dataBytes);
    const extentsMs = Math.round(extents / (await this.#extentsPerMs(pool, extents)));
    return {
      isInstant: !isThick,
      copyBytes: isThick ? dataBytes : 0,
      holdMs: MIN_HOLD_MS + extentsMs,
      ...(extentsMs > MIN_HOLD_MS && { isFragmented: true }),
    };
  }

  async estimateIn(pool: string, dataBytes: number): Promise<SnapshotCost> {
    const canShare = await this.sharesBlocks(pool);
    return canShare
      ? { isInstant: true, copyBytes: 0, holdMs: MIN_HOLD_MS }
      : this.#costOfCopy(pool, dataBytes);
  }

  async #costOfCopy(pool: string, copyBytes: number): Promise<SnapshotCost> {
    const { best, usual } = await this.#speeds.of(pool);
    const holdMsAt = (speed: number) => MIN_HOLD_MS + Math.round(copyBytes / speed);
    return { isInstant: false, copyBytes, holdMs: holdMsAt(best), usualHoldMs: holdMsAt(usual) };
  }

  async #extentsPerMs(pool: string, extents: number): Promise<number> {
    return (await this.#needsDraft(pool, extents)) ? COMPARED_EXTENTS_PER_MS : SHARED_EXTENTS_PER_MS;
  }

  async #needsDraft(pool: string, extents: number): Promise<boolean> {
    const { paths } = this.#parts;
    if (extents < MIN_EXTENTS_FOR_DRAFT || !(await this.sharesBlocks(pool))) return false;
    return (await onPool(pool, () => statfs(paths.view(paths.pool(pool))))).type === XFS_MAGIC;
  }

  defragment(ctx: Ctx, replica: Replica, holdMs: number): Promise<'ended' | 'interrupted'> {
    const { mounter, paths } = this.#parts;
    return this.#defragmenter.run(ctx, replica, async () => {
      await verify(paths, replica);
      if (!(await this.sharesBlocks(replica.pool))) return 0;
      const { extents } = await mounter.measureFile(ctx, paths.view(backingFile(paths, replica)));
      return extents - Math.round((holdMs - MIN_HOLD_MS) * (await this.#extentsPerMs(replica.pool, extents)));
    });
  }

  /** Call it before the data of a replica leaves its directory. */
  stopDefragmenting(replica: ReplicaKey): void {
    this.#defragmenter.interrupt(replica);
  }

  async prepareCapture(ctx: Ctx, replica: Replica, name: string): Promise<void> {
    const { mounter, paths, staging } = this.#parts;
    const { pool } = replica;
    const source = paths.view(backingFile(paths, replica));
    // The writers would wait for each range that is rewritten after the draft.
    this.#defragmenter.interrupt(replica);
    if (!(await this.sharesBlocks(pool))) return;
    if (!(await this.#needsDraft(pool, (await mounter.measureFile(ctx, source)).extents))) return;
    const fill = async (directory: string) => {
      await (await copyFile(ctx, paths, { pool, source, directory, mode: 'draft' })).synced(ctx);
      ctx.signal.throwIfAborted();
      return {};
    };
    this.#drafts.put(directoryOf(paths, replica, name), await staging.build(replica, fill));
  }

  async capture(ctx: Ctx, replica: Replica, name: string, progress: Progress): Promise<void> {
    const { paths, staging } = this.#parts;
    const key = directoryOf(paths, replica, name);
    this.#defragmenter.interrupt(replica);
    await this.#captures.discard(key);
    await verify(paths, replica);
    await this.#spaceChecks.run(replica.pool, () => checkPool(paths, replica.pool));
    const draft = this.#drafts.take(key)?.stagingDirectory;
    const fill = async (directory: string) => ({
      copy: await this.#copyLiveData(
        ctx,
        replica,
        { directory, mode: draft ? 'complete' : 'share' },
        progress,
      ),
    });
    this.#captures.put(key, await staging.build(replica, fill, draft));
    await failPoint('after snapshot capture');
  }

  async #copyLiveData(
    ctx: Ctx,
    replica: Replica,
    { directory, mode }: Pick<CopyRequest, 'directory' | 'mode'>,
    report: Progress,
  ): Promise<Copy> {
    const { paths } = this.#parts;
    const { pool } = replica;
    const source = paths.view(backingFile(paths, replica));
    const startedAt = performance.now();
    let copiedBytes = 0;
    const progress: Progress = (doneBytes, totalBytes) => {
      copiedBytes = doneBytes;
      report(doneBytes, totalBytes);
    };
    const copying = copyFile(ctx, paths, { pool, source, directory, mode, progress });
    using _watch = mode === 'share' ? this.#watchSharing(pool, directory, report) : null;
    const copy = await copying;
    // The writers must not wait for the file of the speeds.
    void this.#speeds.note(pool, copiedBytes, performance.now() - startedAt);
    return copy;
  }

  /** One call of the kernel shares all blocks, so only the growth of the new file shows its progress. */
  #watchSharing(pool: string, directory: string, report: Progress): Disposable {
    let isOver = false;
    const look = async () => {
      if (!(await this.sharesBlocks(pool))) return;
      const { blocks } = await onPool(pool, () => lstat(path.join(directory, BACKING_FILE)));
      if (!isOver) report(blocks * STAT_BLOCK_BYTES, 0);
    };
    const timer = setInterval(() => void look().catch(() => undefined), SHARING_POLL_MS);
    return {
      [Symbol.dispose]() {
        isOver = true;
        clearInterval(timer);
      },
    };
  }

  commit(ctx: Ctx, replica: Replica, label: SnapshotLabel): Promise<Snapshot> {
    const { paths } = this.#parts;
    return this.#locks.run(replica.volumeId, ctx.signal, async () => {
      const capture = this.#captures.take(directoryOf(paths, replica, label.name));
      await using stagingDirectory = capture?.stagingDirectory;
      await verify(paths, replica);
      const earlier = await findOwnEntry(paths, replica, label);
      if (earlier !== null) {
        await syncSnapshots(paths, replica);
        return earlier.snapshot;
      }
      if (capture === undefined || stagingDirectory === undefined) throw missingCapture(label.name);
      await capture.copy.synced(ctx);
      const draft = { directory: stagingDirectory.directory, label, isCopy: !capture.copy.isShared };
      if (replica.isThick && !draft.isCopy) return await this.#publishCopy(ctx, replica, draft);
      return await publish(paths, replica, draft);
    });
  }

  /**
   * Copies the reflink of a thick replica into its snapshot. So its writers were blocked only for the
   * reflink.
   */
  async #publishCopy(ctx: Ctx, replica: Replica, shared: Draft): Promise<Snapshot> {
    const { paths, staging } = this.#parts;
    await using stagingDirectory = await staging.open(replica);
    const { directory } = stagingDirectory;
    const source = path.join(shared.directory, BACKING_FILE);
    const copy = await copyFile(ctx, paths, { pool: replica.pool, source, directory, mode: 'copy' });
    await copy.synced(ctx);
    return await publish(paths, replica, { directory, label: shared.label, isCopy: true });
  }

  async keepPrivate(ctx: Ctx, replica: Replica, name: string): Promise<PrivateCopy> {
    const { paths } = this.#parts;
    const capture = this.#captures.take(directoryOf(paths, replica, name));
    if (capture === undefined) throw missingCapture(name);
    const { copy, stagingDirectory } = capture;
    const dispose = async () => stagingDirectory[Symbol.asyncDispose]();
    try {
      // Only the sync tells whether the disk has taken all of the copy.
      await copy.synced(ctx);
    } catch (reason) {
      await dispose();
      throw reason;
    }
    const file = path.join(paths.pool(replica.pool), path.basename(stagingDirectory.directory), BACKING_FILE);
    return { file, [Symbol.asyncDispose]: dispose };
  }

  async discard(replica: ReplicaKey, name: string): Promise<void> {
    const key = directoryOf(this.#parts.paths, replica, name);
    await Promise.all([this.#captures.discard(key), this.#drafts.discard(key)]);
  }

  async list(replica: ReplicaKey, only?: string): Promise<Snapshot[]> {
    await requireDisk(this.#parts.paths, replica.pool);
    return readSnapshots(this.#parts.paths, replica, only);
  }

  read<Result>(
    ctx: Ctx,
    replica: ReplicaKey,
    name: string,
    use: (file: string) => Promise<Result>,
  ): Promise<Result> {
    const { paths } = this.#parts;
    return this.#readers.run(directoryOf(paths, replica, name), ctx.signal, async () => {
      if ((await this.list(replica, name)).length === 0) throw missingSnapshot(name);
      return use(path.join(snapshotsDirectory(paths, replica), name, BACKING_FILE));
    });
  }

  async delete(ctx: Ctx, replica: ReplicaKey, name: string): Promise<void> {
    const { paths, staging } = this.#parts;
    await requireDisk(paths, replica.pool);
    const remains = await this.#locks.run(replica.volumeId, ctx.signal, () => withdraw(paths, replica, name));
    await staging.erase(replica.pool, remains);
  }

  exchangeClaim(ctx: Ctx, replica: Replica, name: string): Promise<number | null> {
    return this.#locks.run(replica.volumeId, ctx.signal, () => exchangeClaim(this.#parts, replica, name));
  }

  async prepareRollBack(ctx: Ctx, replica: Replica, name: string, progress: Progress): Promise<void> {
    await this.discardRollBack(replica);
    const next = await buildNextData(ctx, this.#parts, replica, { name, progress });
    this.#parts.prepared.put(replica.volumeId, next);
  }

  async wipe(ctx: Ctx, replica: Replica): Promise<void> {
    this.#defragmenter.interrupt(replica);
    await this.#locks.run(replica.volumeId, ctx.signal, () => wipe(ctx, this.#parts, replica));
    await this.#claims.count(replica);
  }

  async renewFile(ctx: Ctx, replica: Replica, abandonDevice: () => Promise<void>): Promise<void> {
    const renew = () => renewFile(ctx, this.#parts, replica, abandonDevice);
    await this.#locks.run(replica.volumeId, ctx.signal, renew);
    await this.#claims.count(replica);
  }

  discardRollBack({ volumeId }: ReplicaKey): Promise<void> {
    return this.#parts.prepared.discard(volumeId);
  }

  async rollBack(ctx: Ctx, replica: Replica, rollback: ReplicaRollback): Promise<number> {
    const { volumeId } = replica;
    this.#defragmenter.interrupt(replica);
    // The cleanup after a failure can fail too.
    this.#tidied.delete(volumeId);
    const work = () =>
      this.#locks.run(volumeId, ctx.signal, () => rollBack(ctx, this.#parts, replica, rollback));
    const generation = await (rollback.kept.exchangedWith === undefined
      ? work()
      : this.#readers.run(directoryOf(this.#parts.paths, replica, rollback.name), ctx.signal, work));
    // The new data shares all of its blocks, even if the replaced data shared none.
    await this.#claims.count(replica);
    return generation;
  }

  async clone(ctx: Ctx, replica: Replica, source: CloneSource): Promise<void> {
    const work = () =>
      this.#locks.run(replica.volumeId, ctx.signal, () => clone(ctx, this.#parts, replica, source));
    await this.#readers.run(directoryOf(this.#parts.paths, source.origin, source.name), ctx.signal, work);
  }

  /**
   * Deletes the leftovers of a crash, for a replica and in its pool. Reads the pool only once. Never rejects.
   */
  async tidy(ctx: Ctx, replica: ReplicaKey): Promise<void> {
    const { paths, staging } = this.#parts;
    const { pool, volumeId } = replica;
    if (this.#tidied.has(volumeId)) return staging.sweep(pool);
    this.#tidied.add(volumeId);
    const tidy = async () => {
      // What is below the mountpoint of a missing disk says nothing about the pool.
      await requireDisk(paths, pool);
      await this.#locks.run(volumeId, ctx.signal, () => dropPendingRollbacks(paths, replica));
      await staging.sweep(pool);
    };
    await tidy().catch((err: unknown) => {
      this.#tidied.delete(volumeId);
      ctx.log.debug({ volumeId, err }, 'cannot remove the remains of snapshots');
    });
  }
}
