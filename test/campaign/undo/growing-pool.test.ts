/** A pool whose image grows and shrinks by itself. */
import { expect, onTestFinished, test } from 'vitest';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { killAt, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import { countFlushes, mountModelDisk } from '../../support/flushes.js';
import { fillDisk, GIB, measureImage, STATE } from '../../support/instant-pool.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, inside, startIdle, untilUsable } from '../../support/product.js';

async function startHost(name: string): Promise<LabHost> {
  const host = await startCrashHost({ name, bootScript: withCli() });
  onTestFinished(() => host.close());
  return host;
}

test('the image keeps ahead of a writer, a snapshot, a clone and a thick volume', async () => {
  const host = await startHost('ahead');
  await openebsOk(host, 'pool create instant');
  await openebsOk(host, 'pool create instant');
  await createVolume(host, 'db', { pool: 'instant', size: '100G', fs: 'xfs' });
  await startIdle(host, 'app', 'db');
  expect((await measureImage(host)).sizeBytes).toBeLessThan(5 * GIB);
  await inside(host, 'app', 'dd if=/dev/zero of=/data/rows bs=1M count=5120 conv=fsync');
  await openebsOk(host, 'snapshot create db first');
  expect((await measureImage(host)).fileSystemBytes).toBeGreaterThan(10 * GIB);
  await createVolume(host, 'copy', { from: 'db@first', size: '100G' });
  expect((await measureImage(host)).fileSystemBytes).toBeGreaterThan(15 * GIB);
  await createVolume(host, 'thick', { pool: 'instant', size: '20G', provision: 'thick' });
  const { allocatedBytes, sizeBytes } = await measureImage(host);
  expect(sizeBytes).toBeGreaterThan(35 * GIB);
  expect(sizeBytes).toBeLessThan(48 * GIB);
  expect(allocatedBytes).toBeGreaterThanOrEqual(sizeBytes);
  const tooLarge = { pool: 'instant', size: '30G', provision: 'thick' };
  await expect(createVolume(host, 'large', tooLarge)).rejects.toThrow('available');
});

test('a peak goes back to the disk: within minutes, and at once when the disk runs low', async () => {
  const host = await startHost('peak');
  await openebsOk(host, 'pool create instant');
  await createVolume(host, 'db', { pool: 'instant', size: '100G', fs: 'xfs' });
  await startIdle(host, 'app', 'db');
  await inside(host, 'app', 'cd /data; head -c 100M /dev/urandom >kept; sha256sum kept >sum');
  const before = (await measureImage(host)).allocatedBytes;
  const untilTaken = (what: string, check: (bytes: number) => boolean) =>
    waitFor(what, async () => check((await measureImage(host)).allocatedBytes), { everyMs: 1000 });

  await inside(host, 'app', 'dd if=/dev/zero of=/data/peak bs=1M count=2048 conv=fsync');
  await openebsOk(host, 'snapshot create db peak');
  await untilTaken('the image has the peak and its claim', (bytes) => bytes > before + 3 * GIB);
  await inside(host, 'app', 'rm /data/peak; sync /data');
  await openebsOk(host, 'snapshot rm db@peak');
  await untilTaken('the disk has its space back', (bytes) => bytes < before + GIB);

  const { sizeBytes } = await measureImage(host);
  await host.shellOk(`fallocate -l 2G ${STATE}/pools/instant/second`);
  await untilTaken('the image has filled its holes', (bytes) => bytes > before + 1.5 * GIB);
  expect((await measureImage(host)).sizeBytes).toBe(sizeBytes);
  await fillDisk(host, 0.25);
  await host.shellOk(`rm ${STATE}/pools/instant/second`);
  await untilTaken('the full disk has the space', (bytes) => bytes < before);

  await host.ok('rm', '--force', 'app');
  await host.reboot();
  await untilUsable(host);
  await startIdle(host, 'app', 'db');
  await inside(host, 'app', 'cd /data; sha256sum -c sum');
  expect((await measureImage(host)).allocatedBytes).toBeLessThan(before);
});

test('when the disk below fills, writes fail with "no space" in the containers, and nothing is damaged', async () => {
  const host = await startHost('full');
  await fillDisk(host, 4.5);
  await openebsOk(host, 'pool create instant');
  const volumes = ['ext4', 'xfs'];
  for (const fs of volumes) {
    await createVolume(host, fs, { pool: 'instant', size: '64G', fs });
    await startIdle(host, `on-${fs}`, fs);
    await inside(
      host,
      `on-${fs}`,
      'cd /data; head -c 100M /dev/urandom >kept; sha256sum <kept >sum; head -c 100M /dev/zero >rows',
    );
    await openebsOk(host, `snapshot create ${fs} first`);
  }
  const first = await measureImage(host);
  const fill = (fs: string) =>
    inside(host, `on-${fs}`, 'cat /dev/zero 2>&1 >>/data/filler || true; sync /data/filler');
  await waitFor('the pool has all that its disk can give', async () => {
    for (const printed of await Promise.all(volumes.map(fill))) expect(printed).toContain('No space left');
    return (await openebs(host, 'status')).stdout.includes('pool instant is full');
  });
  expect((await measureImage(host)).sizeBytes).toBeGreaterThan(first.sizeBytes);
  const leftBytes = Number(await host.shellOk('df --output=avail -B1 /var/lib | tail -1'));
  expect(leftBytes, 'the default pool keeps its reserve').toBeGreaterThan(GIB);

  // Even on a disk without any space, the volumes can overwrite what they share with their snapshots.
  await host.shell('fallocate -l 10G /var/lib/rest; cat /dev/zero >>/var/lib/rest');
  for (const fs of volumes)
    await inside(host, `on-${fs}`, 'dd if=/data/kept of=/data/rows bs=1M conv=notrunc,fsync');
  await host.shellOk('rm /var/lib/filler /var/lib/rest');
  for (const fs of volumes) {
    const write = () =>
      inside(host, `on-${fs}`, 'dd if=/dev/zero of=/data/more bs=1M count=200 conv=fsync; echo done');
    await waitFor('the volume has space again', write, { ignoreErrors: true, everyMs: 1000 });
  }

  await host.ok('rm', '--force', ...volumes.map((fs) => `on-${fs}`));
  await host.reboot();
  await untilUsable(host);
  for (const [fs, check] of Object.entries({ ext4: 'e2fsck -fn', xfs: 'xfs_repair -nf' })) {
    const id = await host.ok('volume', 'inspect', '--format', '{{.Status.id}}', fs);
    await host.shellOk(`${check} ${STATE}/pools/instant/${id}/disk.img`);
    await startIdle(host, `on-${fs}`, fs);
    await inside(host, `on-${fs}`, 'cd /data; sha256sum -c sum <kept; sha256sum -c sum <rows');
  }
});

test('on a small disk, df shows each volume without a limit the space that it can get', async () => {
  const host = await startCrashHost({ name: 'small', bootScript: withCli() });
  onTestFinished(() => host.close());
  await host.shellOk(`cd /var/lib; truncate -s 12G small.img; mkfs.ext4 -q small.img; mkdir small
    mount -o loop small.img small; fallocate -l 3G small/images; install -d -m 700 small/pool`);
  await openebsOk(host, 'pool create instant --directory /var/lib/small/pool');
  const names = ['one', 'two', 'three'];
  for (const name of names) {
    await createVolume(host, name, { pool: 'instant', autogrow: 'disk', fs: 'xfs' });
    await startIdle(host, name, name);
    await inside(host, name, 'dd if=/dev/zero of=/data/rows bs=1M count=300 conv=fsync');
  }
  const dfOf = async (name: string) => {
    const [, , , kib = '', percent = ''] = (await inside(host, name, 'df -k /data | tail -1')).split(/ +/);
    return { mib: Math.floor(Number(kib) / 1024), percent: Number.parseInt(percent) };
  };
  for (const name of names) expect((await dfOf(name)).percent, name).toBeLessThan(80);
  const { mib } = await dfOf('one');
  await inside(host, 'one', `dd if=/dev/zero of=/data/peak bs=1M count=${String(mib - 1024)} conv=fsync`);
  await waitFor('the others show less', async () => (await dfOf('two')).mib < 2048);
  await inside(host, 'one', 'rm /data/peak; sync /data');
  await waitFor('they show the space again', async () => (await dfOf('two')).percent < 80);
});

test('killed in each step of a growth, the pool has one size again, and grows on', async () => {
  const host = await startHost('killed');
  await openebsOk(host, 'pool create instant');
  const points: FailPoint[] = ['after pool allocation', 'after pool extension', 'before pool growth'];
  for (const [index, point] of points.entries()) {
    const before = await measureImage(host);
    await killAt(host, point, () => host.shell(`fallocate -l 2G ${STATE}/pools/instant/${String(index)}`));
    await untilUsable(host);
    await waitFor(`the pool has grown, after a kill ${point}`, async () => {
      const { allocatedBytes, fileSystemBytes, sizeBytes } = await measureImage(host);
      expect(sizeBytes).toBeGreaterThan(before.sizeBytes + GIB);
      for (const bytes of [allocatedBytes, fileSystemBytes])
        expect(Math.abs(sizeBytes - bytes)).toBeLessThan(GIB / 8);
      return true;
    });
  }
});

test('a commit that overwrites needs no more flushes than in a pool on ext4, and the backing file shows its time', async () => {
  const host = await startHost('flushes');
  const disk = `${STATE}/pools/plain`;
  const model = await mountModelDisk(host, 'ext4');
  await host.shellOk(`mkdir -p ${disk}; mount --bind ${model.directory}/pool ${disk}`);
  await openebsOk(host, `pool create instant --directory ${model.directory}/image`);
  const flushesIn = (directory: string) => countFlushes(host, model, directory, 'overwrites');
  const flushes = [await flushesIn(`${model.directory}/directory`)];
  for (const pool of ['plain', 'instant']) {
    await createVolume(host, pool, { pool, size: '1G', fs: 'xfs' });
    await startIdle(host, `on-${pool}`, pool);
    const pid = await host.ok('inspect', '--format', '{{.State.Pid}}', `on-${pool}`);
    flushes.push(await flushesIn(`/proc/${pid}/root/data`));
  }
  expect(flushes.map(Math.round), flushes.join()).toEqual([1, 2, 2]);

  const changedAt = async () => Number(await host.shellOk(`stat -c %.3Y ${STATE}/pools/instant/v*/disk.img`));
  const write = async () => {
    await inside(host, 'on-instant', 'date >/data/log; sync /data/log');
    return Date.now() / 1000;
  };
  const whileUsed = await write();
  await waitFor(
    'the file has the time of a write',
    async () => (await write()) > 0 && (await changedAt()) > whileUsed,
  );
  const last = await write();
  await host.ok('rm', '--force', 'on-instant');
  await waitFor('the file has the time of its release', async () => (await changedAt()) > last);
  // The plugin has not taken its own change for that of another program.
  await startIdle(host, 'on-instant', 'instant');
});
