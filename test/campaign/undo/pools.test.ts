/** Pools that the plugin creates and mounts itself: images and devices. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from 'vitest';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import type { PoolView } from '../../../src/volumes/pools/pool-service.js';
import { openebs, openebsOk, rowsIn, untilStatus, withCli } from '../../support/cli.js';
import { arm, killAt, startCrashHost } from '../../support/crash.js';
import { exec, execOk, waitFor } from '../../support/exec.js';
import { repository } from '../../support/lab-seed.js';
import type { LabHost } from '../../support/lab.js';
import {
  askAdmin,
  cleanUp,
  createVolume,
  disablePlugin,
  inside,
  runOn,
  startIdle,
  startProductHost,
  tryOn,
  untilUsable,
} from '../../support/product.js';

const MIB = 2 ** 20;
const STATE = '/var/lib/openebs';
let host: LabHost;

beforeAll(async () => {
  host = await startCrashHost({ name: 'pools', bootScript: withCli() });
});

afterEach(async () => {
  await cleanUp(host);
  await emptyTrash();
  for (const { name, kind } of await pools()) if (kind !== 'directory') await ok(`pool rm ${name}`);
});

afterAll(() => host.close());

const ok = async (words: string) => (await openebsOk(host, words)).trim();

async function refusalOf(words: string): Promise<string> {
  const result = await openebs(host, words);
  expect(result.code, words).not.toBe(0);
  return result.stderr;
}

async function emptyTrash(): Promise<void> {
  const ids = (await openebs(host, 'volume ls --deleted -q')).stdout.trim();
  if (ids !== '') await ok(`volume rm --now ${ids.replaceAll('\n', ' ')}`);
}

const pools = async () => rowsIn<PoolView>((await openebs(host, 'pool ls --format json')).stdout);
const poolNamed = async (name: string) => (await pools()).find((pool) => pool.name === name);
const sizeMib = async (name: string) => ((await poolNamed(name))?.sizeBytes ?? 0) / MIB;
const images = async () => (await host.shellOk(`ls -A ${STATE}/pool-images 2>/dev/null || true`)).trim();

async function allocatedMib(pool: string): Promise<number> {
  return Number(await host.shellOk(`stat -c %b ${STATE}/pool-images/${pool}.xfs`)) / 2048;
}

/** A disk that the test can connect under any name. It survives a reboot of the host. */
class Disk {
  readonly file: string;
  device = '';

  constructor(name: string) {
    // Outside of the host's folder, whose loop devices end with a reboot.
    this.file = join(host.dir, '..', `${name}-${String(process.pid)}.disk`);
    onTestFinished(async () => {
      await this.disconnect();
      rmSync(this.file);
    });
  }

  static async connect(name: string, prepare = 'truncate -s 600M "$0"'): Promise<Disk> {
    const disk = new Disk(name);
    await execOk('sh', ['-ec', prepare, disk.file]);
    await disk.connect();
    return disk;
  }

  async connect(): Promise<void> {
    this.device = (await execOk('losetup', ['--find', '--show', this.file])).trim();
  }

  async disconnect(): Promise<void> {
    if (this.device !== '') await exec('losetup', ['--detach', this.device]);
    this.device = '';
    await waitFor('the disk is gone', async () => (await execOk('losetup', ['-j', this.file])) === '');
  }

  checksum(): Promise<string> {
    return execOk('sh', ['-c', '(head -c 2M "$0"; tail -c 2M "$0") | cksum', this.file]);
  }
}

test('an image takes its space at once, keeps it, grows in use, and goes when it is empty', async () => {
  expect(await ok('pool create fast --size 600M')).toBe('fast');
  await ok('pool create fast --size 600M');
  expect(await refusalOf('pool create fast --size 700M')).toContain('exists already, as an image of 600 MiB');
  expect(await ok('pool ls')).toMatch(/^default .* directory .* copy\nfast .* image .* 0 +instant$/m);
  await createVolume(host, 'db', { pool: 'fast', size: '2G', node: host.name });
  await startIdle(host, 'app', 'db');
  await inside(host, 'app', 'echo kept > /data/note; sync /data/note');

  expect((await host.shell(`fstrim ${STATE}/pools/fast`)).stderr).toContain('not supported');
  expect(await allocatedMib('fast')).toBeGreaterThanOrEqual(600);
  const loop = `/sys/block/$(basename $(findmnt -no SOURCE ${STATE}/pools/fast))/loop`;
  expect(await host.shellOk(`cat ${loop}/dio`)).toContain('1');

  expect(await refusalOf('pool resize fast 550M')).toContain('cannot shrink');
  expect(await refusalOf('pool resize fast 10T')).toContain('available');
  expect(await allocatedMib('fast')).toBeLessThan(601);
  await ok('pool resize fast 1200M');
  expect(await sizeMib('fast')).toBeGreaterThan(1100);
  await waitFor('the volume has the new space', async () => {
    const free = await inside(host, 'app', 'df -m /data | tail -1 | tr -s " " | cut -d " " -f 4');
    return Number(free) > 700;
  });

  expect(await refusalOf('pool rm fast')).toContain('has volumes: db');
  await cleanUp(host);
  expect(await refusalOf('pool rm fast')).toContain('in its trash: db');
  await emptyTrash();
  await host.shellOk(`touch ${STATE}/pools/fast/mine`);
  expect(await refusalOf('pool rm fast')).toContain('contains mine');
  await host.shellOk(`rm ${STATE}/pools/fast/mine`);
  expect(await refusalOf(`pool rm fast 3<${STATE}/pools/fast`)).toContain('a program uses pool fast');
  await ok('pool rm fast');
  expect(await images()).toBe('');
  expect(await poolNamed('fast')).toBeUndefined();
});

