/**
 * The transfers of a Ceph pool. The incoming image receives the snapshots in order, and Ceph takes a snapshot
 * after each. The live data comes last. So only the differences are transferred and take space.
 */
import type { Duplex } from 'node:stream';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import type { ClaimedBytes } from '../claims.js';
import type { Snapshot } from '../snapshots.js';
import type { Replica, ReplicaKey } from '../pool.js';
import {
  type TransferDestination,
  incompleteTransfer,
  occupiedPool,
  type Offer,
  outdatedOffer,
  type Part,
  type Pass,
  type Received,
  type Transfers,
} from '../transfers.js';
import { requireSnapshot } from './clone.js';
import type { ImageExports } from './exports.js';
import { formatSnapshotName, imageOf, parseSnapshot } from './names.js';
import type { RbdPool } from './rbd-pool.js';
import { type RbdPools, rejectThick } from './rbd-pools.js';
import { CAPTURE_PREFIX } from './temporaries.js';
import { verify } from './verification.js';

export interface RbdTransferParts {
  readonly pools: RbdPools;
  readonly exports: ImageExports;
}

/** How often a pass checks that Ceph answers and has space. Otherwise its writes would wait for ever. */
const CHECK_MS = 2000;
/** Each call to a pool has its own time limit. */
const NEVER = new AbortController().signal;

export class RbdTransfers implements Transfers {
  readonly #parts: RbdTransferParts;
  /** By volume ID. */
  readonly #locks = new KeyedMutex();

  constructor(parts: RbdTransferParts) {
    this.#parts = parts;
  }

  async offer(ctx: Ctx, replica: Replica): Promise<Offer> {
    const pool = this.#parts.pools.open(replica.pool, ctx);
    const image = imageOf(replica.volumeId);
    const { sizeBytes, state } = await verify(pool, replica);
    await pool.requireOwned();
    const [all, usage] = await Promise.all([pool.allSnapshots(image), pool.usageOf(image)]);
    const foreign = all.find(
      ({ name, size }) => !name.startsWith(CAPTURE_PREFIX) && !parseSnapshot(name, size),
    );
    if (foreign !== undefined) {
      const text = `the volume has a snapshot that the plugin has not taken, and a move would lose it: remove it with "rbd snap rm ${pool.spec(image)}@${foreign.name}"`;
      throw new AppError('conflict', text);
    }
    const snapshots = all.flatMap(({ name, size }) => parseSnapshot(name, size)?.snapshot ?? []);
    snapshots.sort((one, other) => one.sequence - other.sequence);
    return { sizeBytes, generation: state.generation, dataBytes: usage?.dataBytes ?? 0, snapshots };
  }

  async send(ctx: Ctx, replica: Replica, part: Part): Promise<Duplex> {
    const { exports, pools } = this.#parts;
    const { volumeId } = replica;
    const { finalGeneration, sizeBytes } = part;
    const pool = pools.open(replica.pool, ctx);
    const image = imageOf(volumeId);
    const found = await verify(pool, replica);
    const snapshot = part.snapshot && requireSnapshot(await pool.snapshots(image), part.snapshot).rbdName;
    const isFinal = finalGeneration !== undefined;
    if (isFinal) {
      await exports.awaitSender(volumeId);
      await pool.requireUnused(image);
      if (found.sizeBytes !== sizeBytes || found.state.generation !== finalGeneration) throw outdatedOffer();
    }
    return exports.send(pool, { volumeId, image, snapshot, sizeBytes, isFinal });
  }

  async spaceFor(destination: TransferDestination, { dataBytes, snapshots }: Offer): Promise<ClaimedBytes> {
    rejectThick(destination);
    const pool = this.#parts.pools.open(destination.pool);
    const present = await pool.usageOf(imageOf(destination.volumeId, 'incoming'));
    const wanted = snapshots.reduce((most, one) => Math.max(most, one.allocatedBytes), dataBytes);
    return { sharedBytes: 0, copyBytes: Math.max(0, wanted - (present?.withSnapshotsBytes ?? 0)) };
  }

  receive(ctx: Ctx, destination: TransferDestination, pass: Pass): Promise<Received> {
    const { pools } = this.#parts;
    return this.#locks.run(destination.volumeId, ctx.signal, async () => {
      rejectThick(destination);
      await pools.requireSpace(destination.pool);
      const stop = new AbortController();
      const pool = pools.open(destination.pool, {
        ...ctx,
        signal: AbortSignal.any([ctx.signal, stop.signal]),
      });
      const check = () =>
        pools.requireSpace(pool.name).then(
          () => timer.refresh(),
          (reason: unknown) => {
            stop.abort(reason);
          },
        );
      const timer: NodeJS.Timeout = setTimeout(() => void check(), CHECK_MS);
      try {
        return await new IncomingPass(this.#parts.exports, pool, destination.volumeId, pass).run();
      } catch (reason) {
        throw AppError.from(stop.signal.aborted ? stop.signal.reason : reason);
      } finally {
        clearTimeout(timer);
      }
    });
  }

  adopt(ctx: Ctx, { pool: name, volumeId }: ReplicaKey): Promise<void> {
    return this.#locks.run(volumeId, ctx.signal, async () => {
      const pool = this.#parts.pools.open(name, ctx);
      const incoming = imageOf(volumeId, 'incoming');
      const kinds = new Set((await pool.images(volumeId)).map(({ kind }) => kind));
      if (kinds.has('live') && !kinds.has('incoming')) return;
      if (kinds.has('live')) throw occupiedPool(name);
      if (!kinds.has('incoming') || (await pool.stateOf(incoming)).isComplete !== true)
        throw incompleteTransfer(name);
      await pool.requireUnused(incoming);
      await failPoint('before image adoption');
      await pool.rename(incoming, imageOf(volumeId));
    });
  }

  discard({ pool, volumeId }: ReplicaKey): Promise<void> {
    return this.#locks.run(volumeId, NEVER, () =>
      this.#parts.pools.open(pool).remove(imageOf(volumeId, 'incoming')),
    );
  }
}

