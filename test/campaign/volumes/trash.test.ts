/** The trash on a real host: killed at its steps, in pools that run short, with older records, and with Compose. */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import type { TrashMessage } from '../../../src/admin/messages/trash.js';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { openebs, withCli } from '../../support/cli.js';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import { arm, killAtFailPoint, startCrashHost, waitForPluginRestart } from '../../support/crash.js';
import { LONG_WAIT_MS, failure, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import {
  askAdmin,
  cleanUp,
  createVolume,
  disablePlugin,
  driverSocket,
  runOn,
  statusOf,
} from '../../support/product.js';

const POOLS = '/var/lib/openebs/pools';

let host: LabHost;

beforeAll(async () => {
  // Without etcd the records are one directory, which a test can put back.
  host = await startCrashHost(
    { name: 'trash', bootScript: withCli() },
    { TRASH_KEEP: '3d', CLUSTER: 'none' },
  );
});

afterEach(async () => {
  if ((await host.ok('plugin', 'ls', '-q')) === '') return;
  await cleanUp(host);
  for (const { id } of await deleted()) await command(`volume rm --now ${id}`);
  expect(await host.shellOk(`find ${POOLS} -name disk.img -o -name 'deleted-*'`)).toBe('');
});

afterAll(async () => {
  await host.close();
});

async function command(words: string): Promise<string> {
  const result = await openebs(host, words);
  if (result.code !== 0) throw new Error(failure(`docker openebs ${words}`, result));
  return result.stdout.trim();
}

async function deleted(): Promise<TrashMessage['volumes']> {
  return (JSON.parse(await askAdmin(host, '/v1/trash')) as TrashMessage).volumes;
}

const deletedNames = async () => (await deleted()).map(({ name }) => name);

/** The records follow the pools, at the latest at the next regular check. */
const untilDeleted = (...names: string[]) =>
  waitFor(`the trash lists [${names.join()}]`, async () => (await deletedNames()).join() === names.join(), {
    timeoutMs: LONG_WAIT_MS,
    ignoreErrors: true,
  });

async function withNote(name: string, options: Readonly<Record<string, string>> = {}): Promise<void> {
  await createVolume(host, name, { size: '100M', ...options });
  await runOn(host, name, 'echo kept > /data/note');
}

async function killAt(point: FailPoint, operation: () => Promise<unknown>): Promise<void> {
  const [pid, socket] = [await host.pluginPid(), await driverSocket(host)];
  arm(host, { action: 'kill', point, hit: 1 });
  const running = operation();
  expect(await killAtFailPoint(host, running)).toBe(true);
  await waitForPluginRestart(host, pid, socket);
  await running;
}

test.each([
  ['before trash rename', 'before trash rename'],
  ['after trash rename', 'after trash rename'],
  ['after trashRecords', 'before markReady'],
] as const)(
  'the data survives a kill %s in the removal, and %s in the restore',
  async (inRemoval, inRestore) => {
    await withNote('db');
    await killAt(inRemoval, () => host.docker('volume', 'rm', 'db'));
    await untilDeleted('db');
    await killAt(inRestore, () => openebs(host, 'volume restore db'));
    expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
    expect([await deletedNames(), (await statusOf(host, 'db')).error]).toEqual([[], '']);
  },
);

test('Compose 2 uses a volume that was restored after "down -v"', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const program = await condaProgram('docker-compose', '2.40.1');
  const file = {
    services: { app: { image: 'lab', network_mode: 'none', volumes: ['db:/data'] } },
    volumes: { db: { driver: 'openebs:latest', driver_opts: { size: '100M' } } },
  };
  await host.shellOk('cat > /var/lib/compose.yml', { input: JSON.stringify(file) });
  const compose = (words: string) => host.shellOk(`${program} -f /var/lib/compose.yml -p shop ${words}`);
  await compose('run --rm -T app sh -c "echo kept > /data/note"');
  await compose('down -v');
  expect(await command('volume ls --deleted')).toMatch(
    /^NAME .*\nshop_db +v\w{9} +100 MiB .* ago +up to 2 d$/,
  );
  await command('volume restore shop_db');
  expect(await compose('up -d -y 2>&1')).toContain('not created by Docker Compose');
  expect(await compose('exec -T app cat /data/note')).toBe('kept');
});

test('an anonymous volume skips the trash', async () => {
  await host.ok('create', '--name', 'user', '--volume-driver', 'openebs', '-v', '/data', 'lab');
  expect(await host.ok('volume', 'ls', '--format', '{{.Driver}}')).toBe('openebs:latest');
  await host.ok('rm', '-v', 'user');
  expect([await host.ok('volume', 'ls', '-q'), await deletedNames()]).toEqual(['', []]);
});

test.each(['ext4', 'xfs', 'btrfs'])(
  'a pool on %s purges the oldest volume for a thick one, and the next for writes',
  async (pool) => {
    const image = `/var/lib/${pool}.img`;
    await host.shellOk(
      `truncate -s 1G ${image} && mkfs.${pool} -q ${image} >/dev/null && mkdir ${POOLS}/${pool}`,
    );
    await host.shellOk(`mount -o loop ${image} ${POOLS}/${pool}`);
    const thick = { pool, size: '280M', provision: 'thick' };
    for (const name of ['oldest', 'newer']) {
      await createVolume(host, name, thick);
      await host.ok('volume', 'rm', name);
    }
    expect(await deletedNames()).toEqual(['newer', 'oldest']);
    await expect(createVolume(host, 'huge', { ...thick, size: '2G' })).rejects.toThrow('available');
    expect(await deletedNames()).toEqual(['newer', 'oldest']);
    await createVolume(host, 'thick', { ...thick, size: '350M' });
    await untilDeleted('newer');
    await createVolume(host, 'thin', { pool });
    await runOn(host, 'thin', 'dd if=/dev/zero of=/data/big bs=1M count=220 conv=fsync');
    await untilDeleted();
  },
);

test('older records bring back the volumes that they have, and learn of those that they lack', async () => {
  const withoutPlugin = async (script: string) => {
    await disablePlugin(host);
    await host.shellOk(`cd /var/lib/openebs && ${script}`);
    await host.ok('plugin', 'enable', 'openebs');
  };
  await withNote('known');
  await withoutPlugin('cp -a local /var/lib/older');
  await withNote('later');
  await host.ok('volume', 'rm', 'known', 'later');
  await withoutPlugin('rm -r local && mv /var/lib/older local');
  await untilDeleted('later');
  await command('volume restore later');
  for (const name of ['known', 'later']) expect(await runOn(host, name, 'cat /data/note')).toBe('kept');
});

test('uninstall.sh --purge also empties the trash on the disk of a pool', async () => {
  await host.shellOk(`mkdir ${POOLS}/own && mount -t tmpfs -o size=800M pool ${POOLS}/own`);
  for (const name of ['removed', 'existing']) await createVolume(host, name, { pool: 'own', size: '100M' });
  await host.ok('volume', 'rm', 'removed');
  const env = { DOCKER_HOST: 'unix:///run/docker.sock' };
  await host.shellOk(`${repository}/plugin/release/uninstall.sh --purge`, { env, timeoutMs: 180_000 });
  expect(await host.shellOk(`ls ${POOLS}/own`)).toBe('');
});
