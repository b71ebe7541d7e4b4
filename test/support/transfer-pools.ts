/**
 * Real pools between which tests transfer the files of a volume. A test file that imports this has them for
 * all of its tests.
 */
import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs';
import { dirname, join } from 'node:path';
import { Duplex, Transform } from 'node:stream';
import { afterEach, beforeAll, expect, onTestFinished } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { Replica } from '../../src/dataplane/pools/pool.js';
import { hookFailPoints } from '../../src/lib/fail-points.js';
import { pullReplica } from '../../src/volumes/storing/replica-transfers.js';
import { ignore, labelOf } from '../contract/snapshots-contract.js';
import { waitFor } from './exec.js';
import { PoolHost, run } from './real-pools.js';
import { OTHER_HOST, type ReplicaLinks, startReplicaLinks } from './replica-links.js';

/** Units of bytes. */
export const [KIB, MIB] = [2 ** 10, 2 ** 20];
/** The least that travels. */
export const CHUNK = 64 * KIB;
/** Has the pools `old`, `ext4`, `xfs` and `btrfs`. */
export const host = new PoolHost();
/** Ends with the test file. */
export const { ctx } = host;
/** All pools of the host. */
export const pools = host.startPools();
/** Set before the first test. */
export let links: ReplicaLinks;

beforeAll(async () => {
  host.addPool('old', 'xfs');
  for (const type of ['ext4', 'xfs', 'btrfs'] as const) host.addPool(type, type);
  links = await startReplicaLinks(host, pools);
});
afterEach(() => {
  hookFailPoints(null);
});

/** A volume in the pool `old`, and what it will be in another pool. */
export interface Move {
  readonly source: Replica;
  readonly moved: Replica;
}

/** Creates a volume in the pool `old`, until the end of the test. */
export async function prepare(pool: string, more: Partial<Replica> = {}): Promise<Move> {
  const volumeId = 'v111111111';
  const source = { pool: 'old', volumeId, sizeBytes: 16 * MIB, generation: 1, isThick: false, ...more };
  const moved = { ...source, pool, generation: 2 };
  onTestFinished(async () => {
    for (const replica of [source, moved]) await pools.of(replica.pool).delete(replica);
  });
  await pools.of(source.pool).create(ctx, source, () => Promise.resolve(false));
  return { source, moved };
}

/** Writes into a file, without a sync. */
export function writeAt(name: string, data: Buffer, position: number): void {
  const file = fs.openSync(name, 'r+');
  fs.writeSync(file, data, 0, data.length, position);
  fs.closeSync(file);
}

/** Writes random bytes into the source. */
export const write = ({ source }: Move, bytes: number, position = 0) => {
  writeAt(host.fileOf(source), randomBytes(bytes), position);
};

/** Takes a snapshot of the source. */
export async function take({ source }: Move, name: string): Promise<void> {
  await pools.of(source.pool).snapshots.capture(ctx, source, name, ignore);
  await pools.of(source.pool).snapshots.commit(ctx, source, labelOf(name));
}

/** Describes a move for `pullReplica`. */
const transferOf = ({ source, moved }: Move, from = OTHER_HOST) => ({
  volume: 'db',
  from,
  source,
  pool: moved.pool,
});
/** Runs a pass over the link. */
export const pull = (move: Move, isLast: boolean, from?: string) =>
  pullReplica(ctx, links, { ...transferOf(move, from), isLast, progress: ignore });

/**
 * Runs a last pass in which `meddle` gets each piece that the sender sends, with the number of bytes before
 * it.
 */
export async function pullThrough(
  move: Move,
  meddle: (piece: Buffer, before: number) => void,
  caller: Ctx = ctx,
) {
  const { source, moved } = move;
  let bytes = 0;
  return pools.of(moved.pool).transfers.receive(caller, moved, {
    offer: await pools.of(source.pool).transfers.offer(ctx, source),
    isLast: true,
    progress: ignore,
    async connect(_ctx, part) {
      const sender = await pools.of(source.pool).transfers.send(ctx, source, part);
      const readable = new Transform({
        transform(piece: Buffer, _encoding, done) {
          try {
            meddle(piece, bytes);
            bytes += piece.length;
            done(null, piece);
          } catch (reason) {
            done(reason as Error);
          }
        },
      });
      return Duplex.from({ writable: sender, readable: sender.pipe(readable) });
    },
  });
}

const snapshotOf = ({ pool, volumeId }: Replica, name: string) =>
  join(host.directoryOf(pool), `snapshots-${volumeId}`, name, 'disk.img');
const namesIn = (directory: string) => fs.readdirSync(directory).filter((name) => !/^\.|^lost/.test(name));
/** Returns what a backing file occupies. */
export const allocatedBytes = (replica: Replica) => fs.statSync(host.fileOf(replica)).blocks * 512;

/** Adopts the data, and checks each byte of it, and that nothing else remains. */
export async function expectTransferred({ source, moved }: Move, snapshots: string[] = []): Promise<void> {
  await pools.of(moved.pool).transfers.adopt(ctx, moved);
  await pools.of(moved.pool).verify(moved);
  run('cmp', host.fileOf(source), host.fileOf(moved));
  for (const name of snapshots) {
    run('cmp', snapshotOf(source, name), snapshotOf(moved, name));
    expect(namesIn(dirname(snapshotOf(moved, name)))).toEqual(['disk.img', 'snapshot.json']);
  }
  expect(namesIn(dirname(host.fileOf(moved)))).toEqual(['disk.img', 'generation']);
  const wanted = [...(snapshots.length > 0 ? ['snapshots-v111111111'] : []), 'v111111111'];
  await waitFor('the remains are erased', () => {
    expect(namesIn(host.directoryOf(moved.pool))).toEqual(wanted);
    return true;
  });
}

/** Waits until no sender or receiver runs. */
export const expectNoJobs = () =>
  waitFor('the jobs of the keeper end', () => {
    expect(host.hasJob('send')).toBe(false);
    expect(host.hasJob('receive')).toBe(false);
    return true;
  });
