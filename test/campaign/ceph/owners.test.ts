/**
 * Who may delete in a Ceph pool: not a full Ceph, not a host that leaves, not a former cluster. The cases
 * build on each other.
 */
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import type { AnswerOf } from '../../../src/admin/contract.js';
import { installCephClient } from '../../support/ceph-client.js';
import { addCephPool, type LabCeph, RBD_POOL, startCeph } from '../../support/ceph.js';
import { openebs, openebsOk, untilStatus, withCli } from '../../support/cli.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { admin, closeAll, clusterOf, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import {
  askAdmin,
  createVolume,
  NO_TRASH,
  runOn,
  startIdle,
  startProductHost,
  statusOf,
  untilUsable,
} from '../../support/product.js';
import { suspendProcesses } from '../../support/suspension.js';

const DAY_MS = 86_400_000;
const hosts: LabHost[] = [];
let ceph: LabCeph;
/** Has no trash. */
let old: LabHost;
let guest: LabHost;
/** A cluster of its own. */
let next: LabHost;
/** Replaces `next`. */
let heir: LabHost;

async function startHost(name: string, settings = {}): Promise<LabHost> {
  const host = await startProductHost({ name, bootScript: withCli() }, settings);
  hosts.push(host);
  await installCephClient(host);
  return host;
}

/** Returns its RBD image. */
async function createFilled(host: LabHost, name: string): Promise<string> {
  await createVolume(host, name, { pool: 'ceph', size: '32M' });
  await runOn(host, name, `echo ${name} >/data/word; head -c 4M /dev/urandom >/data/more`);
  await waitFor('it is released', async () => (await statusOf(host, name)).attachedTo === '');
  return `openebs-${(await statusOf(host, name)).id}`;
}

beforeAll(async () => {
  ceph = await startCeph();
  old = await startHost('old', NO_TRASH);
  guest = await startHost('guest');
  await joinCluster(guest, await initCluster(old));
  await addCephPool(ceph, [old, guest]);
});

afterAll(async () => {
  await closeAll(hosts);
  await ceph.close();
});

it('a full Ceph deletes a volume for good only with --now', async () => {
  const image = await createFilled(guest, 'full');
  const untilFull = (isFull: boolean) =>
    untilStatus(
      guest,
      'Ceph applies its quota',
      ({ findings }) => findings.some(({ what }) => what.startsWith('is full')) === isFull,
    );
  onTestFinished(async () => {
    await ceph.setQuota(0);
    await untilFull(false);
  });
  await ceph.setQuota(2 ** 20);
  await untilFull(true);
  const { stderr } = await guest.docker('volume', 'rm', 'full');
  expect(await ceph.rbd('ls')).toContain(image);
  expect(stderr).toContain('docker openebs volume rm --now full');
  await openebsOk(guest, 'volume rm --now full');
  expect(await ceph.rbd('ls')).not.toContain(image);
});

it('a host that leaves and is purged takes no volume along, and its trash stays for its TRASH_KEEP', async () => {
  for (const name of ['kept', 'removed']) await createFilled(guest, name);
  await guest.ok('volume', 'rm', 'removed');
  const { node } = await clusterOf(guest);
  const purge = () =>
    guest.shell(`sh ${repository}/plugin/release/uninstall.sh --purge`, { timeoutMs: LONG_WAIT_MS });
  expect((await purge()).stderr).toContain('this host is in a cluster');
  await openebsOk(guest, 'cluster leave --yes');
  expect(await purge()).toMatchObject({ code: 0 });
  expect(await runOn(old, 'kept', 'cat /data/word')).toBe('kept');
  await waitFor('the other host has taken the trash over', async () => {
    return !(await askAdmin(old, '/v1/records?prefix=/openebs/trash/')).includes(`"controller":"${node}"`);
  });
  const { volumes } = await admin<AnswerOf<'GET', '/v1/trash'>>(old, 'GET', '/v1/trash');
  expect(volumes.map(({ expiresAt }) => Math.round((Date.parse(expiresAt) - Date.now()) / DAY_MS))).toEqual([
    3,
  ]);
  await openebsOk(old, 'volume restore removed');
  expect(await runOn(old, 'removed', 'cat /data/word')).toBe('removed');
});

