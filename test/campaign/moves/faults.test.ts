/**
 * Moves between two real hosts: in use, under kills and power failures, with full pools, older records and an
 * old cache.
 */
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from 'vitest';
import type { OperationMessage, OperationsMessage } from '../../../src/admin/messages.js';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { arm, disarm, hasFired, killAt, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  askAdmin,
  cleanUp,
  createVolume,
  driverCall,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  startWriter,
  statusOf,
  tryOn,
  verifyWritten,
} from '../../support/product.js';
import { checkedMib, seed } from '../../support/resize.js';
import { inSnapshot, makeSharingPool, POOLS, snapshotOk } from '../../support/snapshots.js';

const ETCD_DATA = '/var/lib/shared-etcd';
const CACHE = '/var/lib/openebs/cache/records.json';

let cluster: Cluster;
/** Has fail points. */
let frail: LabHost;
/** Runs etcd. */
let other: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['move-other'], () => NO_TRASH, { bootScript: withCli() });
  other = cluster.hosts[0]!;
  frail = await startCrashHost({ name: 'move-frail', bootScript: withCli() }, ({ address }) => ({
    ...NO_TRASH,
    ETCD_ENDPOINTS: `http://${other.address}:2379`,
    TARGET_ADDRESS: address,
  }));
  await untilAlive(other, 2);
});

afterEach(async () => {
  disarm(frail);
  // A volume can be removed only after its containers on both hosts.
  for (const host of [other, frail, other]) await cleanUp(host);
});

afterAll(() => Promise.all([frail.close(), cluster.close()]));

async function runningOperations(): Promise<OperationMessage[]> {
  const { operations } = JSON.parse(await askAdmin(other, '/v1/operations')) as OperationsMessage;
  return operations.filter(({ state }) => state === 'running');
}

