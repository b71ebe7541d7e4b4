/**
 * The commands for volumes work the same in a Ceph pool, from any host, and without the host that has used
 * the volume last.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import {
  addLocalRepository,
  backUp,
  expectNoBackupRemains,
  lastOperationEnded,
} from '../../support/backups.js';
import { installCephClient } from '../../support/ceph-client.js';
import { addCephPool, type LabCeph, startCeph } from '../../support/ceph.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { ComposeProject } from '../../support/compose-project.js';
import { arm, disarm, enableFailPoints, hasFired, killAt } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  askAdmin,
  cleanUp,
  createVolume,
  inside,
  runOn,
  runOnceReleased,
  startIdle,
  startWriter,
  statusOf,
  tryOn,
  untilUsable,
} from '../../support/product.js';
import { checkedMib, mibIn, resize, seed } from '../../support/resize.js';
import { heldMsOf, POOLS, snapshotOk, snapshotsOf } from '../../support/snapshots.js';
import { say } from '../../support/say.js';
import { emptyTrash, untilDeleted } from '../../support/trash.js';

const IN_CEPH = { pool: 'ceph', size: '128M' };
const READ = 'cat /data/note';

let ceph: LabCeph;
let cluster: Cluster;
/** Has fail points. */
let one: LabHost;
/** Runs etcd. */
let two: LabHost;
let isOneLost = false;

beforeAll(async () => {
  ceph = await startCeph();
  cluster = await startCluster(['one', 'two'], () => ({ FAILOVER_AFTER: '20s' }), { bootScript: withCli() });
  [one, two] = cluster.hosts as [LabHost, LabHost];
  await enableFailPoints(one);
  await untilUsable(one);
  for (const host of cluster.hosts) await installCephClient(host);
  await addCephPool(ceph, cluster.hosts);
}, 1_200_000);

afterEach(async () => {
  await ceph.mend(one);
  const hosts = isOneLost ? [two] : [one, two];
  for (const host of hosts)
    await host.shellOk('docker ps -a --format {{.Names}} | grep -v ^openebs- | xargs -r docker rm -f');
  await cleanUp(two);
  await emptyTrash(two);
  expect(await ceph.rbd('ls')).toBe('');
  expect(await ceph.rbd('trash', 'ls', '--all')).toBe('');
});

afterAll(async () => {
  await cluster.close();
  await ceph.close();
});

/** Leaves the volume `db` with this note in the container `app` on host one. */
async function startApp(note: string, options: Record<string, string> = IN_CEPH): Promise<void> {
  await createVolume(one, 'db', options);
  await startIdle(one, 'app', 'db', '--stop-timeout', '0');
  await write(note);
}

/** Nothing syncs the file. */
const write = (note: string) => inside(one, 'app', `echo ${note} > /data/note`);
const snapshotNames = async () => (await snapshotsOf(two, 'db')).map(({ name }) => name);

/** `docker volume create` returns after 20 s, also if the clone has no data yet. */
function untilCopied(clone: string): Promise<unknown> {
  return waitFor('the clone has its data', async () => (await statusOf(two, clone)).state === 'ready', {
    everyMs: 1000,
  });
}

async function readClone(from: string): Promise<string> {
  await two.ok('volume', 'create', '-d', 'openebs', '-o', `from=${from}`, 'clone');
  await untilCopied('clone');
  const note = await runOn(two, 'clone', READ);
  await openebsOk(two, 'volume rm --now clone');
  return note;
}

test('a volume in use gets snapshots, clones and a rollback from another host', async () => {
  await startApp('old');
  const writer = await startWriter(one, 'writer', 'db');
  await writer.waitForPasses(1);
  expect(await snapshotOk(two, 'create db first')).toBe('db@first');
  say(`the snapshot has held the writers for ${String(await heldMsOf(two, 'db@first'))} ms`);
  await write('new');
  expect(await readClone('db')).toBe('new');
  await writer.finish();
  expect(await snapshotOk(two, 'ls')).toMatch(/^SNAPSHOT .*\ndb@first .* manual +128 MiB +shared$/);

  expect((await openebs(two, 'snapshot rollback db@first --yes')).stderr).toContain(
    'in use by app on host one',
  );
  const printed = await openebsOk(two, 'snapshot rollback db@first --restart --yes');
  expect(await inside(one, 'app', READ)).toBe('old');
  await expect.poll(() => statusOf(one, 'db')).toMatchObject({ snapshots: 2 });

  // A clone outlives its snapshot and its origin.
  const [kept = ''] = /db@before-rollback-[\d-]+/.exec(printed) ?? [];
  await createVolume(two, 'newer', { from: kept, size: '256M' });
  await untilCopied('newer');
  await snapshotOk(two, `rm ${kept}`);
  expect(await snapshotNames()).toEqual(['first']);
  await one.ok('rm', '-f', 'app', 'writer');
  await openebsOk(two, 'volume rm --now db');
  expect(await runOn(two, 'newer', READ)).toBe('new');
});

