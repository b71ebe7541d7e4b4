/** Problems that are reported for full volumes, and for volumes whose reads and writes get no answer. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { Measured } from '../../../../src/dataplane/file-systems/balloon.js';
import { ctx } from '../../../fakes/volume-host.js';
import {
  fullReasonOf,
  fullText,
  stalledProblemOf,
  VolumeUse,
} from '../../../../src/volumes/space/volume-use.js';
import { readyVolumeWith } from '../../../fakes/volume.js';
import { stub } from '../../../support/stub.js';

const MIB = 2 ** 20;
let space: Measured;
let activity: { ended: string; waiting: number };
let poolFree: number;
let pending: number;
/** Number of volumes that were measured. */
let measured: number;
let use: VolumeUse;

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['performance'] });
  space = {
    free: 900 * MIB,
    used: 124 * MIB,
    balloon: 0,
    files: { used: 12, free: 65_524 },
    device: '/dev/loop1',
  };
  activity = { ended: '1 1', waiting: 0 };
  poolFree = pending = 0;
  measured = 0;
  const volumes = ['db', 'away'].map((name) => ({
    ...readyVolumeWith({ node: 'here', sizeBytes: 1024 * MIB }),
    id: name,
    name,
  }));
  use = new VolumeUse({
    node: 'here',
    records: stub({ volumes: () => volumes }),
    counts: stub({ total: (id) => (id === 'db' ? 1 : 0) }),
    paths: stub({ mountpoint: (id) => id }),
    fileSystems: stub({
      measure(mounts) {
        measured += mounts.length;
        return Promise.resolve(mounts.map(() => space));
      },
    }),
    balloons: { pendingBytesOn: () => pending },
    readPools: () => Promise.resolve({ default: { sizeBytes: 10 * 1024 * MIB, freeBytes: poolFree } }),
    readActivities: () => Promise.resolve(new Map([['loop1', activity]])),
  });
});

afterEach(() => {
  vi.useRealTimers();
});

async function problem(): Promise<string | null> {
  await use.measure(ctx);
  const found = use.of('db');
  if (!found) throw new Error('it is not measured');
  const full = fullReasonOf(found);
  return stalledProblemOf(found) ?? (full && fullText(full, { ...found, name: 'db' }, found.files.used));
}

it('measures the volumes that are mounted on this host', async () => {
  expect(await problem()).toBeNull();
  expect(use.of('away')).toBeNull();
  expect(use.all()).toMatchObject([{ volume: 'db', used: 124 * MIB, free: 900 * MIB, stalledMs: 0 }]);
});

it('measures a volume again only after reads or writes', async () => {
  await use.measure(ctx);
  space = { ...space, free: MIB };
  await use.measure(ctx);
  expect(measured).toBe(1);
  expect(use.of('db')?.free).toEqual(900 * MIB);
  activity = { ended: '1 2', waiting: 0 };
  await use.measure(ctx);
  expect(measured).toBe(2);
  expect(use.of('db')?.free).toEqual(MIB);
});

it('says that the pool is full only while it is', async () => {
  space = { ...space, free: 0, balloon: 800 * MIB };
  expect(await problem()).toContain('because pool default is full');
  poolFree = 7000 * MIB;
  expect(await problem()).toBeNull();
});

it('says so too if files without blocks have taken its free space', async () => {
  space = { ...space, free: 0, balloon: 800 * MIB };
  [poolFree, pending] = [7000 * MIB, 6500 * MIB];
  expect(await problem()).toContain('because pool default is full');
});

it('knows at the last unmount that a container has filled the pool since the pool was measured', async () => {
  poolFree = 7000 * MIB;
  await use.measure(ctx);
  poolFree = 0;
  space = { ...space, free: 0, balloon: 800 * MIB };
  const last = await use.measureOne(ctx, readyVolumeWith({ node: 'here', sizeBytes: 1024 * MIB }));
  expect(last && fullReasonOf(last)).toBe('pool');
});

it.each([
  [
    { free: MIB },
    'volume db is full (1 GiB): delete files, or make it larger with "docker openebs volume resize db SIZE"',
  ],
  [{ free: 0, balloon: 800 * MIB }, 'volume db is full, because pool default is full: free some space'],
  [{ files: { used: 65_536, free: 0 } }, 'volume db has 65536 files, the maximum of its file system'],
])('reports a full volume: %j', async (now, expected) => {
  space = { ...space, ...now };
  expect(await problem()).toContain(expected);
});

it('measures how long a device has been idle, beginning with the first check', async () => {
  await use.measure(ctx);
  vi.advanceTimersByTime(15_000);
  expect(await use.howLong('idle', '/dev/loop1')).toBe(15_000);
  activity = { ended: '1 2', waiting: 0 };
  expect(await use.howLong('idle', '/dev/loop1')).toBe(0);
  vi.advanceTimersByTime(5000);
  activity = { ended: '1 2', waiting: 1 };
  expect(await use.howLong('idle', '/dev/loop1')).toBe(0);
});

it('reports reads and writes without an answer until one completes', async () => {
  activity = { ended: '1 1', waiting: 3 };
  expect(await problem()).toBeNull();
  vi.advanceTimersByTime(5000);
  expect(await problem()).toBeNull();
  vi.advanceTimersByTime(5000);
  expect(await problem()).toContain(
    'reads and writes of volume db get no answer: check the disk of pool default',
  );
  activity = { ended: '1 2', waiting: 2 };
  expect(await problem()).toBeNull();
});