/** One pass, on the host that receives. */
class IncomingPass {
  readonly #exports: ImageExports;
  readonly #pool: RbdPool;
  readonly #volumeId: string;
  readonly #image: string;
  readonly #pass: Pass;
  readonly #totalBytes: number;
  #doneBytes = 0;
  #sentBytes = 0;

  constructor(exports: ImageExports, pool: RbdPool, volumeId: string, pass: Pass) {
    this.#exports = exports;
    this.#pool = pool;
    this.#volumeId = volumeId;
    this.#image = imageOf(volumeId, 'incoming');
    this.#pass = pass;
    const { dataBytes, snapshots } = pass.offer;
    this.#totalBytes = snapshots.reduce((sum, { allocatedBytes }) => sum + allocatedBytes, dataBytes);
  }

  async run(): Promise<Received> {
    const pool = this.#pool;
    const { offer, isLast } = this.#pass;
    const { sizeBytes, dataBytes } = offer;
    await pool.requireOwned();
    await this.#begin();
    const present = await this.#dropOtherSnapshots();
    for (const snapshot of offer.snapshots) {
      if (present.has(snapshot.name)) this.#doneBytes += snapshot.allocatedBytes;
      else await this.#receiveSnapshot(snapshot);
    }
    await this.#receivePart({ sizeBytes, finalGeneration: isLast ? offer.generation : undefined }, dataBytes);
    const generation = offer.generation + 1;
    await failPoint('before end of transfer pass');
    if (isLast) await this.#complete(generation);
    return { sizeBytes, generation, sentBytes: this.#sentBytes };
  }

  async #begin(): Promise<void> {
    const pool = this.#pool;
    const images = await pool.images(this.#volumeId);
    if (images.some(({ kind }) => kind === 'live' || kind === 'deleted')) throw occupiedPool(pool.name);
    if ((await pool.sizeOf(this.#image)) === null)
      return pool.create(this.#image, this.#pass.offer.sizeBytes);
    await pool.requireUnused(this.#image).catch((cause: unknown) => {
      // The receiver of a crashed pass keeps its lock for 30 s. That is no reason to give the move up.
      throw hasCode(cause, 'in_use') ? new AppError('unavailable', cause.message, { cause }) : cause;
    });
    await pool.setState(this.#image, { generation: 1 });
  }

  /**
   * No lock protects the image between two parts. If snapshots are missing, a repeated pass transfers them
   * again.
   */
  async #complete(generation: number): Promise<void> {
    const pool = this.#pool;
    if ((await pool.snapshots(this.#image)).length < this.#pass.offer.snapshots.length)
      throw new AppError(
        'unavailable',
        `somebody has deleted snapshots of ${pool.spec(this.#image)} during the move`,
      );
    await pool.setState(this.#image, { generation, isComplete: true });
  }

  /** Returns the names of the snapshots that have arrived, and are still in the offer. */
  async #dropOtherSnapshots(): Promise<Set<string>> {
    const identify = ({ name, operation, sequence, createdAt }: Snapshot) =>
      JSON.stringify([name, operation, sequence, createdAt]);
    const offered = new Set(this.#pass.offer.snapshots.map(identify));
    const present = new Set<string>();
    for (const { rbdName, snapshot } of await this.#pool.snapshots(this.#image)) {
      if (offered.has(identify(snapshot))) present.add(snapshot.name);
      else await this.#pool.snap('rm', this.#image, rbdName);
    }
    return present;
  }

  async #receiveSnapshot(snapshot: Snapshot): Promise<void> {
    const { name, sizeBytes, allocatedBytes } = snapshot;
    await this.#receivePart({ snapshot: name, sizeBytes }, allocatedBytes);
    await failPoint('before description of received snapshot');
    await this.#pool.snap('create', this.#image, formatSnapshotName(snapshot));
  }

  async #receivePart(part: Part, dataBytes: number): Promise<void> {
    const pool = this.#pool;
    const { sizeBytes } = part;
    const progress = (bytes: number) => {
      this.#pass.progress(this.#doneBytes + Math.min(bytes, dataBytes), this.#totalBytes);
    };
    await pool.resize(this.#image, sizeBytes, true);
    const sender = (await this.#pass.connect(pool.ctx, part)).on('error', () => undefined);
    try {
      this.#sentBytes += await this.#exports.receive(pool, this.#image, { sizeBytes, sender, progress });
    } finally {
      sender.destroy();
    }
    progress(dataBytes);
    this.#doneBytes += dataBytes;
  }
}
