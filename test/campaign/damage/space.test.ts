/**
 * Thin volumes that are together larger than their disk: containers get "no space" errors and can continue
 * when there is space.
 */
import { existsSync, readdirSync } from 'node:fs';
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from 'vitest';
import { importSoakImage, postgresPrograms as bin } from '../../soak/image.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  inside,
  installPlugin,
  NO_TRASH,
  runOn,
  startIdle,
  cleanUp,
} from '../../support/product.js';

const kinds = ['ext4', 'xfs'] as const;
const POOL_MIB = 6000;
const pool = '/var/lib/openebs/pools/default';
let host: LabHost;

beforeAll(async () => {
  host = await startLabHost({
    name: 'space',
    plugin: true,
    bootScript: `
      mkdir -p ${pool}
      [ -e /var/lib/disk ] || { fallocate -l ${String(POOL_MIB)}M /var/lib/disk; mkfs.ext4 -q -m 0 /var/lib/disk; }
      mount -o loop,discard /var/lib/disk ${pool}`,
  });
  await installPlugin(host, { settings: NO_TRASH });
  await importSoakImage(host);
});

afterEach(async () => {
  await host.shellOk(`rm -f ${pool}/filler`);
  await cleanUp(host);
});

afterAll(async () => {
  await host.close();
});

const fill = 'dd if=/dev/zero of=/data/big bs=1M conv=fsync';
const freeMib = async (volume: string) =>
  Number(await inside(host, `on-${volume}`, 'df -m /data | tail -1 | tr -s " " | cut -d " " -f 4'));

async function startAll(): Promise<void> {
  for (const fs of kinds) {
    await createVolume(host, fs, { fs, size: '10G' });
    await startIdle(host, `on-${fs}`, fs);
    await inside(host, `on-${fs}`, 'echo kept > /data/note; sync /data/note');
  }
}

/** Checks that all containers can write again after the errors, and that no data is lost. */
async function expectWritable(): Promise<void> {
  for (const fs of kinds)
    await inside(host, `on-${fs}`, 'rm -f /data/big; echo more > /data/more; sync /data/more');
  for (const fs of kinds) {
    await host.ok('rm', '-f', `on-${fs}`);
    expect(await runOn(host, fs, 'cat /data/note /data/more')).toBe('kept\nmore');
    await host.ok('volume', 'rm', fs);
  }
}

const fillAll = () => Promise.all(kinds.map((fs) => host.docker('exec', `on-${fs}`, 'sh', '-c', fill)));

test('df shows the real free space, and parallel writers get "no space" when the disk is full', async () => {
  await startAll();
  const promised = (await Promise.all(kinds.map(freeMib))).reduce((sum, free) => sum + free, 0);
  expect(promised).toBeLessThan(POOL_MIB);
  for (const { stderr } of await fillAll()) expect(stderr).toMatch(/No space left on device/);
  await expectWritable();
});

test.each([
  ['killed', () => host.killPlugin()],
  ['disabled', () => disablePlugin(host)],
])('writers get "no space" on a full disk even if the plugin is %s meanwhile', async (how, stop) => {
  await startAll();
  const filling = fillAll();
  await stop();
  for (const { stderr } of await filling) expect(stderr).toMatch(/No space left on device/);
  if (how === 'disabled') await host.ok('plugin', 'enable', 'openebs');
  await expectWritable();
});

/** Starts three programs that sync files on the disk below the pool, until the test ends. */
async function keepDiskBusy(): Promise<void> {
  await host.shellOk('touch /run/busy');
  const busy = host.shell(
    `for file in 1 2 3; do
       while [ -e /run/busy ]; do dd if=/dev/zero of=/var/lib/busy$file bs=1M count=300 conv=fsync; done &
     done 2>/dev/null; wait; rm /var/lib/busy?`,
    { timeoutMs: 900_000 },
  );
  onTestFinished(async () => {
    await host.shellOk('rm /run/busy');
    await busy;
  });
}

/** Lists how many bytes the kernel may keep in memory for each of the volumes that has a limit. */
async function unwrittenLimits(): Promise<number[]> {
  const limits = await host.shellOk(`
    for device in $(findmnt -rno SOURCE,TARGET | grep /propagated-mount/ | grep -o '^/dev/loop[0-9]*' | sort -u); do
      settings=/sys/block/\${device#/dev/}/bdi
      [ $(cat $settings/strict_limit) = 0 ] || cat $settings/max_bytes
    done`);
  return limits.split('\n').filter(Boolean).map(Number);
}

