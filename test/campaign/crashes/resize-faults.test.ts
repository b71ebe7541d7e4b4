/**
 * Resizes on two hosts under faults: a full pool, two at once, older records, a cancellation, a power
 * failure.
 */
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from 'vitest';
import type { OperationMessage, OperationsMessage } from '../../../src/admin/messages.js';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { openebs, withCli } from '../../support/cli.js';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { arm, hasFired, startCrashHost, waitForPluginRestart } from '../../support/crash.js';
import { type Result, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  askAdmin,
  cleanUp,
  createVolume,
  driverSocket,
  startIdle,
  startWriter,
  statusOf,
  verifyWritten,
} from '../../support/product.js';
import { canGrowMountedExt4, checkedMib, mibIn, resize, seed, untilGrown } from '../../support/resize.js';

const MIB = 2 ** 20;
const POOLS = '/var/lib/openebs/pools';
const ETCD_DATA = '/var/lib/shared-etcd';

let cluster: Cluster;
/** Has the data, and fail points. */
let storing: LabHost;
/** Runs etcd. */
let other: LabHost;
/** True while the plugin of `storing` waits at a fail point. */
let isStopped = false;

beforeAll(async () => {
  cluster = await startCluster(['resize-other'], () => ({}), { bootScript: withCli() });
  other = cluster.hosts[0]!;
  const settings = { ETCD_ENDPOINTS: `http://${other.address}:2379`, TRASH_KEEP: '1h' };
  storing = await startCrashHost({ name: 'resize-storing', bootScript: withCli() }, ({ address }) => ({
    ...settings,
    TARGET_ADDRESS: address,
  }));
  await untilAlive(other, 2);
});

afterEach(async () => {
  if (isStopped) await reboot();
  for (const host of [other, storing]) await cleanUp(host);
});

afterAll(() => Promise.all([storing.close(), cluster.close()]));

/** A resize whose host has stopped at a fail point. */
interface StoppedResize {
  readonly command: Promise<Result>;
  /** Kills the stopped plugin, and waits for the next one. */
  readonly restart: () => Promise<void>;
}

async function resizeUntil(point: FailPoint, name: string, size: string): Promise<StoppedResize> {
  const socket = await driverSocket(storing);
  arm(storing, { action: 'kill', point });
  const command = openebs(other, `volume resize ${name} ${size}`);
  await waitFor(`the plugin stops ${point}`, () => hasFired(storing));
  isStopped = true;
  const restart = async () => {
    isStopped = false;
    await waitForPluginRestart(storing, await storing.killPlugin(), socket);
  };
  return { command, restart };
}

async function reboot(): Promise<void> {
  isStopped = false;
  await storing.reboot();
}

async function runningOperations(): Promise<OperationMessage[]> {
  const { operations } = JSON.parse(await askAdmin(other, '/v1/operations')) as OperationsMessage;
  return operations.filter(({ state }) => state === 'running');
}

/** Makes a pool on an ext4 of its own. */
async function makePool(pool: string): Promise<void> {
  const disk = `/var/lib/${pool}.img`;
  await storing.shellOk(`truncate -s 900M ${disk}; mkfs.ext4 -q -m 0 ${disk}
    mkdir ${POOLS}/${pool}; mount -o loop ${disk} ${POOLS}/${pool}`);
}

/** Leaves less than the reserve of the pool. Returns a function that frees the space again. */
async function fillPool(pool: string): Promise<() => Promise<void>> {
  const file = `${POOLS}/${pool}/filler`;
  await storing.shellOk(`fallocate -l $(($(stat -f -c "%a * %S" ${POOLS}/${pool}) - 30000000)) ${file}`);
  const free = async () => {
    await storing.shellOk(`rm -f ${file}; sync -f ${POOLS}/${pool}`);
  };
  onTestFinished(free);
  return free;
}

