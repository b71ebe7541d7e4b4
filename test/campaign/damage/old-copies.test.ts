/**
 * Somebody puts an older copy in the place of a volume's data, or a compromised target changes its files.
 * Older data is used only after a decision, and a target reaches nothing but its own volume.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { openebs, withCli } from '../../support/cli.js';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { arm, enableFailPoints, killAtFailPoint, waitForPluginRestart } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  cleanUp,
  createVolume,
  disablePlugin,
  driverSocket,
  inside,
  runOn,
  startIdle,
  statusOf,
  tryOn,
  untilUsable,
} from '../../support/product.js';
import { deletedNames } from '../../support/trash.js';

const POOLS = '/var/lib/openebs/pools';

let cluster: Cluster;
/** `stores` has the data of all volumes. */
let stores: LabHost;
let uses: LabHost;

beforeAll(async () => {
  const settings = () => ({ DRAIN_TIMEOUT: '1s', VSM_IDLE: '1h' });
  cluster = await startCluster(['stores', 'uses'], settings, { bootScript: withCli() });
  [stores, uses] = cluster.hosts as [LabHost, LabHost];
  await enableFailPoints(stores);
  await untilUsable(stores);
});

afterEach(async () => {
  await uses.docker('rm', '-f', 'user');
  for (const host of cluster.hosts) await cleanUp(host);
});

afterAll(async () => {
  await cluster.close();
});

interface Volume {
  readonly name: string;
  readonly pool: string;
  /** The file with the blocks of the pool's disk. */
  readonly disk: string;
  readonly directory: string;
  readonly target: string;
}

/** Creates a volume in a new pool of the same name, which has a disk of its own. */
async function createOnDisk(name: string, options: Readonly<Record<string, string>> = {}): Promise<Volume> {
  const [pool, disk] = [`${POOLS}/${name}`, `/var/lib/${name}.disk`];
  await stores.shellOk(`truncate -s 400M ${disk} && mkfs.ext4 -q ${disk}
    mkdir ${pool} && mount -o loop ${disk} ${pool}`);
  await createVolume(stores, name, { size: '64M', pool: name, ...options });
  const { id } = await statusOf(stores, name);
  return { name, pool, disk, directory: `${pool}/${id}`, target: `openebs-target-${id}` };
}

/** Leaves a container on `uses` that has written `old` before the backup, and `new` after it. */
async function writeAround({ name, pool }: Volume, backup: string): Promise<void> {
  await startIdle(uses, 'user', name);
  await inside(uses, 'user', 'echo old > /data/old; sync /data/old /data');
  // A target knows the time of the last write in whole seconds.
  await stores.shellOk(`sync -f ${pool} && ${backup} && sleep 1`);
  await inside(uses, 'user', 'echo new > /data/new; sync /data/new /data');
}

/** Empty if there is no such container. */
function containerIdOf(name: string): Promise<string> {
  return stores.ok('ps', '--all', '--quiet', '--filter', `name=${name}`);
}

async function untilRecreated(target: string, formerId: string): Promise<void> {
  await waitFor('the target is recreated', async () => ![formerId, ''].includes(await containerIdOf(target)));
}

async function enablePlugin(): Promise<void> {
  await stores.ok('plugin', 'enable', 'openebs');
  await untilUsable(stores);
}

/**
 * The running container gets errors, and the next one gets the older data only after somebody has deleted the
 * marker.
 */
async function expectDecision({ name, directory }: Volume): Promise<void> {
  const write = () => uses.docker('exec', 'user', 'sh', '-c', 'echo more > /data/more; sync /data/more');
  await waitFor('the container gets I/O errors', async () => (await write()).code !== 0);
  await uses.ok('rm', '-f', 'user');
  expect((await tryOn(uses, name, 'ls /data')).stderr).toContain('lacks the last writes');
  await stores.shellOk(`rm ${directory}/outdated`);
  await waitFor('the status reports no error', async () => (await statusOf(stores, name)).error === '');
  expect(await runOn(uses, name, 'ls /data')).toBe('old');
}

test('a link in the directory of a target does not make the plugin write to a file of the host', async () => {
  const { directory, pool, target } = await createOnDisk('link');
  const before = await containerIdOf(target);
  await stores.shellOk(`echo 'victim 0123456789' >/var/lib/victim
    ln -sf /host/var/lib/victim /var/lib/openebs/containers/${target}/served
    cp -a ${directory} ${pool}/copy && mv ${directory} ${pool}/away && mv ${pool}/copy ${directory}`);
  await untilRecreated(target, before);
  expect(await stores.shellOk('cat /var/lib/victim')).toBe('victim 0123456789');
});

test('an old backup with a new time is no complete copy', async () => {
  const volume = await createOnDisk('fresh');
  const { directory, pool, target } = volume;
  await writeAround(volume, `cp -a ${directory} ${pool}/backup`);
  const before = await containerIdOf(target);
  await stores.shellOk(`cd ${pool} && cp -r backup copy && mv ${directory} away && mv copy ${directory}`);
  await untilRecreated(target, before);
  await expectDecision(volume);
});