/** Lists the directories and containers that a host has of a volume, with ID in place of its ID. */
async function partsOn(host: LabHost, id: string): Promise<string[]> {
  const found = await host.shellOk(
    `cd ${POOLS}; ls -d */*${id}* /var/lib/openebs/*/openebs-target-${id} 2>/dev/null || true`,
  );
  return found
    .replaceAll(id, 'ID')
    .replace(/^\/.*\//m, '')
    .split('\n')
    .filter(Boolean)
    .sort();
}

/** Waits until only this pool of this host has something of the volume, and no operation runs. */
async function untilOnlyOn(host: LabHost, name: string, pool = 'default'): Promise<void> {
  const isSettled = async () => {
    const { id } = await statusOf(other, name);
    const own = (await partsOn(host, id)).filter((part) => part !== `${pool}/snapshots-ID`);
    expect(own).toEqual([`${pool}/ID`, 'openebs-target-ID'].sort());
    expect(await partsOn(host === frail ? other : frail, id)).toEqual([]);
    expect(await runningOperations()).toEqual([]);
    expect(await openebsOk(other, `volume ls --filter host=${host.name} --filter pool=${pool} -q`)).toContain(
      name,
    );
    return true;
  };
  await waitFor(`volume ${name} is only on ${host.name}`, isSettled, { ignoreErrors: true, everyMs: 500 });
}

async function waitAt(point: FailPoint, begin: () => Promise<unknown>): Promise<void> {
  arm(frail, { action: 'wait', point });
  void begin().catch(() => undefined);
  await waitFor(`the plugin waits ${point}`, () => hasFired(frail));
}

async function copyRecords(from: string, to: string): Promise<void> {
  await cluster.stopEtcd();
  await other.shellOk(`rm -rf ${to}; cp -a ${from} ${to}`);
  await cluster.startEtcd();
}

/** Restores the older records, and waits until both hosts have read them. */
async function restoreRecords(): Promise<void> {
  await createVolume(other, 'newer', { size: '16M' });
  await copyRecords('/var/lib/older-etcd', ETCD_DATA);
  for (const host of [frail, other]) {
    const hasForgotten = async () => !(await host.ok('volume', 'ls', '-q')).includes('newer');
    await waitFor(`${host.name} has read the older records`, hasForgotten);
  }
}

test('a volume in use is refused, and moves there and back with --restart, with its snapshots', async () => {
  await createVolume(frail, 'db');
  await seed(frail, 'db');
  await startIdle(frail, 'app', 'db', '--stop-timeout', '0');
  await inside(frail, 'app', 'echo old > /data/note');
  await snapshotOk(frail, 'create db first --yes');
  const refused = await openebs(other, `volume move db ${other.name}`);
  expect(refused.code).toBe(1);
  expect(refused.stderr).toEqual(expect.stringContaining(`in use by app on host ${frail.name}`));
  for (const [host, access] of [
    [other, 'iscsi'],
    [frail, 'direct'],
  ] as const) {
    // Nothing syncs this file.
    await inside(frail, 'app', `echo ${access} > /data/note`);
    expect(await openebsOk(other, 'volume move db --restart')).toContain(`of host ${host.name} now`);
    expect(await inside(frail, 'app', 'sha256sum --quiet -c /data/sum; cat /data/note')).toBe(access);
    expect(await statusOf(frail, 'db')).toMatchObject({ access, state: 'ready', error: '' });
    expect(await inSnapshot(host, 'db@first', 'cat note')).toBe('old');
    await untilOnlyOn(host, 'db');
  }
  await openebsOk(other, 'snapshot rollback db@first --restart --yes');
  expect(await inside(frail, 'app', 'cat /data/note')).toBe('old');
});

test('a volume changes its pool, still matches its first options, and survives records from before that', async () => {
  await makeSharingPool(other, 'instant');
  await createVolume(other, 'pooled');
  await seed(other, 'pooled');
  await copyRecords(ETCD_DATA, '/var/lib/older-etcd');
  await waitFor(
    'the host has published its pool',
    async () => (await askAdmin(other, '/v1/nodes')).includes('instant'),
    {
      ignoreErrors: true,
    },
  );
  await openebsOk(other, 'volume move pooled --pool instant');
  await untilOnlyOn(other, 'pooled', 'instant');
  expect(await openebsOk(other, 'volume move pooled --pool instant')).toContain('is there already');
  expect(await driverCall(other, 'Create', { Name: 'pooled', Opts: { size: '1G' } })).toEqual({ Err: '' });
  const writer = await startWriter(frail, 'writer', 'pooled');
  await writer.waitForPasses(1);
  await restoreRecords();
  await untilOnlyOn(other, 'pooled', 'instant');
  await writer.waitForPasses();
  await writer.finish();
  await checkedMib(other, 'pooled');
});

test('records from before a move are corrected under a writer on either host', async () => {
  for (const name of ['near', 'far']) await createVolume(frail, name, { size: '64M' });
  await copyRecords(ETCD_DATA, '/var/lib/older-etcd');
  await untilAlive(other, 2);
  for (const name of ['near', 'far']) await openebsOk(other, `volume move ${name} ${other.name}`);
  const writers = [await startWriter(other, 'writer', 'near'), await startWriter(frail, 'writer', 'far')];
  for (const writer of writers) await writer.waitForPasses(1);
  await restoreRecords();
  for (const name of ['near', 'far']) await untilOnlyOn(other, name);
  for (const writer of writers) {
    await writer.waitForPasses();
    await writer.finish();
  }
  await verifyWritten(frail, 'near');
  await verifyWritten(other, 'far');
});

test('a move goes on after a kill of the old or the new plugin', async () => {
  await createVolume(frail, 'killed', { size: '64M' });
  await seed(frail, 'killed');
  await startIdle(other, 'app', 'killed', '--stop-timeout', '0');
  const rounds: [LabHost, FailPoint][] = [
    [other, 'before move mark'],
    [frail, 'before cutover record'],
    [other, 'after move mark'],
    [frail, 'before acceptReplica'],
    [other, 'before moved replica deletion'],
  ];
  for (const [host, point] of rounds) {
    await inside(other, 'app', `echo ${point} > /data/note`);
    await killAt(frail, point, () => openebsOk(other, `volume move killed ${host.name} --restart`));
    expect(await inside(other, 'app', 'sha256sum --quiet -c /data/sum; cat /data/note')).toBe(point);
    await untilOnlyOn(host, 'killed');
  }
});

test('a move is canceled while its container is stopped, and a full pool refuses it', async () => {
  await createVolume(frail, 'kept', { size: '256M' });
  await startIdle(frail, 'app', 'kept', '--stop-timeout', '0');
  await inside(frail, 'app', 'head -c 100M /dev/urandom > /data/big; sync /data/big');
  await waitAt('before move: copying the changes', () => openebs(other, 'volume move kept --restart'));
  await openebsOk(other, `operation cancel ${(await runningOperations())[0]!.id}`);
  disarm(frail);
  await untilOnlyOn(frail, 'kept');
  await other.shellOk(`mkdir ${POOLS}/tiny; truncate -s 150M /var/lib/tiny.img; mkfs.ext4 -q /var/lib/tiny.img
    mount -o loop /var/lib/tiny.img ${POOLS}/tiny`);
  await waitFor('the host has published its pool', async () =>
    (await askAdmin(frail, '/v1/nodes')).includes('tiny'),
  );
  const refused = await openebs(other, `volume move kept ${other.name} --pool tiny --restart`);
  expect(refused.code).toBe(1);
  expect(refused.stderr).toEqual(expect.stringMatching(/pool tiny (needs|is full)/));
  await untilOnlyOn(frail, 'kept');
  expect(await inside(frail, 'app', 'stat -c %s /data/big')).toBe(String(100 * 2 ** 20));
});

test('a move goes on after a power failure of the new host, which has accepted the data', async () => {
  await createVolume(other, 'power', { size: '64M' });
  await seed(other, 'power');
  await waitAt('before cutover record', () => openebs(other, `volume move power ${frail.name}`));
  await frail.reboot();
  await untilOnlyOn(frail, 'power');
  await checkedMib(frail, 'power');
});

test('the old host mounts no marked data after a power failure, with an old cache and without etcd', async () => {
  await createVolume(frail, 'cached', { size: '64M' });
  await seed(frail, 'cached');
  await frail.shellOk(`cp ${CACHE} /var/lib/old-cache.json`);
  await waitAt('before move record', () => openebs(other, `volume move cached ${other.name}`));
  await cluster.stopEtcd();
  let isEtcdStopped = true;
  onTestFinished(async () => {
    if (isEtcdStopped) await cluster.startEtcd();
  });
  await frail.shellOk(`cp /var/lib/old-cache.json ${CACHE}; sync ${CACHE}`);
  await frail.reboot();
  const refused = await tryOn(frail, 'cached', 'echo stale > /data/sum');
  expect(refused.stderr).toContain('its data here may be outdated');
  isEtcdStopped = false;
  await cluster.startEtcd();
  await untilOnlyOn(other, 'cached');
  await runOn(frail, 'cached', 'sha256sum --quiet -c /data/sum');
});