test('an image that somebody has put back is mounted, and never replaced', async () => {
  await ok('pool create fast --size 600M');
  await host.shellOk(`cd ${STATE}; echo kept > pools/fast/note; fsfreeze -f pools/fast
    cp pool-images/fast.xfs pool-images/back.xfs; fsfreeze -u pools/fast; rm pools/fast/note`);
  await ok('pool create back --size 600M');
  expect(await host.shellOk(`cat ${STATE}/pools/back/note; rm ${STATE}/pools/back/note`)).toContain('kept');
});

test('an image that cannot be mounted is kept', async () => {
  const image = `${STATE}/pool-images/bad.xfs`;
  await host.shellOk(`mkdir -p ${STATE}/pool-images; truncate -s 600M ${image}`);
  expect(await refusalOf('pool create bad --size 600M')).toContain('pool bad cannot be mounted');
  expect(await refusalOf('pool rm bad')).toContain(`If nobody needs its data, delete ${image}`);
  expect(await host.shellOk(`losetup -j ${image}; rm ${image}`)).toBe('');
  await ok('pool rm bad');
});

test('bad requests change nothing', async () => {
  await createVolume(host, 'db');
  const refusals = {
    'create Fast --size 1G': 'pool name "Fast" is not allowed',
    'create ../x --size 1G': 'is not allowed',
    'create fast --size 1G --device /dev/sdz': 'needs either --size',
    'create fast --size 100': 'from 512 MiB',
    'create fast --size 10T': 'available',
    'create fast --device /dev/null': 'is not a block device',
    'create fast --device /etc/passwd': 'is not a block device',
    'create default --size 1G': 'has volumes: db',
    'resize default 1G': 'is a directory',
    'rm default': 'cannot be removed',
    'rm fast': 'has no pool "fast"',
  };
  for (const [words, text] of Object.entries(refusals))
    expect(await refusalOf(`pool ${words}`)).toContain(text);
  expect(await images()).toBe('');
  expect((await pools()).map(({ name }) => name)).toEqual(['default']);
});

test('a pool that cannot be mounted is not created, and leaves its device blank', async () => {
  const disk = await Disk.connect('failing');
  for (const medium of ['--size 600M', `--device ${disk.device}`]) {
    arm(host, { action: 'error', point: 'before pool mount' });
    expect(await refusalOf(`pool create fast ${medium}`)).toContain('failed on purpose');
    expect(await images()).toBe('');
    expect(await poolNamed('fast')).toBeUndefined();
  }
  expect(await execOk('sh', ['-c', 'blkid -p "$0" || true', disk.file])).toBe('');
  await ok(`pool create fast --device ${disk.device}`);
});

test('a device that holds anything or is in use is refused, and stays as it is', async () => {
  const blank = 'truncate -s 600M "$0"';
  const holdings = {
    ext4: `${blank}; mkfs.ext4 -q "$0"`,
    xfs: `${blank}; mkfs.xfs -q "$0"`,
    'partition table': `${blank}; printf '\\125\\252' | dd of="$0" bs=1 seek=510 conv=notrunc`,
    'data of an unknown kind': `${blank}; echo secret | dd of="$0" bs=1k seek=614000 conv=notrunc`,
  };
  for (const [index, [what, prepare]] of Object.entries(holdings).entries()) {
    const disk = await Disk.connect(`held${String(index)}`, prepare);
    const before = await disk.checksum();
    const refusal = await refusalOf(`pool create disk --device ${disk.device}`);
    expect(refusal).toEqual(expect.stringContaining(`it holds ${what}`));
    expect(await disk.checksum()).toEqual(before);
    if (what !== 'ext4') continue;
    await host.shellOk(`mkdir -p /run/disk; mount ${disk.device} /run/disk`);
    expect(await refusalOf(`pool create disk --device ${disk.device}`)).toContain('is mounted');
    await host.shellOk(`umount /run/disk; ${/erase it first: (.*)/.exec(refusal)?.[1] ?? 'false'}`);
    expect(await refusalOf(`pool create disk --device ${disk.device} 3>>${disk.device}`)).toContain(
      'in use by process',
    );
    await ok(`pool create disk --device ${disk.device}`);
    await ok('pool rm disk');
  }
});

