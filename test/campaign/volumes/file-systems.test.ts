import { join } from 'node:path';
import { readFileSync } from 'node:fs';
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { LONG_WAIT_MS, execOk, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  allocatedBytes,
  createVolume,
  inside,
  NO_TRASH,
  poolFile,
  runOn,
  startIdle,
  startProductHost,
  startWriter,
  statusOf,
  verifyWritten,
  cleanUp,
} from '../../support/product.js';

const MiB = 1024 ** 2;
const GiB = 1024 ** 3;
let host: LabHost;

beforeAll(async () => {
  const pool = '/var/lib/openebs/pools/cow';
  host = await startProductHost(
    {
      name: 'fs',
      bootScript: `truncate -s 1G /var/lib/cow; blkid /var/lib/cow || mkfs.btrfs -q /var/lib/cow
      mkdir -p ${pool}; mount -o loop /var/lib/cow ${pool}`,
    },
    NO_TRASH,
  );
});

afterEach(async () => {
  await cleanUp(host);
});

afterAll(async () => {
  await host.close();
});

test.each(['ext4', 'xfs'])(
  'a new volume with %s is empty, and keeps the data that containers write to it',
  async (fs) => {
    await createVolume(host, `on-${fs}`, { fs });
    const facts = 'ls -A /data; grep " /data " /proc/mounts | cut -d" " -f3';
    expect(await runOn(host, `on-${fs}`, facts)).toBe(fs);
    const writer = await startWriter(host, `writes-${fs}`, `on-${fs}`);
    await writer.waitForPasses(2);
    await writer.finish();
    await host.ok('rm', `writes-${fs}`);
    await verifyWritten(host, `on-${fs}`);
    expect(await statusOf(host, `on-${fs}`)).toMatchObject({ fs });
    await host.ok('volume', 'rm', `on-${fs}`);
  },
);

test('volumes with each file system can be created and used while others are mounted', async () => {
  const systems = ['ext4', 'xfs', 'xfs', 'ext4'];
  for (const [index, fs] of systems.entries()) {
    await createVolume(host, `beside-${String(index)}`, { fs });
    await startIdle(host, `user-${String(index)}`, `beside-${String(index)}`);
    await inside(host, `user-${String(index)}`, `echo ${fs} >/data/mine`);
  }
  for (const [index, fs] of systems.entries()) {
    expect(await inside(host, `user-${String(index)}`, 'cat /data/mine')).toBe(fs);
  }
});

test("uid, gid and mode set the owner and permissions of a new volume's root, and containers can change them", async () => {
  await createVolume(host, 'owned', { uid: '1234', gid: '100', mode: '0710' });
  const facts = 'stat -c "%u:%g %a" /data';
  expect(await runOn(host, 'owned', facts)).toBe('1234:100 710');
  await runOn(host, 'owned', 'chmod 700 /data');
  expect(await runOn(host, 'owned', facts)).toBe('1234:100 700');
  const asUser = ['run', '--rm', '--network', 'none', '--user', '1234', '-v', 'owned:/data', 'lab'];
  await host.ok(...asUser, 'touch', '/data/mine');
  await host.ok('volume', 'rm', 'owned');
});

test('mkfs and mount options are applied to the file system', async () => {
  const options = 'sync,dirsync,lazytime,nosuid,nodev,noexec,noatime,nodiratime,commit=30,data=writeback';
  await createVolume(host, 'tuned', { mkfs: '-N 4096', mount: options });
  const facts =
    'df -i /data | tail -1 | tr -s " " | cut -d" " -f2; grep " /data " /proc/mounts | cut -d" " -f4';
  const [inodes, mounted = ''] = (await runOn(host, 'tuned', facts)).split('\n');
  expect(inodes).toBe('4096');
  expect(mounted.split(',')).toEqual(expect.arrayContaining(options.split(',')));
  await host.ok('volume', 'rm', 'tuned');
});

test('an ext4 file system with recorded errors is checked before its next mount', async () => {
  await createVolume(host, 'noted');
  await runOn(host, 'noted', 'echo kept > /data/kept');
  const waitUntilDetached = () =>
    waitFor('the volume is detached', async () => (await statusOf(host, 'noted')).attachedTo === '');
  const file = poolFile(host, await statusOf(host, 'noted'));
  const state = async () =>
    /^Filesystem state: +(.*)$/m.exec(await execOk('dumpe2fs', ['-h', file]))?.[1] ?? '';
  await waitUntilDetached();
  // s_state 2 means that the kernel has found errors. The kernel would still mount such a file system, and
  // would not reset the state.
  await execOk('debugfs', ['-w', '-R', 'ssv state 2', file]);
  expect(await state()).toBe('not clean with errors');
  expect(await runOn(host, 'noted', 'cat /data/kept')).toBe('kept');
  await waitUntilDetached();
  expect(await state()).toBe('clean');
  await host.ok('volume', 'rm', 'noted');
});

test('a volume of 2 TiB fits on a small disk, because blocks are allocated only when they are written', async () => {
  await createVolume(host, 'huge', { size: '2Ti' });
  const size = Number(await runOn(host, 'huge', 'df -B1 /data | tail -1 | tr -s " " | cut -d" " -f2'));
  expect(size).toBeGreaterThan(1.9 * 1024 * GiB);
  expect(await allocatedBytes(poolFile(host, await statusOf(host, 'huge')))).toBeLessThan(GiB);
  await host.ok('volume', 'rm', 'huge');
});

