/**
 * The transfers of a file pool. The snapshots are sent first, the oldest first, and then the live data. Each
 * file starts as a copy of the one before it. So only the differences are sent, and the rest stays shared if
 * the pool can share blocks.
 */
import type { Stats } from 'node:fs';
import { lstat, rename, rm } from 'node:fs/promises';
import path from 'node:path';
import type { Duplex } from 'node:stream';
import type { Ctx } from '../../../context.js';
import { failPoint } from '../../../lib/fail-points.js';
import { syncPath, unlessMissing } from '../../../lib/files.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { rejectPoolInMemory } from './disks/memory.js';
import type { ClaimedBytes } from '../claims.js';
import type { Snapshot } from '../snapshots.js';
import type { Replica, ReplicaKey } from '../pool.js';
import {
  type TransferDestination,
  occupiedPool,
  type Offer,
  outdatedOffer,
  type Part,
  type Pass,
  type Received,
  type Transfers,
} from '../transfers.js';
import type { FileClaims } from './claims.js';
import type { SnapshotMounter } from './file-snapshots.js';
import { rejectForeignFiles } from './foreign-files.js';
import { readPlausibleGeneration } from './generation.js';
import { readBackingSize } from './identity.js';
import { DIGESTS_FILE, IncomingFiles } from './incoming-files.js';
import { copyFile } from './keeper-jobs.js';
import { BACKING_FILE, backingFile } from './layout.js';
import { requireDisk } from './pool-identity.js';
import { type PoolPaths, writeToPool } from './pool-probe.js';
import { checkPool, onPool, readFromPool, requireDirectory } from './pool-directory.js';
import { findData, readSnapshots } from './snapshot-files.js';
import { receiveFile, sendFile } from './transfer-jobs.js';
import { findInTrash } from './trash.js';
import { verify } from './verification.js';
import type { StagingArea } from './staging.js';

export interface FileTransferParts {
  readonly paths: PoolPaths;
  readonly mounter: SnapshotMounter;
  readonly staging: StagingArea;
  readonly claims: Pick<FileClaims, 'count'>;
}

/** Each call to a pool has its own time limit. */
const NEVER = new AbortController().signal;

export class FileTransfers implements Transfers {
  readonly #parts: FileTransferParts;
  /** By pool and volume. */
  readonly #locks = new KeyedMutex();

  constructor(parts: FileTransferParts) {
    this.#parts = parts;
  }