test('after a reboot, pools are mounted before their volumes, and a device is found under another name', async () => {
  const disk = await Disk.connect('moving');
  await ok('pool create image --size 600M');
  await ok(`pool create disk --device ${disk.device}`);
  const volumes = {
    one: { pool: 'image' },
    two: { pool: 'image', access: 'iscsi' },
    three: { pool: 'disk' },
  };
  for (const [name, options] of Object.entries(volumes)) {
    await createVolume(host, name, { size: '100M', ...options });
    await startIdle(host, `on-${name}`, name, '--restart', 'always');
    await inside(host, `on-${name}`, `echo ${name} > /data/note; sync /data/note`);
  }
  const stranger = new Disk('stranger');
  await host.reboot(async () => {
    await disk.disconnect();
    await execOk('sh', ['-ec', 'truncate -s 600M "$0"; mkfs.xfs -q "$0"', stranger.file]);
    await stranger.connect();
    await execOk('truncate', ['-s', '900M', disk.file]);
    await disk.connect();
    // As after a restore from a backup that leaves out zeros.
    await execOk('fallocate', ['--dig-holes', join(host.lib, 'openebs/pool-images/image.xfs')]);
  });
  await untilUsable(host);
  for (const name of Object.keys(volumes)) {
    const read = () => inside(host, `on-${name}`, 'cat /data/note');
    expect(await waitFor(`on-${name} runs`, read, { ignoreErrors: true, everyMs: 1000 })).toBe(name);
  }
  expect(await poolNamed('disk')).toMatchObject({ kind: 'device', source: disk.device, volumes: 1 });
  await ok('pool resize disk');
  expect(await sizeMib('disk')).toBeGreaterThan(800);
  await waitFor('the image has its blocks again', async () => (await allocatedMib('image')) >= 600, {
    everyMs: 1000,
  });
});

test('uninstall.sh --purge names the device of a pool, with a command that erases it', async () => {
  const disk = await Disk.connect('left');
  const leaving = await startProductHost({ name: 'leaving', bootScript: withCli() });
  onTestFinished(() => leaving.close());
  await openebsOk(leaving, `pool create disk --device ${disk.device}`);
  const printed = await leaving.shellOk(`sh ${repository}/plugin/release/uninstall.sh --purge`);
  const uuid = (await execOk('blkid', ['-p', '-o', 'value', '-s', 'UUID', disk.device])).trim();
  expect(printed).toContain(
    `pool disk keeps its file system. To erase it: wipefs -a /dev/disk/by-uuid/${uuid}`,
  );
  // Lab hosts have no udev, which makes that link. The command fails if the device is still mounted.
  await leaving.shellOk(`wipefs -a ${disk.device}; test ! -e ${STATE}`);
});