test('while another program fills a busy disk, writers get "no space" and leave the reserved space to that program', async () => {
  await startAll();
  // The slower the disk, the more data the volumes could keep in memory, where balloons cannot take its
  // space.
  await keepDiskBusy();
  // The program needs three seconds for the reserve of this small disk, and leaves most of it free. One that
  // uses up the reserve within two seconds is faster than the plugin (docs/volumes.md).
  const other = host.shell(
    `for i in $(seq 60); do
       [ $(df -m --output=avail ${pool} | tail -1) -gt 250 ] || exit 0
       head -c 50M /dev/zero >>${pool}/filler || exit; sleep 0.5
     done`,
    { timeoutMs: 300_000 },
  );
  for (const { stderr } of await fillAll()) expect(stderr).toMatch(/No space left on device/);
  expect((await other).code).toBe(0);
  // A fast disk can hide that the limit is missing. Linux before 6.2 has none.
  if (readdirSync('/sys/class/bdi').some((device) => existsSync(`/sys/class/bdi/${device}/max_bytes`)))
    expect((await unwrittenLimits()).filter((bytes) => bytes < 128 * 2 ** 20)).toHaveLength(kinds.length);
  await host.shellOk(`rm ${pool}/filler`);
  await expectWritable();
});

test('other volumes automatically get the space of deleted files', async () => {
  await startAll();
  // Each file gets only a part of the free space, so several are needed to leave little space for the other
  // volumes.
  const atFirst = await freeMib('xfs');
  let before = atFirst;
  for (let file = 1; before > 800; file += 1) {
    const more = `dd if=/dev/zero of=/data/big${String(file)} bs=1M conv=fsync; sleep 1`;
    await host.docker('exec', 'on-ext4', 'sh', '-c', more);
    before = await freeMib('xfs');
  }
  await inside(host, 'on-ext4', 'rm /data/big*');
  await waitFor(
    'the xfs volume has its free space again',
    async () => (await freeMib('xfs')) > 0.75 * atFirst,
  );
  await expectWritable();
});

test('volumes without free inodes or with reserved blocks report "no space" when they are full, and accept writes after a file is emptied', async () => {
  await createVolume(host, 'inodes', { size: '10G', mkfs: '-N 64' });
  await createVolume(host, 'reserved', { size: '10G', mkfs: '-m 10' });
  for (const volume of ['inodes', 'reserved']) await startIdle(host, `on-${volume}`, volume);
  await host.docker('exec', 'on-inodes', 'sh', '-c', 'for i in $(seq 100); do : >/data/$i || exit; done');
  for (const volume of ['inodes', 'reserved']) {
    const into = volume === 'inodes' ? '/data/1' : '/data/big';
    const { stderr } = await host.docker('exec', `on-${volume}`, 'dd', 'if=/dev/zero', `of=${into}`, 'bs=1M');
    expect(stderr).toMatch(/No space left on device/);
    await inside(host, `on-${volume}`, `: >${into}; sync /data`);
  }
});

test('PostgreSQL survives a full disk and keeps all acknowledged transactions', async () => {
  await createVolume(host, 'pg', { size: '10G', uid: '1234', gid: '1234', mode: '0700' });
  const server = `[ -e /data/PG_VERSION ] || ${bin}/initdb -D /data --auth=trust >/dev/null
    exec ${bin}/postgres -D /data -c listen_addresses= -c unix_socket_directories=/tmp`;
  const options = ['--restart', 'always', '--user', '1234', '--network', 'none', '-v', 'pg:/data'];
  await host.ok('run', '-d', '--name', 'pg', ...options, 'soak', 'sh', '-c', server);
  const sql = (text: string) =>
    host.docker('exec', 'pg', `${bin}/psql`, '-h', '/tmp', '-d', 'postgres', '-qAt', '-c', text);
  const answers = async () => (await sql('select 1')).code === 0;
  await waitFor('PostgreSQL answers', answers, { timeoutMs: LONG_WAIT_MS });
  await sql('create table rows (n int, payload text)');
  let acknowledged = 0;
  for (let refused = false; !refused;) {
    const rows = `select n, repeat(md5(n::text), 30) from generate_series(1, 100000) n`;
    refused = (await sql(`insert into rows ${rows}`)).code !== 0;
    if (!refused) acknowledged += 100_000;
  }
  await waitFor('PostgreSQL answers again', answers, { timeoutMs: LONG_WAIT_MS });
  expect(Number((await sql('select count(*) from rows')).stdout)).toBeGreaterThanOrEqual(acknowledged);
  await waitFor('PostgreSQL can delete rows', async () => (await sql('truncate rows')).code === 0, {
    timeoutMs: LONG_WAIT_MS,
  });
  await waitFor(
    'PostgreSQL can write again',
    async () => (await sql(`insert into rows values (1, 'x')`)).code === 0,
  );
});
