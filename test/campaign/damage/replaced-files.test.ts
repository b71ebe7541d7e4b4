/**
 * Somebody replaces, moves or deletes the backing file of a volume while containers use it, or restores an
 * earlier state of the host that stores it. No written data may be lost without an error, and the command in
 * the error must work.
 */
import { renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  cleanUp,
  createVolume,
  disablePlugin,
  inside,
  NO_TRASH,
  recordsOf,
  runOn,
  startIdle,
  startWriter,
  statusOf,
  tryOn,
  verifyWritten,
} from '../../support/product.js';

let cluster: Cluster;
/** `stores` has the data of all volumes. */
let stores: LabHost;
let uses: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['stores', 'uses'], () => NO_TRASH);
  [stores, uses] = cluster.hosts as [LabHost, LabHost];
});

afterEach(async () => {
  await uses.docker('rm', '-f', 'user');
  for (const host of cluster.hosts) await cleanUp(host);
});

afterAll(async () => {
  await cluster.close();
});

const directoryOf = async (volume: string) =>
  `/var/lib/openebs/pools/default/${(await statusOf(stores, volume)).id}`;
const replace = 'cp -a disk.img new && mv new disk.img';

/** Waits for the error, and returns the command in it that brings the data back. */
async function remedyFor(volume: string): Promise<string> {
  return waitFor(
    'the status reports the changed backing file',
    async () => /run "(ln -f [^"]+)"/.exec((await statusOf(stores, volume)).error)?.[1],
    { ignoreErrors: true },
  );
}

const REMEDY = /somebody has mounted .* run "(umount [^"]+)"/;

const isWell = (volume: string) =>
  waitFor('the status reports no error', async () => (await statusOf(stores, volume)).error === '');

test('containers on the host with the data keep their files if disk.img is replaced, moved or deleted', async () => {
  await createVolume(stores, 'db', { size: '100M' });
  await startIdle(stores, 'user', 'db');
  const directory = await directoryOf('db');
  for (const [index, change] of [replace, 'mv disk.img ../away', 'rm disk.img'].entries()) {
    await stores.shellOk(`cd ${directory} && ${change}`);
    const remedy = await remedyFor('db');
    await inside(stores, 'user', `echo kept > /data/file${String(index)}; sync /data/file${String(index)}`);
    const refused = await tryOn(stores, 'db', 'true');
    expect(refused.code === 0).toBe(false);
    expect(refused.stderr).toEqual(expect.stringContaining(remedy));
    // The next plugin process must recognize the device, and a new container must not get the other file.
    if (index === 0) {
      await disablePlugin(stores);
      await stores.ok('plugin', 'enable', 'openebs');
      expect(await remedyFor('db')).toBe(remedy);
    }
    const restarted = await stores.docker('restart', '-t', '0', 'user');
    expect(restarted.code === 0).toBe(false);
    expect(restarted.stderr).toEqual(expect.stringContaining(remedy));
    await stores.shellOk(remedy);
    await isWell('db');
    await stores.docker('start', 'user');
    expect(await inside(stores, 'user', `cat /data/file${String(index)}`)).toBe('kept');
  }
  await stores.shellOk(`cd ${directory} && mv disk.img away`);
  await remedyFor('db');
  await stores.shellOk(`cd ${directory} && mv away disk.img`);
  await stores.ok('restart', '-t', '0', 'user');
  await isWell('db');
  // Without its backing file, the volume can still be removed, and the disk gets its space back.
  await stores.shellOk(`rm ${directory}/disk.img ${directory}/../away`);
  await stores.ok('rm', '-f', 'user');
  await stores.ok('volume', 'rm', 'db');
  expect((await stores.loops()).filter(({ file }) => file.includes(directory))).toEqual([]);
});

