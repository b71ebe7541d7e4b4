/** Volumes that one host requests and another host stores, also while the other host fails. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import type { NodesMessage } from '../../../src/admin/messages/nodes.js';
import { openebsOk, withCli } from '../../support/cli.js';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { LONG_WAIT_MS, type Result, sleep, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import { admin } from '../../support/forming.js';
import {
  createVolume,
  disablePlugin,
  NO_TRASH,
  recordsOf,
  runOn,
  statusOf,
  cleanUp,
} from '../../support/product.js';

let cluster: Cluster;
let one: LabHost;
let two: LabHost;
let three: LabHost;

beforeAll(async () => {
  cluster = await startCluster(
    ['one', 'two', 'three'],
    (host) => ({
      ...NO_TRASH,
      NODE_ID: host.name,
      NODE_LABELS: `name=${host.name}`,
    }),
    { bootScript: withCli() },
  );
  [one, two, three] = cluster.hosts as [LabHost, LabHost, LabHost];
});

afterEach(async () => {
  await cleanUp(one);
  for (const host of [one, two, three])
    await waitFor(
      `${host.name} has no files or containers of volumes`,
      async () => (await leftOn(host)) === '',
      { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
    );
  // A host checks every 15 s which volumes it can detach.
  await waitFor(
    'all records of volumes are removed',
    async () => {
      const records = await recordsOf(three);
      return !records.some(({ key }) => /\/(volumes|targets|attachments|evictions)\//.test(key));
    },
    { everyMs: 1000 },
  );
});

afterAll(() => cluster.close());

/** Lists files and containers of volumes. */
function leftOn(host: LabHost): Promise<string> {
  return host.shellOk(
    `find /var/lib/openebs/pools -mindepth 2 -maxdepth 2 ! -name '.*'; docker ps -a --format '{{.Names}}' | grep '^openebs-' | grep -vx openebs-keeper || true`,
  );
}

const create = (host: LabHost, name: string, ...options: readonly string[]): Promise<Result> =>
  host.docker(
    ...['volume', 'create', '-d', 'openebs', '-o', 'size=100M'],
    ...options.flatMap((option) => ['-o', option]),
    name,
  );

async function succeeds(creating: Promise<Result>): Promise<void> {
  const { code, stderr } = await creating;
  expect(code).toBe(0);
  expect(stderr).toBe('');
}

test('a volume can be created on another host even if the plugin of that host is killed meanwhile', async () => {
  for (const afterMs of [20, 80, 160, 300, 500]) {
    const name = `killed-${String(afterMs)}`;
    const creating = create(one, name, 'node=two');
    await sleep(afterMs);
    await two.killPlugin();
    const { code, stderr } = await creating;
    if (code !== 0) {
      // The plugin's heartbeat expired before the plugin had restarted.
      expect(stderr).toContain('host two is unavailable; try again');
      await untilAlive(three, 3);
      await succeeds(create(one, name, 'node=two'));
    }
    expect((await statusOf(one, name)).node).toBe('two');
    await runOn(one, name, 'echo x > /data/x; sync /data/x');
    await one.ok('volume', 'rm', name);
  }
});

test.each([
  ['loses its power', (host: LabHost) => host.powerOff(), (host: LabHost) => host.powerOn()],
  ['is cut off', (host: LabHost) => host.cut(), (host: LabHost) => host.mend()],
])(
  'if a host %s while creating a volume, the next host creates the volume, and the first host cleans up when it returns',
  async (_how, fail, mend) => {
    // A suspended plugin cannot finish the volume.
    await two.shellOk(`kill -STOP ${String(await two.pluginPid())}`);
    // The constraints exclude "one" and prefer "two".
    const creating = create(one, 'db', 'constraint=name!=one,name==~two');
    await sleep(500);
    await fail(two);
    await succeeds(creating);
    expect((await statusOf(one, 'db')).node).toBe('three');
    const refused = await create(one, 'more', 'node=two');
    expect(refused.stderr).toMatch(/no host can store volume more.*two: has been unavailable for \d+ s/s);
    await mend(two);
    await two.shell(`kill -CONT ${String(await two.pluginPid())}`);
    await untilAlive(three, 3);
    await succeeds(create(one, 'more', 'node=two'));
  },
);