  async offer(ctx: Ctx, replica: Replica): Promise<Offer> {
    const { paths, mounter } = this.#parts;
    await verify(paths, replica);
    await rejectForeignFiles(paths, replica);
    const { dataBytes } = await mounter.measureFile(ctx, paths.view(backingFile(paths, replica)));
    return { ...(await this.#stateOf(replica)), dataBytes, snapshots: await readSnapshots(paths, replica) };
  }

  async #stateOf(replica: Replica): Promise<Pick<Offer, 'sizeBytes' | 'generation'>> {
    const { paths } = this.#parts;
    const sizeBytes = (await readBackingSize(paths, replica)) ?? replica.sizeBytes;
    return { sizeBytes, generation: await readPlausibleGeneration(paths, replica) };
  }

  async send(ctx: Ctx, replica: Replica, { snapshot, sizeBytes, finalGeneration }: Part): Promise<Duplex> {
    const { paths, mounter } = this.#parts;
    await verify(paths, replica);
    const live = paths.view(backingFile(paths, replica));
    const file = snapshot === undefined ? live : (await findData(paths, replica, snapshot)).file;
    const isFinal = finalGeneration !== undefined;
    if (isFinal) {
      // The sender locks the file again. This lock also detects programs that write to the file without
      // locking it.
      await (await mounter.lockFile(ctx, live))[Symbol.asyncDispose]();
      const found = await this.#stateOf(replica);
      if (found.sizeBytes !== sizeBytes || found.generation !== finalGeneration) throw outdatedOffer();
    }
    return sendFile(ctx, paths, { pool: replica.pool, file, sizeBytes, isFinal });
  }

  async spaceFor(destination: TransferDestination, offer: Offer): Promise<ClaimedBytes> {
    const { pool, isThick } = destination;
    const files = new IncomingFiles(this.#parts.paths, destination);
    const sharesBlocks = await sharesBlocksIn(this.#parts, destination);
    // Files that share their blocks take at least as much as the largest of them.
    const spaceOf = (sizes: number[]) =>
      sizes.reduce((sum, bytes) => (sharesBlocks ? Math.max(sum, bytes) : sum + bytes), 0);
    const wanted = offer.snapshots.map(({ allocatedBytes }) => allocatedBytes);
    const present = [await allocatedIn(pool, files.data)];
    for (const name of await files.snapshotNames())
      present.push(await allocatedIn(pool, files.directoryOf(name)));
    const liveBytes = isThick ? offer.sizeBytes : offer.dataBytes;
    return {
      sharedBytes: sharesBlocks ? Math.min(liveBytes, wanted.at(-1) ?? 0) : 0,
      copyBytes: Math.max(0, spaceOf([liveBytes, ...wanted]) - spaceOf(present)),
    };
  }

  receive(ctx: Ctx, destination: TransferDestination, pass: Pass): Promise<Received> {
    return this.#withLock(destination, ctx.signal, async () => {
      await rejectPoolInMemory(this.#parts.paths, destination.pool);
      return new IncomingPass(ctx, this.#parts, destination, pass).run();
    });
  }

  adopt(ctx: Ctx, destination: ReplicaKey): Promise<void> {
    return this.#withLock(destination, ctx.signal, async () => {
      await new IncomingFiles(this.#parts.paths, destination).adopt(this.#parts.staging);
      await this.#parts.claims.count(destination);
    });
  }

  discard(destination: ReplicaKey): Promise<void> {
    return this.#withLock(destination, NEVER, () =>
      new IncomingFiles(this.#parts.paths, destination).discard(),
    );
  }

  #withLock<T>({ pool, volumeId }: ReplicaKey, signal: AbortSignal, work: () => Promise<T>): Promise<T> {
    return this.#locks.run(`${pool}/${volumeId}`, signal, async () => {
      await requireDisk(this.#parts.paths, pool);
      return work();
    });
  }
}

/** One pass, on the host that receives. */
class IncomingPass {
  readonly #ctx: Ctx;
  readonly #parts: FileTransferParts;
  readonly #destination: TransferDestination;
  readonly #pass: Pass;
  readonly #files: IncomingFiles;
  readonly #totalBytes: number;
  #doneBytes = 0;
  #sentBytes = 0;
  /** The directory of the latest snapshot that is complete. */
  #previous: string | undefined;

  constructor(ctx: Ctx, parts: FileTransferParts, destination: TransferDestination, pass: Pass) {
    this.#ctx = ctx;
    this.#parts = parts;
    this.#destination = destination;
    this.#pass = pass;
    this.#files = new IncomingFiles(parts.paths, destination);
    const { dataBytes, snapshots } = pass.offer;
    this.#totalBytes = snapshots.reduce((sum, { allocatedBytes }) => sum + allocatedBytes, dataBytes);
  }

