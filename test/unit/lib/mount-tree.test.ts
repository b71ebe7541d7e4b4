import { expect, it } from 'vitest';
import { parseMountInfo, type MountTree, compareTrees, locationsOf } from '../../../src/lib/mount-info.js';

/** Each line: ID, parent, device, root, mountpoint, options. */
const mountsOf = (...lines: string[]) =>
  parseMountInfo(lines.map((line) => `${line} - ext4 disk rw`).join('\n'));

const host = (...lines: string[]): MountTree => ({
  directory: '/state',
  mounts: mountsOf('1 0 8:1 / / rw', ...lines),
});
const plugin = (...lines: string[]): MountTree => ({
  directory: '/host/state',
  mounts: mountsOf('10 9 8:1 /rootfs / rw', '11 10 8:1 /state /host/state rw', ...lines),
});

const onHost = '2 1 8:2 / /state/pools/a rw';
const inPlugin = '12 11 8:2 / /host/state/pools/a rw';
const lacks = (at: string) => ({ at, isSurplus: false });
const surplus = (at: string) => ({ at, isSurplus: true });

it.each([
  ['no mounts', host(), plugin(), []],
  ['the same disk', host(onHost), plugin(inPlugin), []],
  ['a mount elsewhere', host('2 1 8:2 / /state2 rw'), plugin(), []],
  ['a new disk', host(onHost), plugin(), [lacks('pools/a')]],
  ['an unmounted disk', host(), plugin(inPlugin), [surplus('pools/a')]],
  ['an exchanged disk', host('2 1 8:3 / /state/pools/a rw'), plugin(inPlugin), [surplus('pools/a')]],
  ['a disk over another', host(onHost, '3 2 8:3 / /state/pools/a rw'), plugin(inPlugin), [lacks('pools/a')]],
  ['a bind mount of the same disk', host('2 1 8:1 /big /state/pools/a rw'), plugin(), [lacks('pools/a')]],
  ['a remount', host(onHost), plugin('12 11 8:2 / /host/state/pools/a ro'), [surplus('pools/a')]],
  [
    'a disk that hides a pool, and is listed before it',
    host('3 1 8:3 / /state/pools rw', onHost),
    plugin(inPlugin),
    [lacks('pools'), surplus('pools/a')],
  ],
])('compares mounts: %s', (_name, original, copy, differences) => {
  expect(compareTrees(original, copy)).toEqual(differences);
});

it('names the directories that mounts hide, and the visible one last', () => {
  const { mounts } = host('2 1 8:2 / /state rw', '3 2 8:3 /copy /state rw');
  expect(locationsOf(mounts, '/state/etcd')).toEqual(['8:1 /state/etcd', '8:2 /etcd', '8:3 /copy/etcd']);
});
