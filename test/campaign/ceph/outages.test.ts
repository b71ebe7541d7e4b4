/**
 * A mounted volume while Ceph is full, is away when Docker stops, or gets other monitors. The cases build on
 * each other.
 */
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import { installCephClient } from '../../support/ceph-client.js';
import { addCephPool, type LabCeph, RBD_POOL, startCeph } from '../../support/ceph.js';
import { openebs, openebsOk, untilStatus, withCli } from '../../support/cli.js';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { waitFor } from '../../support/exec.js';
import { type LabHost, liveRestore } from '../../support/lab.js';
import {
  createVolume,
  inside,
  runOn,
  runOnceReleased,
  startIdle,
  startWriter,
  statusOf,
  untilUsable,
  verifyWritten,
} from '../../support/product.js';
import { resize, untilGrown } from '../../support/resize.js';
import { snapshotsOf } from '../../support/snapshots.js';

const POOL = { namespace: 'team' };
const VOLUME = { pool: 'ceph', size: '128M' };

let ceph: LabCeph;
let cluster: Cluster;
let one: LabHost;
/** Runs etcd. */
let two: LabHost;

beforeAll(async () => {
  [ceph, cluster] = await Promise.all([
    startCeph({ isDurable: true }),
    startCluster(['one', 'two'], () => ({ DRAIN_TIMEOUT: '30s' }), { bootScript: withCli() }),
  ]);
  [one, two] = cluster.hosts as [LabHost, LabHost];
  for (const host of cluster.hosts) await installCephClient(host);
  await ceph.rbd('namespace', 'create', `${RBD_POOL}/${POOL.namespace}`);
  // An OSD is never full below these two limits.
  for (const limit of ['nearfull', 'backfillfull']) await ceph.ceph('osd', `set-${limit}-ratio`, '0.0001');
  await addCephPool(ceph, cluster.hosts, POOL);
  await createVolume(one, 'db', VOLUME);
  await startIdle(one, 'app', 'db', '--restart=always');
}, 1_200_000);

afterEach(async () => {
  await Promise.all([ceph.mend(one), ceph.setQuota(0), ceph.ceph('osd', 'set-full-ratio', '0.95')]);
});

afterAll(async () => {
  await cluster.close();
  await ceph.close();
});

function write(text: string): string {
  return `echo ${text} | dd of=/data/file bs=4k conv=sync,notrunc,fsync oflag=direct status=none`;
}
const READ = 'head -n 1 /data/file';

/** Returns when the write waits for Ceph. The returned function waits for its exit code. */
async function startWrite(container: string, text: string): Promise<() => Promise<string>> {
  await one.ok('exec', '-d', container, 'sh', '-c', `${write(text)}; echo $? >/tmp/${text}`);
  const waiting =
    'read reads writes </sys/dev/block/$(stat -c %Hd:%Ld /data)/inflight; echo $((reads + writes))';
  await waitFor('the write waits', async () => {
    const code = await inside(one, container, `cat /tmp/${text} 2>/dev/null || true`);
    if (code !== '') throw new Error(`it has ended with exit code ${code}`);
    return Number(await inside(one, container, waiting)) > 0;
  });
  const result = () => inside(one, container, `grep . /tmp/${text}`);
  return () => waitFor('the write has ended', result, { ignoreErrors: true });
}

const readInApp = () => waitFor('the container runs', () => inside(one, 'app', READ), { ignoreErrors: true });
const blocklist = () => ceph.ceph('osd', 'blocklist', 'ls');
const namesOfSnapshots = async (volume: string) => (await snapshotsOf(one, volume)).map(({ name }) => name);

it.each([
  {
    cause: 'bytes',
    fill: `pool set-quota ${RBD_POOL} max_bytes 1`,
    remedy: `pool set-quota ${RBD_POOL} max_bytes SIZE`,
  },
  { cause: 'disk', fill: 'set-full-ratio 0.0001', remedy: 'set-full-ratio 0.96' },
])(
  'a Ceph that is full ($cause) refuses what would wait, and its advice works',
  async ({ cause, fill, remedy }) => {
    const [idle, removed] = [`${cause}-idle`, `${cause}-removed`];
    for (const volume of [idle, removed]) await createVolume(one, volume, VOLUME);
    await runOn(one, idle, write('first'));
    for (const volume of ['db', idle]) await openebsOk(one, `snapshot create ${volume} old --yes`);
    await ceph.ceph('osd', ...fill.split(' '));
    await waitFor('the pool is full', () => ceph.isFull(), { everyMs: 1000 });
    const resultOfWrite = await startWrite('app', cause);

    const advice = `"ceph osd ${remedy}"`;
    await untilStatus(two, 'it says so', ({ findings }) =>
      findings.some(({ what }) => what.startsWith('is full')),
    );
    expect((await openebs(two, 'status')).stdout.replaceAll(/\s+/g, ' ')).toContain(advice);
    for (const words of [
      'snapshot rm db@old',
      'snapshot create db new --yes',
      'snapshot rollback db@old --restart --yes',
      'volume resize db 256M',
    ])
      expect.soft((await openebs(two, words)).stderr, words).toContain(advice);
    expect((await openebs(two, `volume rm ${removed}`)).stderr).toContain(`volume rm --now ${removed}`);
    await openebsOk(two, `snapshot rm ${idle}@old`);
    for (const volume of [idle, removed]) await openebsOk(two, `volume rm --now ${volume}`);

    await ceph.ceph('osd', ...remedy.replace('SIZE', '10G').split(' '));
    expect(await resultOfWrite()).toBe('0');
    expect(await ceph.rbd('ls', '--namespace', POOL.namespace)).toBe(
      `openebs-${(await statusOf(one, 'db')).id}`,
    );
    // A refused removal must not happen later.
    expect(await namesOfSnapshots('db')).toEqual(['old']);
    await openebsOk(two, 'snapshot rm db@old');
  },
);

