/**
 * A mount hides the backing files of volumes while containers on two hosts write. The tests print how long
 * the writes went on.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { checksOf, openebs, openebsOk, withCli } from '../../support/cli.js';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import {
  cleanUp,
  createVolume,
  disablePlugin,
  inside,
  NO_TRASH,
  processesNamed,
  runOn,
  startIdle,
  statusOf,
  tryOn,
  untilUsable,
} from '../../support/product.js';

const STATE = '/var/lib/openebs';
const POOLS = `${STATE}/pools`;
const POOL = `${POOLS}/default`;
const LONG = { timeoutMs: LONG_WAIT_MS, everyMs: 500 };
/** Prints each number after it has synced it, and exits at the first error. */
const WRITER = `n=$(tail -n 1 /data/numbers 2>/dev/null)
  while n=$((n + 1)) && echo $n >>/data/numbers && sync /data/numbers /data; do echo $n; sleep 0.02; done; exit 1`;

let cluster: Cluster;
let stores: LabHost;
let uses: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['stores', 'uses'], () => NO_TRASH, { bootScript: withCli() });
  [stores, uses] = cluster.hosts as [LabHost, LabHost];
});

afterEach(async () => {
  await stores.shell(`umount -l ${STATE}; umount -l ${POOLS}; umount -l ${POOL}`);
  for (const host of [uses, stores]) await cleanUp(host);
});

afterAll(() => cluster.close());

/** The container and its volume have the same name. */
interface Writer {
  readonly host: LabHost;
  readonly name: string;
}

async function startWriters(pool = 'default'): Promise<Writer[]> {
  const writers = [
    { host: stores, name: 'near' },
    { host: uses, name: 'far' },
  ];
  for (const { host, name } of writers) {
    await createVolume(stores, name, { size: '64M', pool });
    await host.ok(
      'run',
      '-d',
      '--name',
      name,
      '--restart',
      'always',
      '-v',
      `${name}:/data`,
      'lab',
      'sh',
      '-c',
      WRITER,
    );
  }
  await untilWriting(writers);
  return writers;
}

async function acknowledgedBy({ host, name }: Writer): Promise<string[]> {
  return (await host.docker('logs', name)).stdout.split('\n').filter((line) => /^\d+$/.test(line));
}

async function untilWriting(writers: readonly Writer[]): Promise<void> {
  for (const writer of writers) {
    const before = (await acknowledgedBy(writer)).length;
    await waitFor(
      `${writer.name} writes`,
      async () => (await acknowledgedBy(writer)).length > before + 20,
      LONG,
    );
  }
}

/** A writer goes on from the last number in its file, so it would repeat one that was lost. */
async function expectNoLoss(writer: Writer): Promise<void> {
  const acknowledged = await acknowledgedBy(writer);
  expect(acknowledged).toEqual([...new Set(acknowledged)]);
  const stored = (await inside(writer.host, writer.name, 'cat /data/numbers')).split('\n');
  expect(acknowledged.filter((number) => !stored.includes(number))).toEqual([]);
}

async function untilStopped({ host, name }: Writer): Promise<void> {
  const stateOf = () => host.ok('inspect', '-f', '{{.State.Status}}', name);
  await waitFor(`${name} has got an error`, async () => (await stateOf()) !== 'running', LONG);
}

/** When the file on the system disk was last written to, in seconds since 1970, whatever is mounted there. */
async function lastWriteTo(volumeId: string): Promise<number> {
  const file = `/mnt/openebs/pools/default/${volumeId}/disk.img`;
  return Number(await stores.shellOk(`unshare -m sh -ec 'mount --bind /var/lib /mnt; stat -c %.3Y ${file}'`));
}

const idOf = async (name: string) => (await statusOf(stores, name)).id;

async function prepareDisk(original?: string): Promise<void> {
  await stores.shellOk('rm -f /var/lib/disk; truncate -s 1G /var/lib/disk; mkfs.ext4 -q /var/lib/disk');
  if (original !== undefined)
    await stores.shellOk(`mount /var/lib/disk /mnt; cp -a ${original}/. /mnt/ || true; umount /mnt`);
}