it('an import fences the suspended writer of the former cluster, also if its lock is gone', async () => {
  await openebsOk(old, 'snapshot create kept first');
  const image = await createFilled(old, 'db');
  await startIdle(old, 'app', 'db');
  next = await startHost('next');
  onTestFinished(suspendProcesses(old));
  const [{ address, id, locker }] = JSON.parse(await ceph.rbd('lock', 'ls', '--format=json', image)) as [
    Record<'address' | 'id' | 'locker', string>,
  ];
  await ceph.rbd('lock', 'rm', image, id, locker);
  await waitFor(
    'Ceph has forgotten the client',
    async () => !(await ceph.rbd('status', image)).includes(address),
  );
  await ceph.ceph('osd', 'blocklist', 'rm', address);
  await addCephPool(ceph, [next], { force: true });
  await openebsOk(next, `volume import db --rbd-image ${image}`);
  expect(await ceph.ceph('osd', 'blocklist', 'ls')).toContain(address);
  expect(await runOn(next, 'db', 'cat /data/word')).toBe('db');
});

it.each([
  'snapshot rollback kept@first --yes',
  'snapshot rm kept@first',
  'volume move kept --pool default',
  'volume rm --now kept',
])('the former cluster returns, and "%s" changes nothing', async (command) => {
  await untilUsable(old);
  const image = `openebs-${(await statusOf(old, 'kept')).id}`;
  const snapshots = await ceph.rbd('snap', 'ls', image);
  const { stderr } = await openebs(old, command);
  expect(await ceph.rbd('snap', 'ls', image)).toBe(snapshots);
  expect(stderr).toContain('belongs to another cluster');
});

it('after a state backup is restored elsewhere, a new key locks the former host out', async () => {
  await Promise.all([old.powerOff(), guest.powerOff()]);
  await openebsOk(next, 'snapshot create db first');
  await openebsOk(next, 'cluster state-backup');
  heir = await startHost('heir');
  const file = await next.shellOk('cd /var/lib; ls -t openebs/state-backups/* | head -1');
  cpSync(join(next.lib, file), join(heir.lib, 'state-backup'));
  const { id } = await clusterOf(next);
  await next.powerOff();
  await openebsOk(heir, `cluster state-backup restore /var/lib/state-backup --confirm ${String(id)}`);
  await untilUsable(heir);
  const login = await ceph.addUser('heir', { mon: 'profile rbd', osd: `profile rbd pool=${RBD_POOL}` });
  await addCephPool(ceph, [heir], login);
  await ceph.ceph('auth', 'rm', `client.${ceph.login.user}`);
  await next.powerOn();
  await untilUsable(next);
  expect((await openebs(next, 'snapshot rm db@first')).stderr).toContain('Ceph refuses user');
  await next.powerOff();
  expect(await runOn(heir, 'db', 'cat /data/word')).toBe('db');
  expect(await openebsOk(heir, 'snapshot ls db')).toContain('first');
});

it('"cluster down --purge" deletes the volumes and the trash of its cluster, and then the plugin can be uninstalled', async () => {
  const own = [await createFilled(heir, 'last'), `openebs-${(await statusOf(heir, 'db')).id}`];
  await heir.ok('volume', 'rm', 'last');
  const images = async () => (await ceph.rbd('ls')).trim().split('\n');
  const others = (await images()).filter((image) => !own.some((name) => image.startsWith(name)));
  await openebsOk(heir, `cluster down --purge --force --confirm ${String((await clusterOf(heir)).id)}`);
  expect(await images()).toEqual(others);
  await heir.shellOk(`sh ${repository}/plugin/release/uninstall.sh --purge`, { timeoutMs: LONG_WAIT_MS });
});