test('a pool waits for its disk, and refuses to choose between the disk and a copy', async () => {
  const disk = await Disk.connect('late');
  await ok(`pool create disk --device ${disk.device}`);
  await createVolume(host, 'db', { pool: 'disk', size: '100M' });
  await runOn(host, 'db', 'echo kept > /data/note; sync /data/note');
  expect(await askAdmin(host, '/metrics')).toContain('openebs_pools_unmounted 0');
  await waitFor('the journal has the pool', async () =>
    /pool +create +disk +device=/.test(await ok('events --type pool')),
  );
  await host.reboot(() => disk.disconnect());
  await untilUsable(host);
  expect((await tryOn(host, 'db', 'true')).stderr).toContain('no disk of this host has its file system');
  await expect(createVolume(host, 'new', { pool: 'disk' })).rejects.toThrow('cannot be mounted');
  await untilStatus(host, 'status reports the pool', ({ findings }) =>
    findings.some(({ object }) => object === 'pools'),
  );
  expect(await askAdmin(host, '/metrics')).toContain('openebs_pools_unmounted 1');
  await waitFor('other hosts can see it', async () =>
    (await askAdmin(host, '/v1/nodes')).includes('"unmountedPools":["disk"]'),
  );

  await disablePlugin(host);
  const copy = await Disk.connect('copy', `cp --sparse=always ${disk.file} "$0"`);
  await disk.connect();
  await host.ok('plugin', 'enable', 'openebs');
  await untilUsable(host);
  expect((await tryOn(host, 'db', 'true')).stderr).toContain('disconnect the copy');
  await copy.disconnect();
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test.each<[kind: string, FailPoint]>([
  ['image', 'after pool allocation'],
  ['image', 'before pool commit'],
  ['image', 'before pool mount'],
  ['image', 'after pool mount'],
  ['device', 'before pool mkfs'],
  ['device', 'before pool commit'],
  ['device', 'before pool mount'],
])(
  'killed in the creation (%s) %s: the pool is complete or absent, and the command can be repeated',
  async (kind, point) => {
    const medium = kind === 'image' ? '--size 600M' : `--device ${(await Disk.connect('crash')).device}`;
    await killAt(host, point, () => openebs(host, `pool create fast ${medium}`));
    await untilUsable(host);
    const isComplete = point.endsWith('mount');
    expect((await poolNamed('fast'))?.problem).toBe(isComplete ? '' : undefined);
    expect(await images()).toBe(isComplete && kind === 'image' ? 'fast.xfs' : '');
    await ok(`pool create fast ${medium}`);
    expect(await poolNamed('fast')).toMatchObject({ kind, problem: '', hasInstantSnapshots: true });
  },
);

test.each<[FailPoint, expectedMib: number]>([
  ['after pool allocation', 600],
  ['after pool extension', 900],
  ['before pool growth', 900],
])(
  'killed in a resize %s: the image ends with %d MiB, and its file system fills it',
  async (point, expectedMib) => {
    await ok('pool create fast --size 600M');
    await killAt(host, point, () => openebs(host, 'pool resize fast 900M'));
    await untilUsable(host);
    const isSettled = async () =>
      Math.floor(await allocatedMib('fast')) === expectedMib && (await sizeMib('fast')) > expectedMib - 100;
    await waitFor('the image has one size', isSettled, { everyMs: 2000 });
  },
);

test.each<FailPoint>(['after pool unmount', 'before pool deletion'])(
  'killed in a removal %s: the pool works',
  async (point) => {
    await ok('pool create fast --size 600M');
    await killAt(host, point, () => openebs(host, 'pool rm fast'));
    await untilUsable(host);
    await createVolume(host, 'db', { pool: 'fast', size: '100M' });
    expect(await poolNamed('fast')).toMatchObject({ kind: 'image', problem: '', volumes: 1 });
  },
);

test('a schedule that a pool with copies cannot run is refused, and runs after the remedy', async () => {
  await createVolume(host, 'db');
  await startIdle(host, 'app', 'db');
  await inside(host, 'app', 'head -c 250M /dev/urandom > /data/rows');
  const refusal = await refusalOf('volume update db -o snapshots=daily:7');
  const remedies = [...refusal.matchAll(/"docker openebs (.*?)"/g)].map(([, words = '']) => words);
  expect(remedies).toHaveLength(1);
  for (const words of remedies) await ok(words);
  await ok('volume update db -o snapshots=daily:7');
  await waitFor('the schedule has run', async () => (await ok('snapshot ls db')).includes('schedule'), {
    everyMs: 2000,
  });
  expect(await refusalOf('volume move db --pool default --restart')).toContain('would take none');
});

test('a copy that has replaced an image while the plugin was stopped is refused after a reboot', async () => {
  const image = `${STATE}/pool-images/fast.xfs`;
  await ok('pool create fast --size 600M');
  await createVolume(host, 'db', { pool: 'fast', size: '100M' });
  await startIdle(host, 'app', 'db');
  await disablePlugin(host);
  await host.shellOk(`mv ${image} ${STATE}/former; cp ${STATE}/former ${image}; sync -f ${STATE}`);
  await inside(host, 'app', 'echo late > /data/note; sync /data/note /data');
  await host.reboot();
  await host.ok('plugin', 'enable', 'openebs');
  await untilUsable(host);
  const refusal = 'is not the file that this host has mounted last';
  expect((await tryOn(host, 'db', 'true')).stderr).toContain(refusal);
  expect((await openebs(host, 'status')).stdout).toContain(refusal);
  await host.shellOk(`mv ${STATE}/former ${image}`);
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('late');
});

test('a host whose state directory is in memory creates no volume', async () => {
  const bootScript = `${withCli()}\nmkdir -p ${STATE}; mount -t tmpfs none ${STATE}`;
  const nas = await startProductHost({ name: 'nas', bootScript });
  onTestFinished(() => nas.close());
  const inMemory = `${STATE} is in memory (tmpfs)`;
  await expect(createVolume(nas, 'db')).rejects.toThrow(inMemory);
  expect(await nas.ok('volume', 'ls', '-q')).toBe('');
  for (const command of ['status', 'doctor'])
    expect((await openebs(nas, command)).stdout).toContain(inMemory);
});