test('a copy over the pool ends the writes on both hosts, and the containers come back after the unmount', async () => {
  const writers = await startWriters();
  await createVolume(stores, 'idle', { size: '64M' });
  const ids = await Promise.all(writers.map(({ name }) => idOf(name)));
  await prepareDisk(POOL);
  const mountedAt = Number(await stores.shellOk(`mount /var/lib/disk ${POOL}; date +%s.%N`));
  for (const writer of writers) await untilStopped(writer);
  const lastWrites = await Promise.all(ids.map(lastWriteTo));
  console.log(
    'seconds of writes after the mount, direct and iSCSI:',
    lastWrites.map((at) => at - mountedAt),
  );

  const remedy = `Run "umount ${POOL}"`;
  for (const { host, name } of writers) {
    const isNamed = async () => {
      const { stdout } = await openebs(host, 'status');
      return stdout.includes(remedy) && stdout.includes(`container ${name}`);
    };
    await waitFor(`status names the remedy and ${name}`, isNamed, LONG);
  }
  // Whatever went to the new disk would vanish with the unmount.
  expect((await tryOn(stores, 'idle', 'true')).stderr).toContain(`a disk was mounted at ${POOL}`);
  expect(await Promise.all(ids.map(lastWriteTo))).toEqual(lastWrites);

  await stores.shellOk(`umount ${POOL}`);
  await untilWriting(writers);
  for (const writer of writers) await expectNoLoss(writer);
  await runOn(stores, 'idle', 'true');
});

test('an empty disk over all pools, mounted while the plugin is stopped, ends the writes at its start', async () => {
  const writers = await startWriters();
  await createVolume(stores, 'stubborn', { size: '300M', fs: 'xfs' });
  await startIdle(stores, 'stubborn', 'stubborn');
  await inside(stores, 'stubborn', 'echo kept >/data/file; sync /data/file /data');
  await prepareDisk();
  await disablePlugin(stores);
  await stores.shellOk(`mount /var/lib/disk ${POOLS}`);
  await stores.ok('plugin', 'enable', 'openebs');
  for (const writer of writers) await untilStopped(writer);
  const write = () =>
    stores.docker('exec', 'stubborn', 'sh', '-c', 'echo more >/data/more && sync /data/more');
  await waitFor('the container gets I/O errors', async () => (await write()).code !== 0);
  expect((await statusOf(stores, 'stubborn')).error).toContain(`Run "umount ${POOLS}"`);

  await stores.shellOk(`umount ${POOLS}`);
  await untilWriting(writers);
  for (const writer of writers) await expectNoLoss(writer);
  expect((await tryOn(stores, 'stubborn', 'true')).stderr).toContain(
    'stop all containers that use the volume',
  );
  await stores.ok('restart', '-t', '0', 'stubborn');
  expect(await inside(stores, 'stubborn', 'cat /data/file')).toBe('kept');
});

test('mounts through which the same files are still reached stop nobody', async () => {
  const writers = await startWriters();
  const mounts = [`--bind ${POOL} ${POOL}`, `-o remount,bind,noatime ${POOL}`, `--rbind ${POOLS} ${POOLS}`];
  for (const [index, mount] of mounts.entries()) {
    await stores.shellOk(`mount ${mount}`);
    // A create waits until the plugin has searched the pool.
    await createVolume(stores, `new${String(index)}`, { size: '64M' });
    await untilWriting(writers);
  }
  for (const { host, name } of writers) {
    expect(await host.ok('inspect', '-f', '{{.RestartCount}}', name)).toBe('0');
    expect((await statusOf(host, name)).error).toBe('');
  }
});

test('a copy over the whole state directory ends the writes too', async () => {
  const writers = await startWriters();
  const ids = await Promise.all(writers.map(({ name }) => idOf(name)));
  await prepareDisk(STATE);
  const mountedAt = Number(await stores.shellOk(`mount /var/lib/disk ${STATE}; date +%s.%N`));
  const [near] = writers as [Writer, Writer];
  await untilStopped(near);
  // The other writer waits for its target, as during an outage of this host.
  await waitFor('no target runs', async () => (await processesNamed(stores, 'tgtd')).length === 0, LONG);
  const lastWrites = await Promise.all(ids.map(lastWriteTo));
  console.log(
    'seconds of writes after the mount, direct and iSCSI:',
    lastWrites.map((at) => at - mountedAt),
  );
  await expect(createVolume(stores, 'new')).rejects.toThrow(`a disk was mounted over ${STATE},`);
  expect(await Promise.all(ids.map(lastWriteTo))).toEqual(lastWrites);

  await stores.shellOk(`umount ${STATE}`);
  await untilWriting(writers);
  for (const writer of writers) await expectNoLoss(writer);
});