/** Returns the size of the volume's backing file, and the space that it takes, in MiB. */
async function fileMib(name: string): Promise<number[]> {
  const { id } = await statusOf(other, name);
  const printed = await storing.shellOk(`stat -c '%s %b' ${POOLS}/*/${id}/disk.img`);
  const [bytes = 0, blocks = 0] = printed.split(' ').map(Number);
  return [bytes / MIB, Math.floor((blocks * 512) / MIB)];
}

async function copyRecords(from: string, to: string): Promise<void> {
  await cluster.stopEtcd();
  await other.shellOk(`rm -rf ${to}; cp -a ${from} ${to}`);
  await cluster.startEtcd();
}

test('a full pool refuses a resize under a writer, and accepts it when it has space again', async () => {
  await makePool('full');
  await createVolume(storing, 'full', { fs: 'xfs', size: '320M', pool: 'full' });
  const writer = await startWriter(other, 'writer', 'full');
  await writer.waitForPasses(1);
  const free = await fillPool('full');
  const refused = await openebs(other, 'volume resize full 600M');
  expect(refused.code).toBe(1);
  expect(refused.stderr).toEqual(expect.stringContaining('pool full is full'));
  expect((await fileMib('full'))[0]).toBe(320);
  await untilGrown(other, 'full', 320);
  await writer.waitForPasses(1);
  await free();
  await resize(other, 'full', '600M');
  expect(await mibIn(other, 'writer')).toBeGreaterThan(500);
  await writer.finish();
  await verifyWritten(other, 'full');
});

test('an ext4 whose pool fills up in the middle of a resize keeps its data, and grows later', async () => {
  await makePool('late');
  await createVolume(storing, 'late', { size: '64M', pool: 'late' });
  await seed(storing, 'late');
  const { command, restart } = await resizeUntil('before grown replica record', 'late', '300M');
  const free = await fillPool('late');
  await restart();
  expect((await command).stderr).toContain('its file system cannot grow yet');
  expect(await checkedMib(storing, 'late')).toBeLessThan(64);
  await free();
  await resize(other, 'late', '300M');
  expect(await checkedMib(storing, 'late')).toBeGreaterThan(250);
});

test('a thick volume frees the space that it has taken for a size that the pool then refuses', async () => {
  await makePool('thick');
  await createVolume(storing, 'thick', { size: '64M', pool: 'thick', provision: 'thick' });
  await seed(storing, 'thick');
  const { command, restart } = await resizeUntil('before backing file growth', 'thick', '400M');
  expect(await fileMib('thick')).toEqual([64, 400]);
  await fillPool('thick');
  await restart();
  const refused = await command;
  expect(refused.code).toBe(1);
  expect(refused.stderr).toEqual(expect.stringContaining('cannot grow to 400 MiB'));
  expect(await fileMib('thick')).toEqual([64, 64]);
  expect(await checkedMib(other, 'thick')).toBeLessThan(64);
});

test('of resizes from two hosts at once, the largest one that succeeds counts', async () => {
  await createVolume(storing, 'twice', { fs: 'xfs', size: '320M' });
  const writer = await startWriter(other, 'writer', 'twice');
  for (const sizes of [
    [600, 500],
    [700, 800],
    [900, 900],
  ]) {
    const ask = (host: LabHost, index: number) =>
      openebs(host, `volume resize twice ${String(sizes[index])}M`);
    const results = await Promise.all([storing, other].map(ask));
    for (const { stderr } of results.filter(({ code }) => code !== 0))
      expect(stderr).toMatch(/is busy with a resize|cannot shrink/);
    const largest = Math.max(...sizes.filter((_mib, index) => results[index]?.code === 0));
    expect((await fileMib('twice'))[0]).toBe(largest);
    // The log takes 64 MiB.
    expect(await mibIn(other, 'writer')).toBeGreaterThan(largest - 100);
  }
  await writer.finish();
  await verifyWritten(other, 'twice');
});