test('a host with a full pool rejects a volume, and another host stores it', async () => {
  const pool = '/var/lib/openebs/pools/small';
  const untilKnown = (node: string) =>
    waitFor(
      `host "one" knows the pool of "${node}"`,
      async () => {
        const { nodes } = await admin<NodesMessage>(one, 'GET', '/v1/nodes');
        return nodes.some(({ id, pools }) => id === node && 'small' in pools);
      },
      { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
    );
  await three.shellOk(`mkdir ${pool}`);
  await disablePlugin(two);
  await two.shellOk(`mkdir ${pool}; mount -t tmpfs -o size=200M openebs-volatile ${pool}`);
  await two.ok('plugin', 'enable', 'openebs');
  await untilKnown('two');
  await succeeds(create(one, 'early', 'pool=small', 'node=two'));
  await two.shell(`dd if=/dev/zero of=${pool}/filler bs=1M count=300 2>/dev/null`);
  const refused = await create(one, 'db', 'pool=small', 'node=two');
  expect(refused.stderr).toMatch(/two: pool small is full/);
  await untilKnown('three');
  // "one" does not know yet that the pool of "two" is full.
  await succeeds(create(one, 'db', 'pool=small', 'constraint=name!=one,name==~two'));
  expect((await statusOf(one, 'db')).node).toBe('three');
  await one.ok('volume', 'rm', 'early', 'db');
  await disablePlugin(two);
  await two.shellOk(`umount ${pool}; rmdir ${pool}`);
  await two.ok('plugin', 'enable', 'openebs');
  await untilAlive(three, 3);
  await three.shellOk(`rm -r ${pool}`);
});

test('creates and moves can use a new pool or a larger disk at once', async () => {
  const [first, second] = ['/var/lib/openebs/pools/first', '/var/lib/openebs/pools/second'];
  const onTwo = ['pool=first', 'constraint=name==two'];
  expect((await create(one, 'db', ...onTwo)).stderr).toContain('two: has no pool first');
  await two.shellOk(`mkdir ${first}; mount -t tmpfs -o size=80M openebs-volatile ${first}`);
  expect((await create(one, 'db', ...onTwo)).stderr).toMatch(/two: has .* available in pool first/);
  await two.shellOk(`mount -o remount,size=600M ${first}`);
  await succeeds(create(one, 'db', ...onTwo));

  await two.shellOk(`mkdir ${second}`);
  await openebsOk(one, 'volume move db --pool second');
  await three.shellOk(`mkdir ${second}`);
  await openebsOk(one, 'volume move db');
  expect(await statusOf(one, 'db')).toMatchObject({ node: 'three', pool: 'second' });
});

test('parallel creates of one name for different hosts create one volume, and repeated creates succeed', async () => {
  for (let round = 0; round < 5; round += 1) {
    const all = () =>
      Promise.all([create(one, 'db', 'node=two'), create(two, 'db', 'node=three'), create(three, 'db')]);
    await all();
    for (const result of await all()) {
      expect(result.code).toBe(0);
      expect(result.stderr).toBe('');
    }
    const { node } = await statusOf(one, 'db');
    for (const host of [two, three]) expect((await statusOf(host, 'db')).node).toBe(node);
    await runOn(one, 'db', 'echo x > /data/x');
    await one.ok('volume', 'rm', 'db');
  }
});

test('affinity places a volume beside another volume or a container, and default options apply to creates without options', async () => {
  await createVolume(one, 'db', { size: '100M', node: 'two' });
  await succeeds(create(three, 'near', 'affinity=volume==db'));
  expect((await statusOf(one, 'near')).node).toBe('two');
  await three.ok('run', '-d', '--name', 'web', '--network', 'none', 'lab', 'sleep', '600');
  await waitFor('the scheduler knows the container', async () => {
    const { code } = await create(one, 'beside', 'affinity=container==web');
    return code === 0 && (await statusOf(one, 'beside')).node === 'three';
  });
  await admin(one, 'POST', '/v1/placement', { options: 'strategy=spread constraint=name==three' });
  await waitFor('host "two" uses the default options', async () => {
    const hosts = await admin<{ hosts: { host: string }[] }>(two, 'POST', '/v1/schedule', {});
    return hosts.hosts[0]?.host === 'three';
  });
  await succeeds(create(two, 'default'));
  expect((await statusOf(one, 'default')).node).toBe('three');
  await admin(one, 'POST', '/v1/placement', { options: '' });
  await three.ok('rm', '-f', 'web');
});

test('a user-defined scheduler chooses the host, and the built-in scheduler replaces it while it is unavailable', async () => {
  mkdirSync(join(one.run, 'scheduler'), { recursive: true });
  const node = join(repository, 'node_modules/.bin/node');
  const program = join(repository, 'docs/examples/scheduler-plugin.ts');
  const scheduler = one.spawn(node, [program, '/run/scheduler/socket']);
  await waitFor('the scheduler listens', () => scheduler.output().includes('listens'));
  await disablePlugin(one);
  await one.ok('plugin', 'set', 'openebs', 'SCHEDULER=unix:/run/scheduler/socket');
  await one.ok('plugin', 'enable', 'openebs');
  const explained = await waitFor(
    'the plugin uses the scheduler',
    () => admin<{ hosts: { reason: string }[] }>(one, 'POST', '/v1/schedule', {}),
    { ignoreErrors: true },
  );
  expect(explained.hosts[0]?.reason).toMatch(/GiB free$/);
  await succeeds(create(one, 'db'));
  await scheduler.stop();
  await succeeds(create(one, 'more'));
  await waitFor('the plugin reports that the scheduler is unavailable', async () => {
    const { problems } = await admin<{ problems: Record<string, string> }>(one, 'GET', '/v1/health');
    return problems['scheduler']?.includes('the built-in scheduler decides instead');
  });
  await one.ok('volume', 'rm', 'db', 'more');
  await disablePlugin(one);
  await one.ok('plugin', 'set', 'openebs', 'SCHEDULER=');
  await one.ok('plugin', 'enable', 'openebs');
});
