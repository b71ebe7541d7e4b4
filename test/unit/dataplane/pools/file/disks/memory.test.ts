/** Pools and state directories in memory, on a host whose /proc and /sys are plain files. */
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { createHostPaths, type HostPaths } from '../../../../../../src/dataplane/host-paths.js';
import {
  findMemoryProblems,
  rejectMediumInMemory,
  rejectPoolInMemory,
} from '../../../../../../src/dataplane/pools/file/disks/memory.js';
import {
  createFilePools,
  type FilePoolOptions,
} from '../../../../../../src/dataplane/pools/file/file-pool.js';
import type { Pass } from '../../../../../../src/dataplane/pools/transfers.js';
import { createLog } from '../../../../../../src/log.js';
import { stub } from '../../../../../support/stub.js';

const POOL = '/var/lib/openebs/pools/fast';
const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let paths: HostPaths;

function write(file: string, text = ''): void {
  mkdirSync(dirname(paths.view(file)), { recursive: true });
  writeFileSync(paths.view(file), text);
}

/** Each mount is `MOUNTPOINT TYPE SOURCE [OPTIONS]`, on top of a root on a disk. */
function mount(...mounts: string[]): void {
  const rows = ['/ ext4 /dev/sda1', '/run tmpfs tmpfs', ...mounts].map((one) => one.split(' '));
  const lines = rows.map(([mountpoint = '', type = '', source = '', options = 'rw'], index) => {
    const parent = rows.slice(0, index).findLastIndex(([above = '']) => mountpoint.startsWith(above));
    return `${String(index + 1)} ${String(parent + 1)} 0:${String(index)} / ${mountpoint} rw - ${type} ${source} ${options}\n`;
  });
  write('/proc/1/mountinfo', lines.join(''));
}

beforeEach(() => {
  paths = createHostPaths(mkdtempSync(join(tmpdir(), 'memory-')), '/mnt');
  write('/proc/self/status', 'PPid:\t1\n');
  mount();
  symlinkSync(paths.view('/'), paths.view('/proc/1/root'));
  for (const file of [
    `${POOL}/.keep`,
    '/run/upper/.keep',
    '/srv/upper/.keep',
    '/run/fast.xfs',
    '/srv/fast.xfs',
  ])
    write(file);
  write('/sys/class/block/loop1/loop/backing_file', '/run/fast.xfs\n');
  write('/sys/class/block/loop2/loop/backing_file', '/srv/fast.xfs\n');
  write('/sys/class/block/md0/slaves/ram0');
});

afterEach(() => {
  rmSync(paths.view('/'), { recursive: true });
});

it.each([
  [`${POOL} tmpfs none`, 'tmpfs'],
  [`${POOL} ramfs none`, 'ramfs'],
  ['/var/lib/openebs/pools tmpfs none', 'tmpfs'],
  [`${POOL} ext4 /dev/zram0`, 'zram0'],
  [`${POOL} xfs /dev/md0`, 'ram0'],
  [`${POOL} xfs /dev/loop1`, 'tmpfs'],
  [`${POOL} overlay overlay rw,lowerdir=/srv,upperdir=/run/upper`, 'tmpfs'],
])('finds the pool in memory with the mount %s', async (row, memory) => {
  mount(row);
  expect(await findMemoryProblems(paths, ['fast'])).toEqual([
    expect.stringContaining(`pool fast is in memory (${memory})`),
  ]);
});

it.each([
  [[`${POOL} xfs /dev/sdb`]],
  [[`${POOL} xfs /dev/loop2`]],
  [[`${POOL} zfs tank/ram1`]],
  [[`${POOL} tmpfs openebs-volatile`]],
  [[`${POOL} tmpfs none`, `${POOL} ext4 /dev/sdb`]],
  [['/var/lib tmpfs none', '/var/lib/openebs ext4 /dev/sdb']],
  [[`${POOL} overlay overlay rw,lowerdir=/run/upper,upperdir=/srv/upper`]],
  [[`${POOL} overlay overlay rw,upperdir=/run/of-another-namespace`]],
  [['/ overlay overlay rw,upperdir=/srv/upper']],
])('accepts the mounts %j', async (rows) => {
  mount(...rows);
  expect(await findMemoryProblems(paths, ['fast'])).toEqual([]);
});

it.each(['/ rootfs rootfs', '/var/lib tmpfs none', '/var/lib/openebs/etcd tmpfs none'])(
  'finds the records in memory with the mount %s, and still lets volumes move to a pool on a disk',
  async (row) => {
    mount(row, `${POOL} ext4 /dev/sdb`);
    expect(await findMemoryProblems(paths, ['fast'])).toEqual([
      expect.stringContaining('a reboot deletes the records'),
    ]);
    await rejectPoolInMemory(paths, 'fast');
  },
);

it('refuses a device or a directory in memory for a new pool, also behind a link', async () => {
  symlinkSync('/run/upper', paths.view('/srv/link'));
  for (const medium of [{ device: '/dev/zram0' }, { device: '/dev/loop1' }, { directory: '/srv/link' }])
    await expect(rejectMediumInMemory(paths, 'new', medium)).rejects.toThrow(
      'a reboot would delete pool new',
    );
  for (const medium of [{ device: '/dev/sdb' }, { directory: '/srv' }])
    await rejectMediumInMemory(paths, 'new', medium);
});

it('a pool in memory gets no volume by a create or a move, and keeps those that it has usable', async () => {
  const pools = createFilePools({ paths, mounter: stub<FilePoolOptions['mounter']>({}) });
  const replica = { pool: 'fast', volumeId: 'v111111111', sizeBytes: 2 ** 20, generation: 1, isThick: false };
  const other = { ...replica, volumeId: 'v222222222' };
  const format = () => Promise.resolve(false);
  await pools.of(replica.pool).create(ctx, replica, format);
  mount(`${POOL} tmpfs none`);
  await expect(pools.of(other.pool).create(ctx, other, format)).rejects.toThrow('pool fast is in memory');
  await expect(pools.of(other.pool).transfers.receive(ctx, other, stub<Pass>({}))).rejects.toThrow(
    'pool fast is in memory',
  );
  expect(await pools.of(other.pool).sizeOf(other)).toBeNull();
  await pools.of(replica.pool).verify(replica);
});
