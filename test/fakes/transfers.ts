/**
 * The transfers of the pools in memory. They pass the same contract as the real ones
 * (contract/transfers-contract.ts).
 */
import { Duplex, PassThrough, Readable } from 'node:stream';
import { json } from 'node:stream/consumers';
import type { Ctx } from '../../src/context.js';
import { missingSnapshot } from '../../src/dataplane/pools/snapshots.js';
import type { PoolKind } from '../../src/dataplane/pools/pools.js';
import {
  incompleteTransfer,
  occupiedPool,
  outdatedOffer,
  type Part,
  type Pass,
  type Transfers,
} from '../../src/dataplane/pools/transfers.js';
import { AppError } from '../../src/errors.js';
import {
  type Effect,
  type FakeData,
  type FakeSnapshot,
  readData,
  type SnapshotWorld,
  writeData,
} from './snapshots.js';

/** What the transfers keep, and what they need of the pools. */
export interface TransferWorld extends SnapshotWorld {
  /** By volume ID. */
  readonly incoming: Map<string, FakeIncoming>;
  /** Volume ID -> the pool that has adopted it. All other data is in the home pool. */
  readonly adoptedInto: Map<string, string>;
  readonly trash: ReadonlyMap<string, unknown>;
}

/** What a pool has received. */
export interface FakeIncoming {
  readonly pool: string;
  readonly data: FakeData;
  readonly snapshots: FakeSnapshot[];
  /** Null unless the latest pass was a complete last pass. */
  readonly generation: number | null;
}

/**
 * Its effects are `send`, `receive`, `receiveLast`, `adopt` and `discardIncoming`, each with the ID of the
 * volume.
 */
export function createFakeTransfers(world: TransferWorld, effect: Effect, pools: PoolKind): Transfers {
  const snapshotsOf = (volumeId: string) => world.snapshots.get(volumeId) ?? [];
  const generationOf = (volumeId: string) => world.generations.get(volumeId) ?? 1;
  const has = async (pool: string, volumeId: string) =>
    (await pools.of(pool).list()).some((one) => one.volumeId === volumeId);
  function find(volumeId: string, { snapshot, sizeBytes, finalGeneration }: Part): FakeData {
    if (snapshot !== undefined) {
      const found = snapshotsOf(volumeId).find((one) => one.snapshot.name === snapshot);
      if (found === undefined) throw missingSnapshot(snapshot);
      return found.data;
    }
    const live = readData(world, volumeId);
    if (finalGeneration === undefined) return live;
    if (world.hasWriter(volumeId)) throw new AppError('in_use', "the volume's data is in use");
    if (finalGeneration !== generationOf(volumeId) || sizeBytes !== live.sizeBytes) throw outdatedOffer();
    return live;
  }
  return {
    async offer(_ctx, replica) {
      await pools.of(replica.pool).verify(replica);
      const { volumeId } = replica;
      const { sizeBytes } = readData(world, volumeId);
      const snapshots = snapshotsOf(volumeId).map(({ snapshot }) => snapshot);
      return { sizeBytes, generation: generationOf(volumeId), dataBytes: sizeBytes, snapshots };
    },
    async send(_ctx, replica, part) {
      await pools.of(replica.pool).verify(replica);
      const text = JSON.stringify(find(replica.volumeId, part));
      await effect(`send ${replica.volumeId}`, () => undefined);
      return Duplex.from({ readable: Readable.from([text]), writable: new PassThrough().resume() });
    },
    spaceFor: ({ volumeId }, { dataBytes }) =>
      Promise.resolve({ sharedBytes: 0, copyBytes: world.incoming.has(volumeId) ? 0 : dataBytes }),
    async receive(ctx, { pool, volumeId }, pass) {
      const { offer, isLast, progress } = pass;
      const { sizeBytes, dataBytes } = offer;
      if ((await has(pool, volumeId)) || world.trash.has(volumeId)) throw occupiedPool(pool);
      const before = world.incoming.get(volumeId);
      if (before !== undefined) world.incoming.set(volumeId, { ...before, generation: null });
      await pools.of(pool).requireSpace();
      const snapshots: FakeSnapshot[] = [];
      for (const snapshot of offer.snapshots) {
        const data = await fetch(ctx, pass, { snapshot: snapshot.name, sizeBytes: snapshot.sizeBytes });
        snapshots.push({ snapshot: { ...snapshot, isCopy: !world.sharesBlocks }, data });
      }
      const finalGeneration = isLast ? offer.generation : undefined;
      const data = await fetch(ctx, pass, { sizeBytes, finalGeneration });
      const generation = offer.generation + 1;
      await effect(`${isLast ? 'receiveLast' : 'receive'} ${volumeId}`, () =>
        world.incoming.set(volumeId, { pool, data, snapshots, generation: isLast ? generation : null }),
      );
      progress(dataBytes, dataBytes);
      const isSame = before !== undefined && before.data.content === data.content;
      return { sizeBytes, generation, sentBytes: isSame ? 0 : dataBytes };
    },
    async adopt(_ctx, { pool, volumeId }) {
      const incoming = world.incoming.get(volumeId);
      const hasReplica = await has(pool, volumeId);
      if (hasReplica && incoming === undefined) return;
      const generation = incoming?.generation ?? null;
      if (incoming === undefined || generation === null) throw incompleteTransfer(pool);
      if (hasReplica) throw occupiedPool(pool);
      await effect(`adopt ${volumeId}`, () => {
        writeData(world, volumeId, incoming.data);
        world.snapshots.set(volumeId, incoming.snapshots);
        world.generations.set(volumeId, generation);
        world.adoptedInto.set(volumeId, pool);
        world.incoming.delete(volumeId);
      });
    },
    discard: ({ volumeId }) => effect(`discardIncoming ${volumeId}`, () => world.incoming.delete(volumeId)),
  };
}

async function fetch(ctx: Ctx, { connect }: Pass, part: Part): Promise<FakeData> {
  if (ctx.signal.aborted) throw new AppError('canceled', 'the transfer was canceled');
  const connection = await connect(ctx, part);
  try {
    return (await json(connection.end())) as FakeData;
  } catch (reason) {
    throw AppError.from(reason, 'unavailable', 'the transfer was interrupted');
  } finally {
    connection.destroy();
  }
}