test('a volume grows, used or not, keeps that size in a rollback, and returns from the trash', async () => {
  await createVolume(one, 'db', { pool: 'ceph', size: '512M', fs: 'xfs' });
  await seed(one, 'db');
  await snapshotOk(one, 'create db small');
  await resize(two, 'db', '1G');
  await startIdle(one, 'app', 'db');
  expect(await mibIn(one, 'app')).toBeGreaterThan(900);
  await resize(two, 'db', '2G');
  expect(await mibIn(one, 'app')).toBeGreaterThan(1900);
  await one.ok('rm', '-f', 'app');
  await snapshotOk(one, 'rollback db@small --yes');

  await one.ok('volume', 'rm', 'db');
  await untilDeleted(two, 'db');
  await openebsOk(two, 'volume restore db');
  expect(await snapshotNames()).toHaveLength(2);
  await startIdle(two, 'app', 'db');
  await waitFor('the file system has grown again', async () => (await mibIn(two, 'app')) > 1900);
  await checkedMib(two, 'db');
});

test('the rollback of a project restores a volume in Ceph together with one of its host', async () => {
  const shop = new ComposeProject(one, 'srv');
  const volumeIn = (pool: string) => ({ driver: 'openebs:latest', driver_opts: { size: '64M', pool } });
  const app = { image: 'lab', environment: ['WORD=${WORD}'], volumes: ['data:/data', 'files:/files'] };
  shop.write('docker-compose.yml', {
    services: { app },
    volumes: { data: volumeIn('ceph'), files: volumeIn('default') },
  });
  const deploy = async (word: string) => {
    shop.write('.env', `WORD=${word}`);
    expect(await one.compose(shop.directory, 'up', '-d', '-t', '0')).toMatchObject({ code: 0 });
    await inside(one, await shop.containers(), `echo ${word} >/data/note; echo ${word} >/files/note`);
  };
  await deploy('old');
  await openebsOk(one, 'project snapshot shop good --yes');
  await deploy('new');
  await openebsOk(one, 'project rollback shop --yes');
  expect(await inside(one, await shop.containers(), 'echo $WORD; cat /data/note /files/note')).toBe(
    'old\nold\nold',
  );
});

test('a volume in use is backed up, verified, and restored in place and under another name', async () => {
  const repository = await addLocalRepository(one);
  await startApp('saved');
  await backUp(two, 'db');
  await expectNoBackupRemains(one);
  expect(await repository.run('restic dump latest /data/note')).toBe('saved');
  await write('later');
  await openebsOk(one, 'backup verify db');
  await openebsOk(one, 'backup restore db --as copy');
  expect((await statusOf(two, 'copy')).pool).toBe('ceph');
  expect(await runOn(two, 'copy', READ)).toBe('saved');
  await openebsOk(one, 'backup restore db --restart');
  expect(await inside(one, 'app', READ)).toBe('saved');
  expect(await readClone(`db@${(await snapshotNames()).join()}`)).toBe('later');
});