test('another host lists a resize, and cancels it only before the data grows', async () => {
  await createVolume(storing, 'undo', { size: '64M' });
  const early = await resizeUntil('after resize: checking the data', 'undo', '128M');
  const { id } = (await runningOperations())[0]!;
  const line = new RegExp(`^${id} +resize +undo +${storing.name} +running .* ago .* checking the data$`, 'm');
  expect((await openebs(other, 'operation ls')).stdout).toMatch(line);
  expect(await openebs(other, `operation cancel ${id}`)).toMatchObject({ code: 0, stdout: `${id}\n` });
  await early.restart();
  const canceled = await early.command;
  expect(canceled.code).toBe(1);
  expect(canceled.stderr).toEqual(expect.stringContaining('undo was canceled'));
  expect((await fileMib('undo'))[0]).toBe(64);

  const late = await resizeUntil('before resize: extending the data', 'undo', '128M');
  const refused = await openebs(other, `operation cancel ${(await runningOperations())[0]!.id}`);
  expect(refused.code).toBe(1);
  expect(refused.stderr).toEqual(expect.stringContaining('cannot be canceled'));
  await late.restart();
  expect(await late.command).toMatchObject({ code: 0 });
  await untilGrown(other, 'undo', 128);
});

test('older records learn the sizes from the data, also those from the middle of a resize', async () => {
  await createVolume(storing, 'used', { fs: 'xfs', size: '320M' });
  await createVolume(storing, 'idle', { size: '64M' });
  await seed(storing, 'idle');
  const writer = await startWriter(other, 'writer', 'used');
  const { command, restart } = await resizeUntil('before grown replica record', 'idle', '128M');
  await copyRecords(ETCD_DATA, '/var/lib/older-etcd');
  await restart();
  expect(await command).toMatchObject({ code: 0 });
  await untilAlive(other, 2);
  await resize(storing, 'idle', '300M');
  await resize(storing, 'used', '1G');
  await createVolume(storing, 'newer', { size: '16M' });

  await copyRecords('/var/lib/older-etcd', ETCD_DATA);
  for (const host of [storing, other]) {
    const hasForgotten = async () => !(await host.ok('volume', 'ls', '-q')).includes('newer');
    await waitFor(`${host.name} has read the older records`, hasForgotten);
  }
  await waitFor('the old resize has ended again', async () => (await runningOperations()).length === 0, {
    ignoreErrors: true,
  });
  await untilGrown(other, 'used', 1024);
  await untilGrown(other, 'idle', 300);
  expect(await checkedMib(storing, 'idle')).toBeGreaterThan(250);
  expect((await openebs(other, 'volume resize used 500M')).stderr).toContain('cannot shrink');
  await writer.waitForPasses();
  await resize(other, 'used', '2G');
  expect(await mibIn(other, 'writer')).toBeGreaterThan(1900);
  await writer.finish();
  await verifyWritten(other, 'used');
});

test('a volume that is removed before its file system has grown grows after its restore', async () => {
  await createVolume(storing, 'gone', { size: '64M' });
  await seed(storing, 'gone');
  await startIdle(storing, 'user', 'gone');
  const said = await resize(other, 'gone', '300M');
  expect(said.includes('grows at its next mount')).toBe(!(await canGrowMountedExt4(storing)));
  await storing.ok('rm', '-f', 'user');
  await storing.ok('volume', 'rm', 'gone');
  expect(await openebs(other, 'volume restore gone --as back')).toMatchObject({ code: 0 });
  expect(await checkedMib(other, 'back')).toBeGreaterThan(250);
  await untilGrown(other, 'back', 300);
});

test.each<[string, FailPoint]>([
  ['ext4', 'after resize2fs'],
  ['xfs', 'after resize: extending the file system'],
])('an %s has its size and its data after a power failure %s', async (fs, point) => {
  const name = `power-${fs}`;
  await createVolume(storing, name, { fs, size: '320M' });
  await seed(storing, name);
  const { command } = await resizeUntil(point, name, '1G');
  await reboot();
  expect(await command).toMatchObject({ code: 0 });
  await untilGrown(other, name, 1024);
  expect(await checkedMib(other, name)).toBeGreaterThan(900);
});
