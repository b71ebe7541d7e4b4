/**
 * The snapshots of the pools in memory. They pass the same contract as the real ones
 * (contract/snapshots-contract.ts).
 */
import type { FileSystem } from '../../src/config/values.js';
import {
  missingCapture,
  missingSnapshot,
  onlyNamed,
  type Progress,
  type Snapshot,
  type SnapshotCost,
  type SnapshotLabel,
  type Snapshots,
  takenName,
} from '../../src/dataplane/pools/snapshots.js';
import type { PoolKind } from '../../src/dataplane/pools/pools.js';
import { AppError } from '../../src/errors.js';

/** What the snapshots keep, and what they need of the pools. Tests change it to cause faults. */
export interface SnapshotWorld {
  /** volume id -> bytes */
  readonly backing: Map<string, number>;
  /** volume id -> generation, if that is not 1 */
  readonly generations: Map<string, number>;
  /** volume id -> file system on its disk */
  readonly formatted: Map<string, FileSystem>;
  /** volume id -> size of the file system on its disk */
  readonly fileSystemBytes: Map<string, number>;
  /**
   * volume id -> a text that stands for its data. Tests write it; snapshots, rollbacks and clones copy it.
   */
  readonly contents: Map<string, string>;
  /** volume id -> its snapshots, the oldest first */
  readonly snapshots: Map<string, FakeSnapshot[]>;
  /**
   * "VOLUME-ID@NAME" -> a capture; "VOLUME-ID" -> the data of a prepared rollback; a file -> a private copy.
   * A restart clears it.
   */
  readonly captures: Map<string, FakeData>;
  /** False: a snapshot copies the whole size of its volume, at `COPY_BYTES_PER_MS`. */
  sharesBlocks: boolean;
  /** True if a device or a target has the data of this volume open. */
  hasWriter: (volumeId: string) => boolean;
}

/** The data of a replica at one time. */
export interface FakeData {
  readonly sizeBytes: number;
  readonly content: string | undefined;
  readonly fs: FileSystem | undefined;
  readonly fileSystemBytes: number | undefined;
}

export interface FakeSnapshot {
  readonly snapshot: Snapshot;
  readonly data: FakeData;
}

/** Makes a change, unless the test has planned a failure for it. */
export type Effect = (name: string, change: () => void) => Promise<void>;

export const COPY_BYTES_PER_MS = 2 ** 18;

export function costOfSnapshot({ sharesBlocks }: SnapshotWorld, dataBytes: number): SnapshotCost {
  const copyBytes = sharesBlocks ? 0 : dataBytes;
  return { isInstant: sharesBlocks, copyBytes, holdMs: Math.ceil(copyBytes / COPY_BYTES_PER_MS) };
}