test('no container starts while somebody has mounted the backing file, except read-only', async () => {
  await createVolume(stores, 'db', { size: '100M' });
  await runOn(stores, 'db', 'echo kept > /data/file');
  const file = `${await directoryOf('db')}/disk.img`;
  await stores.shellOk(`mount -o loop ${file} /mnt && echo more > /mnt/data/more`);
  for (const host of cluster.hosts) {
    expect((await tryOn(host, 'db', 'true')).code).not.toBe(0);
    expect((await statusOf(stores, 'db')).error).toMatch(REMEDY);
  }
  const [, remedy = ''] = REMEDY.exec((await statusOf(stores, 'db')).error) ?? [];
  await stores.shellOk(remedy);
  for (const host of cluster.hosts) expect(await runOn(host, 'db', 'cat /data/*')).toBe('kept\nmore');
  await isWell('db');
  await stores.shellOk(`mount -o loop,ro ${file} /mnt`);
  expect(await runOn(stores, 'db', 'cat /data/file')).toBe('kept');
  await stores.shellOk('umount /mnt');
});

test('a backing file that is mounted under another path is noticed too', async () => {
  await createVolume(stores, 'db', { size: '100M' });
  const directory = await directoryOf('db');
  for (const link of [
    `mount --bind ${directory} /var/lib/other`,
    `ln ${directory}/disk.img /var/lib/other`,
  ]) {
    await stores.shellOk(`mkdir -p /var/lib/other && ${link} && mount -o loop /var/lib/other/disk.img /mnt`);
    expect((await tryOn(uses, 'db', 'true')).code).not.toBe(0);
    expect((await statusOf(stores, 'db')).error).toMatch(REMEDY);
    await stores.shellOk('umount /mnt; umount /var/lib/other || rm /var/lib/other/disk.img');
    await isWell('db');
  }
  await runOn(uses, 'db', 'true');
});

test('while another host uses a volume, mount refuses its backing file. If somebody gets round that, that host gets I/O errors instead of losing synced writes', async () => {
  await createVolume(stores, 'db', { size: '100M' });
  await startIdle(uses, 'user', 'db');
  await inside(uses, 'user', 'echo kept > /data/file; sync /data/file /data');
  const file = `${await directoryOf('db')}/disk.img`;
  for (const options of ['', '-o loop', '-o loop,rw,noatime'])
    expect((await stores.shell(`mount ${options} ${file} /mnt`)).stderr).toContain('overlapping loop device');
  await inside(uses, 'user', 'sync /data/file');
  await stores.shellOk(`device=$(losetup --find --show ${file}) && mount $device /mnt && losetup -d $device`);
  await waitFor('the other host has given up its device', async () =>
    (await statusOf(uses, 'db')).error.includes('mounted its backing file'),
  );
  await expect(inside(uses, 'user', 'echo lost > /data/late && sync /data/late')).rejects.toThrow();
  await waitFor(
    'all hosts know about the I/O errors',
    async () =>
      JSON.stringify(await recordsOf(stores, '/openebs/nodes/')).includes('still use it get I/O errors'),
    { timeoutMs: LONG_WAIT_MS },
  );
  const [, remedy = ''] = REMEDY.exec((await statusOf(stores, 'db')).error) ?? [];
  await stores.shellOk(remedy);
  await uses.ok('restart', '-t', '0', 'user');
  expect(await inside(uses, 'user', 'cat /data/*')).toBe('kept');
});

test('a directory that was restored while no container used its volume is what the next container gets', async () => {
  for (const [index, host] of cluster.hosts.entries()) {
    const name = `db${String(index)}`;
    await createVolume(stores, name, { size: '100M' });
    const directory = await directoryOf(name);
    for (const content of ['backup', 'later']) {
      await runOn(host, name, `echo ${content} > /data/file`);
      await waitFor('the volume is free', async () => (await statusOf(stores, name)).attachedTo === '');
      if (content === 'backup') await stores.shellOk(`cp -a ${directory} /var/lib/${name}`);
    }
    await stores.shellOk(`rm -r ${directory} && mv /var/lib/${name} ${directory}`);
    expect(await runOn(host, name, 'cat /data/file')).toBe('backup');
    await isWell(name);
  }
});