test('fstrim returns the blocks of a deleted file of 500 MB to the host', async () => {
  await createVolume(host, 'trimmed', { size: '2G' });
  const file = poolFile(host, await statusOf(host, 'trimmed'));
  await startIdle(host, 'trimmer', 'trimmed', '--cap-add', 'SYS_ADMIN');
  const empty = await allocatedBytes(file);
  await inside(host, 'trimmer', 'dd if=/dev/urandom of=/data/big bs=1M count=500 conv=fsync 2>/dev/null');
  expect(await allocatedBytes(file)).toBeGreaterThan(empty + 490 * MiB);
  await inside(host, 'trimmer', 'rm /data/big; sync -f /data; fstrim /data');
  await waitFor('the blocks are free', async () => (await allocatedBytes(file)) < empty + 50 * MiB);
  await host.ok('rm', '-f', 'trimmer');
  await host.ok('volume', 'rm', 'trimmed');
});

test('a thick volume has all of its disk space from the start, and keeps it', async () => {
  const size = 600 * MiB;
  await createVolume(host, 'thick', { size: String(size), provision: 'thick' });
  const status = await statusOf(host, 'thick');
  expect(status).toMatchObject({ provision: 'thick' });
  const file = poolFile(host, status);
  expect(await allocatedBytes(file)).toBeGreaterThanOrEqual(size);
  await startIdle(host, 'user', 'thick', '--cap-add', 'SYS_ADMIN');
  await inside(host, 'user', 'dd if=/dev/urandom of=/data/big bs=1M count=300 conv=fsync 2>/dev/null');
  await inside(host, 'user', 'rm /data/big; sync -f /data; sleep 6');
  expect(await allocatedBytes(file)).toBeGreaterThanOrEqual(size);
  await inside(host, 'user', 'echo kept >/data/kept; sync -f /data; fstrim /data');
  expect(await allocatedBytes(file)).toBeLessThan(size);
  const isBack = async () => (await allocatedBytes(file)) >= size;
  await waitFor('the plugin has allocated the blocks again', isBack, { timeoutMs: LONG_WAIT_MS });
  expect(await inside(host, 'user', 'cat /data/kept')).toBe('kept');
  await host.ok('rm', '-f', 'user');
  await host.ok('volume', 'rm', 'thick');
});

test('a thick volume that does not fit is rejected, and leaves nothing', async () => {
  const options = ['-d', 'openebs', '-o', 'pool=cow', '-o', 'size=2G', '-o', 'provision=thick'];
  const { code, stderr } = await host.docker('volume', 'create', ...options, 'large');
  expect(code).not.toBe(0);
  expect(stderr).toMatch(/pool cow has about \d+.* MiB available, but .*provision=thick needs .* GiB/);
  expect(await host.shellOk('ls /var/lib/openebs/pools/cow')).toBe('');
});

test('files can be overwritten for ever in a full pool on btrfs', async () => {
  await createVolume(host, 'cow', { pool: 'cow', size: '300M' });
  await startIdle(host, 'writer', 'cow');
  const write = 'dd if=/dev/urandom of=/data/f bs=1M count=100 conv=notrunc,fsync 2>/dev/null';
  // The new file's metadata first goes to the journal, and needs a new block for its own place.
  await inside(host, 'writer', `${write}; sync -f /data`);
  await host.shell(
    'dd if=/dev/zero of=/var/lib/openebs/pools/cow/filler bs=1M; sync -f /var/lib/openebs/pools/cow',
  );
  await inside(
    host,
    'writer',
    `for i in 1 2 3 4 5; do ${write} || exit 1; done; touch /data/f; sync -f /data`,
  );
  await host.shellOk('rm /var/lib/openebs/pools/cow/filler');
  await host.ok('rm', '-f', 'writer');
  await host.ok('volume', 'rm', 'cow');
});

test('each fsync in a container makes the target flush the backing file', async () => {
  await createVolume(host, 'flushed', { access: 'iscsi' });
  const { id } = await statusOf(host, 'flushed');
  await startIdle(host, 'flusher', 'flushed');
  await inside(host, 'flusher', 'dd if=/dev/zero of=/data/f bs=4k count=1 conv=fsync 2>/dev/null');
  const processes = (await host.ok('top', `openebs-target-${id}`, '-eo', 'pid')).split('\n').slice(1);
  const attach = processes.flatMap((pid) => ['-p', pid.trim()]);
  const trace = join(host.run, 'trace');
  const calls = 'trace=fdatasync,fsync,sync_file_range,syncfs';
  const strace = host.spawn('strace', ['-f', '-y', '-e', calls, '-o', '/run/trace', ...attach]);
  await waitFor('strace is attached', () => {
    if (strace.output().includes('attached')) return true;
    return expect.fail(strace.output());
  });
  const flushes = (): number =>
    readFileSync(trace, 'utf8').match(/(?:fdatasync|fsync)\(\d+<[^>]*used-\d+\.img>/g)?.length ?? 0;
  for (let round = 1; round <= 5; round += 1) {
    const seen = flushes();
    await inside(
      host,
      'flusher',
      `dd if=/dev/zero of=/data/f bs=4k count=${String(round)} conv=fsync 2>/dev/null`,
    );
    // strace writes the trace a moment after the call.
    await waitFor('the flush is traced', () => flushes() > seen, { everyMs: 50 });
  }
  await strace.stop();
  await host.ok('rm', '-f', 'flusher');
  await host.ok('volume', 'rm', 'flushed');
});