test('a volume in use moves into Ceph with its snapshots, and out of it to another host', async () => {
  await startApp('old', { size: '128M' });
  const { id } = await statusOf(one, 'db');
  await snapshotOk(one, 'create db first --yes');
  await inside(one, 'app', 'head -c 20M /dev/urandom > /data/big; sha256sum /data/big > /data/sum');
  expect(await openebsOk(two, 'volume move db --pool ceph --restart')).toContain('is in pool ceph now');
  expect(await statusOf(one, 'db')).toMatchObject({
    pool: 'ceph',
    node: '',
    access: 'shared',
    state: 'ready',
  });
  await inside(one, 'app', 'sha256sum -c /data/sum');
  expect(await one.shellOk(`ls ${POOLS}/default; docker ps -a --filter name=openebs-target`)).not.toContain(
    id,
  );
  expect(await readClone('db@first')).toBe('old');

  await write('new');
  await openebsOk(one, 'volume move db two --pool default --restart');
  expect(await inside(one, 'app', `sha256sum --quiet -c /data/sum; ${READ}`)).toBe('new');
  expect((await statusOf(one, 'db')).access).toBe('iscsi');
  expect(await ceph.rbd('ls')).toBe('');
  expect(await readClone('db@first')).toBe('old');
});

test('a volume that its small pool has limited has its whole size in Ceph', async () => {
  const freeMib = async () => Number(await runOn(one, 'db', 'echo $(($(stat -f -c "%a * %S" /data) >> 20))'));
  await openebsOk(one, 'pool create small --size 512M');
  await createVolume(one, 'db', { pool: 'small', size: '2G' });
  expect(await freeMib()).toBeLessThan(512);
  await openebsOk(one, 'volume move db --pool ceph');
  expect(await freeMib()).toBeGreaterThan(1700);
});

test('moves and a rollback go on after the plugin is killed in the middle of them', async () => {
  await startApp('old', { size: '64M' });
  await snapshotOk(one, 'create db first --yes');
  await write('new');
  const steps = [
    ['before image adoption', 'volume move db --pool ceph', 'new'],
    ['after image rollback', 'snapshot rollback db@first --yes', 'old'],
    ['before move record', 'volume move db --pool default', 'old'],
  ] as const;
  for (const [point, command, note] of steps) {
    await killAt(one, point, () => openebs(one, `${command} --restart`));
    expect(await lastOperationEnded(two)).toMatchObject({ state: 'succeeded' });
    expect(await inside(one, 'app', READ)).toBe(note);
  }
});

test('a host that loses Ceph in the middle of a move goes on using its volumes, and finishes the move later', async () => {
  await startApp('kept', { size: '64M' });
  await inside(one, 'app', 'sync /data/note');
  arm(one, { action: 'wait', point: 'before job program', hit: 1 });
  const moving = openebs(one, 'volume move db --pool ceph --restart');
  await waitFor('the receiver is about to start', () => hasFired(one));
  await ceph.cut(one);
  disarm(one);
  await createVolume(one, 'other', { size: '64M' });
  await snapshotOk(one, 'create other --yes');
  await openebsOk(one, 'volume rm --now other');
  await runOn(one, 'db', 'echo later > /data/note');
  await ceph.mend(one);
  await moving;
  await waitFor(
    'the move has ended',
    async () => !(await askAdmin(two, '/v1/operations')).includes('"running"'),
  );
  expect((await statusOf(one, 'db')).pool).toBe('ceph');
  expect(await inside(one, 'app', READ)).toBe('later');
});

test('a drained host keeps no Ceph volume, and its loss in the middle of a snapshot stops no service', async () => {
  await startApp('kept');
  expect(await openebsOk(two, 'host drain one --move')).toContain('its containers still use db');
  await snapshotOk(two, 'create db first');
  arm(one, { action: 'wait', point: 'before snapshot commit', hit: 1 });
  const taking = openebs(two, 'snapshot create db lost');
  await waitFor('the snapshot is captured', () => hasFired(one));
  await one.powerOff();
  isOneLost = true;
  await untilAlive(two, 1);
  expect(await snapshotNames()).toEqual(['first']);
  expect((await taking).stderr).toContain('canceled');

  await waitFor(
    'the volume is taken over',
    async () => (await tryOn(two, 'db', 'echo new > /data/note')).code === 0,
  );
  await openebsOk(two, 'volume update db -o snapshots=hourly:2');
  await openebsOk(two, 'host rm one');
  await waitFor('the schedule has taken a snapshot', async () => (await snapshotNames()).length === 2, {
    everyMs: 2000,
  });
  await snapshotOk(two, 'rollback db@first --yes');
  expect(await runOnceReleased(two, 'db', READ)).toBe('kept');
});