test('a backup that is copied into disk.img while containers use the volume is reported, and can be copied again', async () => {
  await createVolume(stores, 'db', { size: '100M' });
  await runOn(stores, 'db', 'echo backup > /data/file');
  const directory = await directoryOf('db');
  await stores.shellOk(`cp ${directory}/disk.img /var/lib/backup.img`);
  await startIdle(stores, 'user', 'db');
  // A restart of the container closes the file too.
  await stores.ok('restart', '-t', '0', 'user');
  await isWell('db');
  const restore = `cp /var/lib/backup.img ${directory}/disk.img`;
  await stores.shellOk(restore);
  const note = await waitFor(
    'the status reports the copy',
    async () => /written into .* delete (\S+overwritten)/.exec((await statusOf(stores, 'db')).error)?.[1],
  );
  expect((await tryOn(stores, 'db', 'true')).stderr).toContain(note);
  await stores.ok('rm', '-f', 'user');
  expect((await tryOn(uses, 'db', 'true')).code).not.toBe(0);
  await stores.shellOk(`${restore} && rm ${note}`);
  await isWell('db');
  expect(await runOn(stores, 'db', 'cat /data/file')).toBe('backup');
});

test('a container on another host gets I/O errors after somebody has copied a backup into disk.img', async () => {
  await createVolume(stores, 'db', { size: '100M' });
  await runOn(stores, 'db', 'echo backup > /data/file');
  const directory = await directoryOf('db');
  await stores.shellOk(`cp ${directory}/disk.img /var/lib/backup.img`);
  await startIdle(uses, 'user', 'db');
  await inside(uses, 'user', 'echo later > /data/file; sync /data/file');
  expect(await stores.shellOk(`ls ${directory}`)).toMatch(/^disk.img\ngeneration\nused-\d+.img$/);
  const restore = `cp /var/lib/backup.img ${directory}/disk.img`;
  await stores.shellOk(restore);
  await waitFor('the other host has given up its device', async () =>
    (await statusOf(uses, 'db')).error.includes('mounted its backing file'),
  );
  await expect(inside(uses, 'user', 'echo lost > /data/late && sync /data/late')).rejects.toThrow();
  await uses.ok('rm', '-f', 'user');
  await waitFor('the volume is detached', async () => (await statusOf(stores, 'db')).attachedTo === '');
  await stores.shellOk(`${restore} && rm ${directory}/overwritten`);
  await isWell('db');
  expect(await runOn(uses, 'db', 'cat /data/file')).toBe('backup');
});

test('a container on another host loses no write if disk.img is replaced and the target restarts', async () => {
  await createVolume(stores, 'db');
  const directory = await directoryOf('db');
  const writer = await startWriter(uses, 'user', 'db');
  await writer.waitForPasses(1);
  await stores.shellOk(`cd ${directory} && ${replace}`);
  await stores.ok('restart', '-t', '1', `openebs-target-${directory.split('/').at(-1) ?? ''}`);
  await writer.waitForPasses();
  const remedy = await remedyFor('db');
  await writer.finish();
  await uses.ok('rm', 'user');
  await waitFor('the volume is detached', async () => (await statusOf(stores, 'db')).attachedTo === '');
  // Both hosts refuse the volume, and name the remedy.
  for (const host of cluster.hosts) expect((await tryOn(host, 'db', 'true')).stderr).toContain(remedy);
  await stores.shellOk(remedy);
  await verifyWritten(uses, 'db');
});

test('a container on another host keeps its data if somebody deletes the directory of its volume and restores a backup', async () => {
  await createVolume(stores, 'db', { size: '100M' });
  const directory = await directoryOf('db');
  await runOn(uses, 'db', 'echo old > /data/file; sync /data/file');
  await stores.shellOk(`cp -a ${directory} /var/lib/backup`);
  await startIdle(uses, 'user', 'db');
  await inside(uses, 'user', 'echo new > /data/file; sync /data/file');
  await stores.shellOk(`rm -r ${directory} && mv /var/lib/backup ${directory}`);
  await waitFor('the status says what to do', async () =>
    (await statusOf(stores, 'db')).error.includes('copy their data out of them'),
  );
  await inside(uses, 'user', 'echo newer >> /data/file; sync /data/file');
  expect(await inside(uses, 'user', 'cat /data/file')).toBe('new\nnewer');
  expect(await uses.shellOk('docker exec user tar -C /data -c . | tar -x --to-stdout ./file')).toBe(
    'new\nnewer',
  );
  await uses.ok('rm', '-f', 'user');
  // The backup is used only after somebody has decided that it is the right data.
  const note = await waitFor(
    'the volume is refused',
    async () =>
      /lacks the last writes .* delete (\S+outdated)/.exec((await statusOf(stores, 'db')).error)?.[1],
  );
  expect((await tryOn(uses, 'db', 'true')).stderr).toContain(note);
  await stores.shellOk(`rm ${note}`);
  await isWell('db');
  expect(await runOn(uses, 'db', 'cat /data/file')).toBe('old');
});