  async run(): Promise<Received> {
    const { paths, staging } = this.#parts;
    const { pool, isThick } = this.#destination;
    const { offer, isLast } = this.#pass;
    const { sizeBytes, dataBytes } = offer;
    if ((await this.#files.hasReplica()) || (await findInTrash(paths, this.#destination)) !== null)
      throw occupiedPool(pool);
    // Sweeps here, because nothing else sweeps a pool without volumes.
    await staging.sweep(pool);
    await this.#files.beginPass(this.#ctx);
    await this.#dropOtherSnapshots();
    for (const snapshot of offer.snapshots) await this.#receiveSnapshot(snapshot);
    const live = { sizeBytes, finalGeneration: isLast ? offer.generation : undefined };
    await this.#receivePart(live, { directory: this.#files.data, dataBytes, isThick });
    const generation = offer.generation + 1;
    await failPoint('before end of transfer pass');
    if (isLast) await this.#files.complete(generation);
    return { sizeBytes, generation, sentBytes: this.#sentBytes };
  }

  async #dropOtherSnapshots(): Promise<void> {
    const offered = new Map(this.#pass.offer.snapshots.map((snapshot) => [snapshot.name, snapshot]));
    for (const name of await this.#files.snapshotNames()) {
      const wanted = offered.get(name);
      if (wanted === undefined || (await this.#files.stateOf(wanted)) === 'other')
        await this.#files.eraseSnapshot(name);
    }
  }

  async #receiveSnapshot(snapshot: Snapshot): Promise<void> {
    const { name, sizeBytes, allocatedBytes: dataBytes } = snapshot;
    const directory = this.#files.directoryOf(name);
    if ((await this.#files.stateOf(snapshot)) === 'complete') this.#doneBytes += dataBytes;
    else {
      await this.#files.beginSnapshot(name);
      await this.#receivePart({ snapshot: name, sizeBytes }, { directory, dataBytes, isThick: false });
      const allocatedBytes = await allocatedIn(this.#destination.pool, directory);
      const isCopy = !(await sharesBlocksIn(this.#parts, this.#destination));
      await failPoint('before description of received snapshot');
      await this.#files.describe({ ...snapshot, allocatedBytes, isCopy });
    }
    this.#previous = directory;
  }

  async #receivePart(part: Part, { directory, dataBytes, isThick }: Destination): Promise<void> {
    const { paths } = this.#parts;
    const { pool } = this.#destination;
    const report = (bytes: number) => {
      this.#pass.progress(this.#doneBytes + Math.min(bytes, dataBytes), this.#totalBytes);
    };
    // The keeper only knows the reserve. This also respects what other volumes have claimed.
    await checkPool(paths, pool);
    await this.#startFromPrevious(directory);
    const sender = (await this.#pass.connect(this.#ctx, part)).on('error', () => undefined);
    try {
      const request = { pool, directory, sizeBytes: part.sizeBytes, isThick, sender, progress: report };
      this.#sentBytes += await receiveFile(this.#ctx, paths, request);
    } finally {
      sender.destroy();
    }
    report(dataBytes);
    this.#doneBytes += dataBytes;
  }

  /** Gives a directory that has no file yet a copy of the previous snapshot. */
  async #startFromPrevious(destination: string): Promise<void> {
    const { paths, staging } = this.#parts;
    const { pool, isThick } = this.#destination;
    const previous = this.#previous;
    if (previous === undefined || (await statIn(pool, destination)) !== null) return;
    await using stagingDirectory = await staging.open(this.#destination);
    const { directory } = stagingDirectory;
    const source = path.join(previous, BACKING_FILE);
    const copy = await copyFile(this.#ctx, paths, {
      pool,
      source,
      directory,
      mode: isThick ? 'copy' : 'share',
    });
    await copy.synced(this.#ctx);
    const move = (name: string, from: string) => rename(path.join(from, name), path.join(destination, name));
    const takeOver = async () => {
      // Existing digests would describe a file that somebody has deleted.
      await rm(path.join(destination, DIGESTS_FILE), { force: true });
      await syncPath(destination);
      await move(BACKING_FILE, directory);
      await syncPath(destination);
      // Shared blocks were already read back, so their digests stay valid. A real copy gets no digests, so
      // the keeper reads it and thereby verifies it.
      if (copy.isShared) await unlessMissing(move(DIGESTS_FILE, previous));
    };
    await writeToPool(paths, pool, takeOver, 'sync');
  }
}

/** The destination of a part. */
interface Destination {
  readonly directory: string;
  /** The part's share of the total progress. */
  readonly dataBytes: number;
  readonly isThick: boolean;
}

/** True if the files of this replica share their blocks in its pool. */
async function sharesBlocksIn(
  { paths, mounter }: FileTransferParts,
  destination: TransferDestination,
): Promise<boolean> {
  const { pool, isThick } = destination;
  await requireDirectory(paths, pool);
  return !isThick && (await onPool(pool, () => mounter.canShareBlocks(paths.view(paths.pool(pool)))));
}

/** Returns what the backing file in a directory occupies; 0 if there is none. */
async function allocatedIn(pool: string, directory: string): Promise<number> {
  return ((await statIn(pool, directory))?.blocks ?? 0) * 512;
}

function statIn(pool: string, directory: string): Promise<Stats | null> {
  return readFromPool(pool, () => unlessMissing(lstat(path.join(directory, BACKING_FILE))));
}