/** Runs a block of a page that stops Docker and starts it again. `/mnt/disk` is the other disk. */
async function followSteps(block: string): Promise<void> {
  const [, steps = 'false'] = /^systemctl stop .*\n([^]*?) &&\nsystemctl start docker\n$/.exec(block) ?? [];
  await stores.stopEngine();
  await stores.shellOk(steps);
  await stores.startEngine();
  await untilUsable(stores);
}

async function expectReported(text: string): Promise<void> {
  expect((await openebs(stores, 'status')).stdout).toContain(text);
  expect(await openebsOk(stores, 'pool ls')).toContain(text);
  expect((await checksOf(stores)).get('pools')).toContain(text);
}

test('a pool whose image is hidden or moved ends the writes on both hosts, and the documented steps lose none', async () => {
  const images = `${STATE}/pool-images`;
  const moved = `pool fast is mounted from a file that is no longer at ${images}/fast.xfs`;
  await stores.shellOk(`truncate -s 3G /var/lib/second; mkfs.ext4 -q /var/lib/second
    mount -t tmpfs -o mode=755 mnt /mnt; mkdir /mnt/disk; mount /var/lib/second /mnt/disk`);
  await openebsOk(stores, 'pool create fast --size 600M');
  const writers = await startWriters('fast');
  const expectAllWrites = async () => {
    await untilWriting(writers);
    for (const writer of writers) await expectNoLoss(writer);
  };

  await stores.shellOk(
    `mkdir /mnt/disk/copy; cp -a ${images}/. /mnt/disk/copy; mount --bind /mnt/disk/copy ${images}`,
  );
  for (const writer of writers) await untilStopped(writer);
  await expectReported(moved);
  await expect(createVolume(stores, 'new', { pool: 'fast', node: 'stores' })).rejects.toThrow(moved);
  await stores.shellOk(`umount ${images}; rm -r /mnt/disk/copy`);
  await expectAllWrites();

  await stores.shellOk(
    `mv ${images}/fast.xfs /mnt/disk/stale.xfs; ln -s /mnt/disk/stale.xfs ${images}/fast.xfs`,
  );
  for (const writer of writers) await untilStopped(writer);
  await expectReported(moved);
  await followSteps(blockOf('recovery', 'fast-saved.xfs'));
  await expectAllWrites();

  for (const { host, name } of writers) await host.ok('stop', '-t', '0', name);
  await followSteps(blockOf('pools', 'realpath'));
  for (const { host, name } of writers) await host.ok('start', name);
  await expectAllWrites();

  await openebsOk(stores, 'pool create other --size 512M --directory /mnt/disk');
  await openebsOk(stores, 'pool resize other 600M');
  await openebsOk(stores, 'pool rm other');
  expect(await stores.shellOk('ls /mnt/disk')).not.toContain('other');
}, 1_200_000);

test('a pool in memory gets no new volume, and its volumes can move to a disk', async () => {
  const pool = `${POOLS}/memory`;
  await stores.shellOk(`mkdir ${pool}`);
  await createVolume(stores, 'db', { size: '64M', pool: 'memory' });
  await runOn(stores, 'db', 'echo kept >/data/file');
  await stores.shellOk(
    `mv ${pool} /var/lib/former; mkdir ${pool}; mount -t tmpfs none ${pool}; cp -a /var/lib/former/. ${pool}`,
  );
  const inMemory = 'pool memory is in memory (tmpfs)';
  await expect(createVolume(stores, 'new', { pool: 'memory' })).rejects.toThrow(inMemory);
  await expectReported(inMemory);
  expect((await openebs(stores, 'pool create ram --size 512M --directory /dev/shm')).stderr).toContain(
    '/dev/shm is in memory',
  );
  await openebsOk(stores, 'volume move db --pool default');
  expect(await runOn(stores, 'db', 'cat /data/file')).toBe('kept');
  expect((await openebs(stores, 'volume move db --pool memory')).stderr).toContain(inMemory);
  await stores.shellOk(`umount -l ${pool}; rmdir ${pool}`);
});