test('if the disk of a pool is exchanged for a copy, containers use either only the new disk or none', async () => {
  const pool = '/var/lib/openebs/pools/fast';
  await stores.shellOk(`truncate -s 500M /var/lib/old && mkfs.ext4 -q /var/lib/old
    mkdir ${pool} && mount -o loop /var/lib/old ${pool}`);
  for (const name of ['near', 'far']) await createVolume(stores, name, { size: '100M', pool: 'fast' });
  await startIdle(stores, 'user', 'near');
  await runOn(uses, 'far', 'echo one > /data/one');
  await stores.shellOk('sync; cp /var/lib/old /var/lib/new');
  await inside(stores, 'user', 'echo late > /data/late; sync /data/late');
  await stores.shellOk(`umount -l ${pool} && mount -o loop /var/lib/new ${pool}`);

  expect((await tryOn(stores, 'near', 'true')).stderr).toContain('disk was replaced');
  const restarted = await stores.docker('restart', '-t', '0', 'user');
  const [, note = ''] = /lacks the last writes .* delete (\S+outdated)/.exec(restarted.stderr) ?? [];
  await stores.shellOk(`rm ${note}`);
  await stores.ok('start', 'user');
  expect(await inside(stores, 'user', 'ls /data')).toBe('');

  // By now, the target has noticed the new disk. `uses` may still have the device of its last mount.
  expect(await runOn(uses, 'far', 'echo two > /data/two; ls /data')).toBe('one\ntwo');
  expect(await runOn(stores, 'far', 'echo three > /data/three; ls /data')).toBe('one\nthree\ntwo');
  expect(await runOn(uses, 'far', 'ls /data')).toBe('one\nthree\ntwo');
});

test('after somebody restored an earlier state of the host with the data, containers on other hosts get errors until they are restarted', async () => {
  await createVolume(stores, 'same', { size: '100M' });
  await createVolume(stores, 'later', { size: '100M' });
  await startIdle(uses, 'one', 'same');
  await startIdle(uses, 'two', 'later');
  for (const name of ['one', 'two']) await inside(uses, name, 'echo early > /data/early; sync /data/early');
  await stores.shellOk('cp -a /var/lib/openebs /var/lib/earlier; sync -f /var/lib');
  // `two` gets an account that the earlier state does not know.
  await uses.ok('restart', '-t', '0', 'two');
  for (const name of ['one', 'two']) await inside(uses, name, 'echo late > /data/late; sync /data/late');
  await waitFor('etcd knows that the target has admitted the account', async () => {
    const { id } = await statusOf(stores, 'later');
    const records = await recordsOf(stores, `/openebs/attachments/${id}`);
    return records.some(({ value }) => (value as { admitted?: boolean }).admitted === true);
  });
  await stores.powerOff();
  rmSync(join(stores.lib, 'openebs'), { recursive: true });
  renameSync(join(stores.lib, 'earlier'), join(stores.lib, 'openebs'));
  await stores.powerOn();
  await untilAlive(uses, 2);
  for (const [name, volume] of [
    ['one', 'same'],
    ['two', 'later'],
  ] as const) {
    await waitFor(
      `container ${name} gets I/O errors`,
      async () =>
        (await uses.docker('exec', name, 'sh', '-c', 'echo more > /data/more; sync /data/more')).code !== 0,
      { timeoutMs: LONG_WAIT_MS, everyMs: 500 },
    );
    await uses.ok('restart', '-t', '0', name);
    expect(await inside(uses, name, 'ls /data; cat /data/early')).toBe('early\nearly');
    await uses.ok('rm', '-f', name);
    await waitFor('the volume is detached', async () => (await statusOf(stores, volume)).attachedTo === '');
    await stores.shellOk(`e2fsck -fn ${await directoryOf(volume)}/disk.img`);
  }
});