export function createFakeSnapshots(world: SnapshotWorld, effect: Effect, pools: PoolKind): Snapshots {
  const all = (volumeId: string) => world.snapshots.get(volumeId) ?? [];
  const find = (volumeId: string, name: string) => all(volumeId).find((one) => one.snapshot.name === name);
  const findOwn = (volumeId: string, { name, operation }: SnapshotLabel) => {
    const found = find(volumeId, name)?.snapshot;
    if (found !== undefined && found.operation !== operation) throw takenName(name);
    return found;
  };
  const add = (volumeId: string, label: SnapshotLabel, data: FakeData) => {
    const { sizeBytes } = data;
    const sequence = (all(volumeId).at(-1)?.snapshot.sequence ?? 0) + 1;
    const isCopy = !world.sharesBlocks;
    const snapshot = { ...label, sequence, sizeBytes, allocatedBytes: sizeBytes, isCopy };
    world.snapshots.set(volumeId, [...all(volumeId), { snapshot, data }]);
  };
  const copy = async (pool: string, { sizeBytes }: FakeData, progress: Progress) => {
    await pools.of(pool).requireSpace();
    progress(sizeBytes, sizeBytes);
  };
  const generationOf = (volumeId: string) => world.generations.get(volumeId) ?? 1;
  return {
    rollsBackInPlace: false,
    async estimate(_ctx, replica) {
      await pools.of(replica.pool).verify(replica);
      return costOfSnapshot(world, readData(world, replica.volumeId).sizeBytes);
    },

    async capture(_ctx, replica, name, progress) {
      const { pool, volumeId } = replica;
      await pools.of(replica.pool).verify(replica);
      const data = readData(world, volumeId);
      await copy(pool, data, progress);
      await effect(`capture ${volumeId}`, () => world.captures.set(`${volumeId}@${name}`, data));
    },
    async commit(_ctx, { volumeId }, label) {
      const key = `${volumeId}@${label.name}`;
      const data = world.captures.get(key);
      if (findOwn(volumeId, label) !== undefined) world.captures.delete(key);
      else if (data === undefined) throw missingCapture(label.name);
      else
        await effect(`commit ${volumeId}`, () => {
          world.captures.delete(key);
          add(volumeId, label, data);
        });
      return find(volumeId, label.name)!.snapshot;
    },
    async keepPrivate(_ctx, { volumeId }, name) {
      const data = world.captures.get(`${volumeId}@${name}`);
      if (data === undefined) throw missingCapture(name);
      const file = `/pool/${volumeId}-${name}/disk.img`;
      await effect(`keepPrivate ${volumeId}`, () => {
        world.captures.delete(`${volumeId}@${name}`);
        world.captures.set(file, data);
      });
      return { file, [Symbol.asyncDispose]: () => Promise.resolve(void world.captures.delete(file)) };
    },
    read(_ctx, { volumeId }, name, use) {
      if (find(volumeId, name) === undefined) return Promise.reject(missingSnapshot(name));
      return use(`/pool/${volumeId}@${name}/disk.img`);
    },
    discard: ({ volumeId }, name) =>
      effect(`discard ${volumeId}`, () => world.captures.delete(`${volumeId}@${name}`)),
    async list({ pool, volumeId }, only) {
      await pools.of(pool).requireDisk();
      const listed = all(volumeId).map(({ snapshot }) => snapshot);
      return onlyNamed(listed, only);
    },
    async delete(_ctx, { pool, volumeId }, name) {
      await pools.of(pool).requireDisk();
      const others = () => all(volumeId).filter(({ snapshot }) => snapshot.name !== name);
      await effect(`deleteSnapshot ${volumeId}`, () => world.snapshots.set(volumeId, others()));
    },
    exchangeClaim(_ctx, { volumeId }, name) {
      return find(volumeId, name) ? Promise.resolve(0) : Promise.reject(missingSnapshot(name));
    },
    async prepareRollBack(_ctx, { pool, volumeId }, name, progress) {
      const wanted = find(volumeId, name)?.data;
      if (wanted === undefined) throw missingSnapshot(name);
      await copy(pool, wanted, progress);
      await effect(`prepareRollBack ${volumeId}`, () => world.captures.set(volumeId, wanted));
    },
    async wipe(_ctx, { volumeId }) {
      if (world.hasWriter(volumeId)) throw new AppError('in_use', "the volume's data is in use");
      await effect(`wipe ${volumeId}`, () => world.contents.delete(volumeId));
    },
    async renewFile(_ctx, { volumeId }, abandonDevice) {
      await abandonDevice();
      await effect(`renewFile ${volumeId}`, () => undefined);
    },
    discardRollBack: ({ volumeId }) =>
      effect(`discardRollBack ${volumeId}`, () => world.captures.delete(volumeId)),
    async rollBack(_ctx, replica, { name, kept, progress }) {
      const { pool, volumeId } = replica;
      await pools.of(replica.pool).verify(replica);
      if (findOwn(volumeId, kept) !== undefined) return generationOf(volumeId);
      const wanted = find(volumeId, name)?.data;
      if (wanted === undefined) throw missingSnapshot(name);
      if (world.hasWriter(volumeId)) throw new AppError('in_use', "the volume's data is in use");
      const isExchange = kept.exchangedWith !== undefined;
      if (!isExchange && world.captures.get(volumeId) !== wanted) await copy(pool, wanted, progress);
      await effect(`rollBack ${volumeId}`, () => {
        world.captures.delete(volumeId);
        const live = readData(world, volumeId);
        add(volumeId, kept, live);
        if (isExchange)
          world.snapshots.set(
            volumeId,
            all(volumeId).filter(({ snapshot }) => snapshot.name !== name),
          );
        writeData(world, volumeId, { ...wanted, sizeBytes: Math.max(live.sizeBytes, wanted.sizeBytes) });
        world.generations.set(volumeId, generationOf(volumeId) + 1);
      });
      return generationOf(volumeId);
    },
    async clone(_ctx, { pool, volumeId, sizeBytes }, { check, name, origin, progress }) {
      if (world.backing.has(volumeId)) return;
      if (origin.pool !== pool) throw new AppError('invalid_argument', 'the origin is in another pool');
      const data = find(origin.volumeId, name)?.data;
      if (data === undefined) throw missingSnapshot(name);
      if (data.sizeBytes > sizeBytes) throw new AppError('invalid_argument', `snapshot ${name} is larger`);
      await copy(pool, data, progress);
      await check?.(await pools.of(pool).readHead(origin));
      await effect(`clone ${volumeId}`, () => {
        writeData(world, volumeId, { ...data, sizeBytes });
      });
    },
  };
}

export function readData(world: SnapshotWorld, volumeId: string): FakeData {
  return {
    sizeBytes: world.backing.get(volumeId) ?? 0,
    content: world.contents.get(volumeId),
    fs: world.formatted.get(volumeId),
    fileSystemBytes: world.fileSystemBytes.get(volumeId),
  };
}

export function writeData(world: SnapshotWorld, volumeId: string, data: FakeData): void {
  const put = <T>(map: Map<string, T>, value: T | undefined) =>
    value === undefined ? map.delete(volumeId) : map.set(volumeId, value);
  put(world.backing, data.sizeBytes);
  put(world.contents, data.content);
  put(world.formatted, data.fs);
  put(world.fileSystemBytes, data.fileSystemBytes);
}
