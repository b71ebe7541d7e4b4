/**
 * Ceph volumes when space, hosts, pools or the whole cluster come to an end. The cases build on each other.
 */
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { addLocalRepository, backUp } from '../../support/backups.js';
import { installCephClient } from '../../support/ceph-client.js';
import { addCephPool, type LabCeph, RBD_POOL, startCeph } from '../../support/ceph.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { ComposeProject } from '../../support/compose-project.js';
import { arm, disarm, hasFired, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import { closeAll, clusterOf, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, inside, runOn, startIdle, statusOf, untilUsable } from '../../support/product.js';
import { snapshotsOf } from '../../support/snapshots.js';

const MIB = 2 ** 20;
/** What a rollback leaves free in a small pool. */
const RESERVE_MIB = 192;
const DATA_MIB = 100;
const hosts: LabHost[] = [];
let ceph: LabCeph;
let main: LabHost;
let guest: LabHost;
let shop: ComposeProject;

async function startHost(name: string): Promise<LabHost> {
  const host = await startCrashHost({ name, bootScript: withCli() });
  hosts.push(host);
  await untilUsable(host);
  await installCephClient(host);
  return host;
}

beforeAll(async () => {
  ceph = await startCeph();
  [main, guest] = await Promise.all([startHost('main'), startHost('guest')]);
  await joinCluster(guest, await initCluster(main));
  await addCephPool(ceph, [main, guest]);
  await ceph.rbd('namespace', 'create', `${RBD_POOL}/other`);
  await addCephPool(ceph, [main, guest], { name: 'other', namespace: 'other' });
}, 1_200_000);

afterAll(async () => {
  await closeAll(hosts);
  await ceph.close();
});

/** Leaves room for the data of one volume of the shop, but not for twice as much. */
async function limitSpace(): Promise<void> {
  let storedBytes = 0;
  await waitFor('Ceph has counted the data', async () => {
    storedBytes = await ceph.storedBytes();
    return storedBytes >= 2 * DATA_MIB * MIB;
  });
  onTestFinished(() => ceph.setQuota(0));
  await ceph.setQuota(storedBytes + (RESERVE_MIB + 1.6 * DATA_MIB) * MIB);
}

it('the rollback of a project is refused unless Ceph has room for all its volumes together', async () => {
  shop = new ComposeProject(main, 'srv');
  const volume = { driver: 'openebs:latest', driver_opts: { size: '144M', pool: 'ceph' } };
  shop.write('docker-compose.yml', {
    services: { app: { image: 'lab', volumes: ['a:/a', 'b:/b'], stop_grace_period: '0s' } },
    volumes: { a: volume, b: volume },
  });
  expect(await main.compose(shop.directory, 'up', '-d')).toMatchObject({ code: 0 });
  const fill = `head -c ${String(DATA_MIB)}M /dev/urandom >/a/file; cat /a/file >/b/file`;
  await inside(main, await shop.containers(), fill);
  await openebsOk(main, 'project snapshot shop good --yes');
  await inside(main, await shop.containers(), 'touch /a/later /b/later');
  await limitSpace();
  expect((await openebs(main, 'project rollback shop --yes')).stderr).toContain('all of them together');
  await inside(main, await shop.containers(), 'rm /a/later /b/later');
  await openebsOk(main, 'snapshot rollback shop_b@good --restart --yes');
});

it('a restore in place is refused unless Ceph also has room to undo it', async () => {
  await addLocalRepository(main);
  await backUp(main, 'shop_a');
  await limitSpace();
  expect((await openebs(main, 'backup restore shop_a --restart')).stderr).toContain('has room for');
});

it('a move into Ceph keeps the snapshots that somebody deletes from its unfinished image', async () => {
  await main.ok('rm', '-f', await shop.containers());
  await createVolume(main, 'moving', { size: '32M', node: 'main' });
  await runOn(main, 'moving', 'touch /data/file');
  await openebsOk(main, 'snapshot create moving first');
  const { id } = await statusOf(main, 'moving');
  arm(main, { action: 'wait', point: 'before end of transfer pass' });
  const move = openebsOk(main, 'volume move moving --pool ceph');
  await waitFor('the data has arrived', () => hasFired(main));
  await ceph.rbd('snap', 'purge', `openebs-${id}.incoming`);
  disarm(main);
  await move;
  expect((await snapshotsOf(main, 'moving')).map(({ name }) => name)).toEqual(['first']);
});

it('a host cannot leave in the middle of its rollback', async () => {
  await createVolume(guest, 'db', { pool: 'other', size: '32M' });
  await runOn(guest, 'db', 'echo old >/data/word');
  await openebsOk(guest, 'snapshot create db old');
  await runOn(guest, 'db', 'echo new >/data/word');
  await waitFor('it is released', async () => (await statusOf(guest, 'db')).attachedTo === '');
  arm(guest, { action: 'wait', point: 'before image rollback' });
  const rollback = openebs(guest, 'snapshot rollback db@old --yes');
  await waitFor('the rollback has begun', () => hasFired(guest));
  const { stderr } = await openebs(guest, 'cluster leave --yes');
  disarm(guest);
  expect(stderr).toContain('docker openebs operation cancel');
  expect(await rollback).toMatchObject({ code: 0 });
  expect(await runOn(guest, 'db', 'cat /data/word')).toBe('old');
});

it('a pool that is lost together with a host can be removed, and its trash returns under another name', async () => {
  await createVolume(main, 'removed', { pool: 'other', size: '32M' });
  await runOn(main, 'removed', 'echo kept >/data/word');
  await main.ok('volume', 'rm', 'removed');
  await startIdle(guest, 'app', 'db');
  await guest.powerOff();
  await waitFor('the host is removed', async () => (await openebs(main, 'host rm guest')).code === 0, {
    everyMs: 2000,
  });
  await ceph.cut(main);
  await openebsOk(main, 'pool rm --force other').finally(() => ceph.mend(main));
  await addCephPool(ceph, [main], { name: 'renamed', namespace: 'other' });
  const isListed = async () => (await openebsOk(main, 'volume ls --deleted')).includes('removed');
  await waitFor('the trash is found', isListed, { everyMs: 2000, timeoutMs: 420_000 });
  await openebsOk(main, 'volume restore removed');
  expect(await runOn(main, 'removed', 'cat /data/word')).toBe('kept');
});

it('"cluster down --purge" ends although two Ceph pools hang, and says that data may stay there', async () => {
  await waitFor('it is released', async () => (await statusOf(main, 'removed')).attachedTo === '');
  const { id } = await clusterOf(main);
  ceph.pauseOsd();
  onTestFinished(() => {
    ceph.resumeOsd();
  });
  expect(await openebsOk(main, `cluster down --purge --force --confirm ${String(id)}`)).toContain('rbd ls');
});
