import { afterEach, expect, it, vi } from 'vitest';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import { parseOptions } from '../../../../src/config/volume-options/options.js';
import { UP_TO_DISK } from '../../../../src/lib/size.js';
import { UNKNOWN_BYTES } from '../../../../src/dataplane/pools/pool-space.js';
import { withActiveReplica } from '../../../../src/volumes/records/volume.js';
import { withGrownReplica, withRefusedSize, withWantedSize } from '../../../../src/volumes/records/growth.js';
import { Autogrow, nextSize } from '../../../../src/volumes/space/autogrow.js';
import type { Use } from '../../../../src/volumes/space/volume-use.js';
import { ctx } from '../../../fakes/volume-host.js';
import { defaultOptions, readyVolume } from '../../../fakes/volume.js';
import { stub } from '../../../support/stub.js';

const [MIB, GIB] = [2 ** 20, 2 ** 30];
const volume: VolumeRecord = { ...readyVolume, autogrowBytes: 100 * GIB };
const full: Use = {
  volume: 'db',
  pool: 'default',
  sizeBytes: GIB,
  free: 102 * MIB,
  balloon: 0,
  used: 922 * MIB,
  files: { used: 1, free: 1000 },
  stalledMs: 0,
  isPoolFull: false,
  isStoredHere: false,
  isBusy: false,
};

afterEach(() => vi.useRealTimers());

it.each<[string, VolumeRecord, Partial<Use>, number | null]>([
  ['grows by half when it is 90 % full', volume, {}, 1.5 * GIB],
  ['stays while it has more free space', volume, { free: 103 * MIB }, null],
  ['grows up to its limit', { ...volume, autogrowBytes: 1100 * MIB }, {}, 1100 * MIB],
  ['stays at its limit', { ...volume, autogrowBytes: GIB }, {}, null],
  ['stays without the option', readyVolume, {}, null],
  ['stays if only its pool is full', volume, { free: 0, balloon: 500 * MIB }, null],
  ['waits for its replica', withWantedSize(volume, 1100 * MIB), {}, null],
  ['waits for its file system', withGrownReplica(volume, 1100 * MIB, 2), {}, null],
  ['ignores a measurement from before its last growth', volume, { sizeBytes: GIB / 2 }, null],
])('a volume %s', (_what, record, use, expected) => {
  expect(nextSize(record, { ...full, ...use }, 500 * GIB)).toBe(expected);
});

it('the host that has the volume mounted asks for the size, and after a refusal only once a minute', async () => {
  vi.useFakeTimers({ toFake: ['performance'] });
  let [record, holder] = [volume, 'node-a'];
  const autogrow = new Autogrow({
    node: 'node-b',
    pools: stub({}),
    use: stub({ of: () => full }),
    records: stub({
      volumes: () => [record],
      holder: () => holder,
      change(_ctx, _volume, change) {
        record = change(record);
        return Promise.resolve();
      },
    }),
  });
  const wantedAfterCheck = () => autogrow.check(ctx).then(() => record.wantedBytes / GIB);
  expect(await wantedAfterCheck()).toBe(1);
  holder = 'node-b';
  expect(await wantedAfterCheck()).toBe(1.5);
  record = withRefusedSize(record, 1.5 * GIB, 'the pool is full');
  expect(await wantedAfterCheck()).toBe(1);
  vi.advanceTimersByTime(61_000);
  expect(await wantedAfterCheck()).toBe(1.5);
});

const onDisk: VolumeRecord = withActiveReplica(
  { ...readyVolume, autogrowBytes: UP_TO_DISK, wantedBytes: 100 * GIB },
  { sizeBytes: 100 * GIB },
);
const empty: Use = { ...full, sizeBytes: 100 * GIB, free: 100 * GIB };

it.each<[string, VolumeRecord, Partial<Use>, number, number | null]>([
  ['follows a larger disk while it is empty', onDisk, {}, 499.5 * GIB, 500 * GIB],
  ['follows it also with a balloon', onDisk, { free: 0, balloon: GIB }, 500 * GIB, 500 * GIB],
  ['ignores a small change of the disk', onDisk, {}, 101 * GIB, null],
  ['stays on a smaller disk', onDisk, {}, 20 * GIB, null],
  ['stays while Ceph reports no size', onDisk, {}, UNKNOWN_BYTES, null],
  ['fits into a file of ext4', onDisk, {}, 2 ** 45, 2 ** 44 - 128 * GIB],
  ['grows beyond a disk that compresses', onDisk, { free: GIB }, 100 * GIB, 150 * GIB],
  ['does not take the whole disk if it is thick', { ...onDisk, provision: 'thick' }, {}, 500 * GIB, null],
])('a volume with autogrow=disk %s', (_what, record, use, diskBytes, expected) => {
  expect(nextSize(record, { ...empty, ...use }, diskBytes)).toBe(expected);
});

it('a volume follows a shared pool, which is asked seldom, and not for an idle volume', async () => {
  vi.useFakeTimers({ toFake: ['performance'] });
  let record = withActiveReplica(onDisk, { node: null, controller: 'node-a' });
  let [isBusy, questions] = [false, 0];
  const disk = () => {
    questions += 1;
    return Promise.resolve({ id: 'ceph', sizeBytes: questions * 100 * GIB, freeBytes: 0, rootFreeBytes: 0 });
  };
  const autogrow = new Autogrow({
    node: 'node-a',
    pools: stub({ of: () => stub({ disk }) }),
    use: stub({ of: () => ({ ...empty, isBusy }) }),
    records: stub({
      volumes: () => [record],
      holder: () => 'node-a',
      change(_ctx, _volume, change) {
        record = change(record);
        return Promise.resolve();
      },
    }),
  });
  const afterTwoChecks = async () => {
    await autogrow.check(ctx);
    await autogrow.check(ctx);
    return [questions, record.wantedBytes / GIB];
  };
  expect(await afterTwoChecks()).toEqual([0, 100]);
  isBusy = true;
  expect(await afterTwoChecks()).toEqual([1, 100]);
  vi.advanceTimersByTime(301_000);
  expect(await afterTwoChecks()).toEqual([2, 200]);
});

it('the option takes a size that is at least that of the volume', () => {
  expect(parseOptions({ autogrow: '100G' }, defaultOptions).autogrowBytes).toBe(100 * GIB);
  expect(() => parseOptions({ autogrow: '500M' }, defaultOptions)).toThrow(
    /at least the size of the volume, 1 GiB/,
  );
  expect(() => parseOptions({ autogrow: 'yes' }, defaultOptions)).toThrow(/option autogrow/);
});