test('a running container does not get a backup that has the inode number of its deleted file', async () => {
  const volume = await createOnDisk('inode');
  const { directory, target } = volume;
  await writeAround(volume, `cp -p ${directory}/disk.img /var/lib/backup.img`);
  await disablePlugin(stores);
  await stores.ok('rm', '-f', target);
  const isOpen = async () => (await stores.loops()).some(({ file }) => file.includes(directory));
  await waitFor('no device has the file', async () => !(await isOpen()));
  const inode = await stores.shellOk(`stat -c %i ${directory}/disk.img`);
  await stores.shellOk(`cd ${directory} && rm disk.img used-* && cp -p /var/lib/backup.img disk.img`);
  expect(await stores.shellOk(`stat -c %i ${directory}/disk.img`)).toBe(inode);
  await enablePlugin();
  await expectDecision(volume);
});

test('a running container does not get an older disk with its thick volume after an orderly stop', async () => {
  const volume = await createOnDisk('thick', { provision: 'thick' });
  const { disk, pool, target } = volume;
  await writeAround(volume, `cp ${disk} ${disk}.copy`);
  await disablePlugin(stores);
  await stores.ok('stop', target);
  await stores.shellOk(`umount -l ${pool} && mount -o loop ${disk}.copy ${pool}`);
  await stores.ok('start', target);
  await enablePlugin();
  await expectDecision(volume);
});

test('the right disk is not taken for an older one because the target has started with a copy', async () => {
  const volume = await createOnDisk('late');
  const { disk, name, pool, target } = volume;
  await writeAround(volume, `cp ${disk} ${disk}.copy`);
  const before = await containerIdOf(target);
  await disablePlugin(stores);
  await stores.ok('stop', target);
  await stores.shellOk(`mount -o loop ${disk}.copy ${pool}`);
  await stores.ok('start', target);
  await stores.shellOk(`umount ${pool}`);
  await enablePlugin();
  await untilRecreated(target, before);
  await uses.ok('rm', '-f', 'user');
  expect(await runOn(uses, name, 'ls /data')).toBe('new\nold');
});

test('an older disk is refused although the plugin is killed while it replaces the target', async () => {
  const volume = await createOnDisk('killed');
  const { disk, pool } = volume;
  await writeAround(volume, `cp ${disk} ${disk}.copy`);
  const [pid, socket] = [await stores.pluginPid(), await driverSocket(stores)];
  arm(stores, { action: 'kill', point: 'after container remove', hit: 1 });
  const exchange = stores.shellOk(`umount -l ${pool} && mount -o loop ${disk}.copy ${pool}`);
  expect(await killAtFailPoint(stores, exchange)).toBe(true);
  await waitForPluginRestart(stores, pid, socket);
  await expectDecision(volume);
});

test('a restore from the trash does not prefer a backup that lies in the place of the volume', async () => {
  const { directory, name, pool } = await createOnDisk('trashed');
  await runOn(stores, name, 'echo old > /data/old');
  await stores.shellOk(`cp -a ${directory} ${pool}/backup`);
  await runOn(stores, name, 'echo new > /data/new');
  await stores.ok('volume', 'rm', name);
  await waitFor('the volume is in the trash', async () => (await deletedNames(stores)).includes(name));
  await stores.shellOk(`mv ${pool}/backup ${directory}`);
  expect((await openebs(stores, `volume restore ${name}`)).stderr).toContain(`${directory} exists too`);
  await stores.shellOk(`mv ${directory} /var/lib/unwanted`);
  expect(await runOn(stores, name, 'ls /data')).toBe('new\nold');
});

test('a volume can be resized and used after its target has written the highest generation', async () => {
  const { directory, name } = await createOnDisk('highest');
  await runOn(stores, name, 'echo kept > /data/file');
  await stores.shellOk(`echo 999999999999999 >${directory}/generation`);
  expect(await openebs(stores, `volume resize ${name} 100M`)).toMatchObject({ code: 0 });
  expect(await runOn(stores, name, 'cat /data/file')).toBe('kept');
});

test('pipes and directories in the directory of a target stop only its volume, until they are deleted', async () => {
  const { name, target } = await createOnDisk('pipes');
  await createVolume(stores, 'other', { size: '64M' });
  const role = `/var/lib/openebs/containers/${target}`;
  await stores.shellOk(`cd ${role} && rm -f served && mkfifo served asleep && mkdir spec.01234567.tmp`);
  expect((await tryOn(stores, name, 'true')).stderr).toContain(`${target}/asleep`);
  await disablePlugin(stores);
  await enablePlugin();
  expect(await runOn(uses, 'other', 'echo fine')).toBe('fine');
  await stores.shellOk(`cd ${role} && rm served asleep`);
  expect(await runOn(stores, name, 'echo fine')).toBe('fine');
});