it('a write waits for Ceph through a "docker stop" of its container, and is not lost', async () => {
  await inside(one, 'app', write('before'));
  await ceph.cut(one);
  await startWrite('app', 'waited');
  // Docker gives up later than a stopping initiator would.
  expect((await one.docker('stop', '-t', '20', 'app')).stderr).toContain('did not receive an exit event');
  await ceph.mend(one);
  await one.ok('wait', 'app');
  await one.ok('start', 'app');
  expect(await readInApp()).toBe('waited');
});

it('Docker stops without Ceph before the end of the drain time, and keeps each acknowledged write', async () => {
  const initiator = `openebs-initiator-${(await statusOf(one, 'db')).id}`;
  await inside(one, 'app', write('acknowledged'));
  await ceph.cut(one);
  await one.ok('exec', '-d', 'app', 'sh', '-c', 'head -c 8M /dev/urandom >/data/dirty');
  const resultOfWrite = await startWrite('app', 'waiting');
  await one.stopEngine();
  const log = `cat /var/lib/docker/containers/*/*-json.log | grep initiator:`;
  const printed = await one.shellOk(log);
  // With live-restore, the containers go on, and the write keeps waiting.
  expect(printed.includes('giving up the writes that wait'), `${initiator}: ${printed}`).toBe(!liveRestore);
  expect(printed).not.toContain('did not stop within');
  await ceph.mend(one);
  await one.startEngine();
  await untilUsable(one);
  if (liveRestore) expect(await resultOfWrite()).toBe('0');
  // The kernel may still send a write that was in its socket.
  expect(await readInApp()).toMatch(liveRestore ? /^waiting$/ : /^(acknowledged|waiting)$/);
});

it('all clients follow monitors that are replaced one after another, also after a reboot', async () => {
  await createVolume(two, 'other', VOLUME);
  await runOn(two, 'other', write('first'));
  const before = await blocklist();
  await ceph.replaceMonitor();
  await inside(one, 'app', write('second'));
  const port = /:(\d+)/.exec(ceph.monitors.replace('v2:', ''))?.[0] ?? '';
  for (const host of cluster.hosts) {
    const isCached = `grep -qF '${ceph.address}${port}' /var/lib/openebs/cache/records.json`;
    await waitFor(`${host.name} knows the monitor`, async () => (await host.shell(isCached)).code === 0);
  }
  expect(await runOn(two, 'other', READ)).toBe('first');
  await openebsOk(one, 'snapshot create db followed --yes');
  expect(await blocklist()).toBe(before);
  await one.reboot();
  expect(await readInApp()).toBe('second');
});

it('a mounted volume goes on without an error when "pool create" names monitors that no client has seen', async () => {
  await untilUsable(one);
  await createVolume(one, 'busy', { pool: 'ceph', fs: 'xfs' });
  const writer = await startWriter(one, 'writer', 'busy');
  await writer.waitForPasses(1);
  await createVolume(one, 'broken', VOLUME);
  await startIdle(one, 'victim', 'broken');
  await ceph.moveMonitor();
  const [resultOfWrite, resultOfVictim] = [
    await startWrite('app', 'moved'),
    await startWrite('victim', 'stale'),
  ];
  // Whoever has broken the lock may have written. So what this host has cached is stale.
  const image = `${RBD_POOL}/${POOL.namespace}/openebs-${(await statusOf(one, 'broken')).id}`;
  const [lock] = JSON.parse(await ceph.rbd('lock', 'ls', '--format=json', image)) as [
    { id: string; locker: string },
  ];
  await ceph.rbd('lock', 'rm', image, lock.id, lock.locker);

  await addCephPool(ceph, [two], POOL);
  expect(await resultOfWrite()).toBe('0');
  expect(await resultOfVictim()).not.toBe('0');
  await writer.waitForPasses();
  await openebsOk(two, 'snapshot create busy moved --yes');
  await resize(two, 'busy', '2G');
  await untilGrown(one, 'busy', 2048);
  const before = await blocklist();
  await writer.finish();
  await one.ok('rm', '-f', 'writer', 'app');
  await verifyWritten(one, 'busy');
  expect(await runOnceReleased(two, 'db', READ)).toBe('moved');
  // The new clients have closed their images.
  expect(await blocklist()).toBe(before);
});
