/** The trash on a real host: killed at its steps, with older records, and with Compose. */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { keys } from '../../../src/cluster/state/keys.js';
import { openebs, withCli } from '../../support/cli.js';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import { killAt, startCrashHost } from '../../support/crash.js';
import { failure, LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import {
  cleanUp,
  createVolume,
  disablePlugin,
  recordsOf,
  runOn,
  statusOf,
  untilUsable,
} from '../../support/product.js';
import { snapshotsOf } from '../../support/snapshots.js';
import { deletedNames, deletedVolumes, emptyTrash, untilDeleted } from '../../support/trash.js';

const POOLS = '/var/lib/openebs/pools';

let host: LabHost;

beforeAll(async () => {
  // Without etcd the records are one directory, which a test can put back.
  host = await startCrashHost({ name: 'trash', bootScript: withCli() }, { CLUSTER: 'none' });
});

afterEach(async () => {
  if ((await host.ok('plugin', 'ls', '-q')) === '') return;
  await cleanUp(host);
  await emptyTrash(host);
  expect(
    await host.shellOk(
      `find ${POOLS} -name disk.img -o -name 'deleted-*' -o -name 'snapshots-*' -o -name 'unfinished-*'`,
    ),
  ).toBe('');
});

afterAll(async () => {
  await host.close();
});

async function command(words: string): Promise<string> {
  const result = await openebs(host, words);
  if (result.code !== 0) throw new Error(failure(`docker openebs ${words}`, result));
  return result.stdout.trim();
}

async function withNote(name: string, options: Readonly<Record<string, string>> = {}): Promise<void> {
  await createVolume(host, name, { size: '100M', ...options });
  await runOn(host, name, 'echo kept > /data/note');
}

test.each([
  ['before trash rename', 'before trash rename'],
  ['after trash rename', 'after trash rename'],
  ['after trashRecords', 'before markReady'],
] as const)(
  'the data survives a kill %s in the removal, and %s in the restore',
  async (inRemoval, inRestore) => {
    await withNote('db');
    await killAt(host, inRemoval, () => host.docker('volume', 'rm', 'db'));
    await untilDeleted(host, 'db');
    await killAt(host, inRestore, () => openebs(host, 'volume restore db'));
    expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
    expect(await deletedNames(host)).toEqual([]);
    expect((await statusOf(host, 'db')).error).toBe('');
  },
);

test.each(['before purge', 'after purge'] as const)('a purge ends after a kill %s', async (point) => {
  await withNote('db');
  await host.ok('volume', 'rm', 'db');
  const [deleted] = await deletedVolumes(host);
  await killAt(host, point, () => openebs(host, `volume rm --now ${deleted!.id}`));
  expect((await openebs(host, 'volume restore db')).stderr).toContain('the trash has no volume');
  const isGone = async () =>
    (await host.shellOk(`ls ${POOLS}/default`)) === '' && (await recordsOf(host, keys.trash)).length === 0;
  await waitFor('its data and its record are gone', isGone, { timeoutMs: LONG_WAIT_MS, ignoreErrors: true });
});

test('each of several deleted volumes with one name comes back, also with two commands at once', async () => {
  for (const note of ['first', 'second']) {
    await createVolume(host, 'db', { size: '100M' });
    await runOn(host, 'db', `echo ${note} > /data/note`);
    await host.ok('volume', 'rm', 'db');
  }
  const [second, first] = await deletedVolumes(host);
  await createVolume(host, 'db', { size: '100M' });
  expect(await host.ok('volume', 'inspect', '-f', '{{.Status.restorable}}', 'db')).toContain(
    `restore ${second!.id} --as NEW_NAME`,
  );
  expect((await openebs(host, 'volume restore db')).stderr).toContain('already exists');
  await command('volume restore db --as db-second');
  const results = await Promise.all(
    ['aa', 'bb'].map((name) => openebs(host, `volume restore ${first!.id} --as ${name}`)),
  );
  const names = results.filter(({ code }) => code === 0).map(({ stdout }) => stdout.trim());
  expect(names).toHaveLength(1);
  expect(await runOn(host, names[0]!, 'cat /data/note')).toBe('first');
  expect(await runOn(host, 'db-second', 'cat /data/note')).toBe('second');
});

test('a volume is not restored behind a local volume that Docker has created with its name', async () => {
  await withNote('db');
  await host.ok('volume', 'rm', 'db');
  await runOn(host, 'db', 'true');
  expect((await openebs(host, 'volume restore db')).stderr).toContain('a local volume of Docker');
  await host.ok('volume', 'rm', 'db');
  await command('volume restore db');
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test('"prune" leaves a volume alone, and the removal of dangling volumes can be undone', async () => {
  await withNote('db');
  await host.ok('volume', 'prune', '-f');
  await host.ok('system', 'prune', '-f', '--volumes', '--filter', 'label!=openebs.role');
  expect(await host.ok('volume', 'ls', '-q')).toBe('db');
  await host.shellOk('docker volume rm $(docker volume ls -qf dangling=true)');
  await command('volume restore db');
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

/** Writes a Compose file with the volume shop_db. Null: the volume is external. */
async function writeProject(options: Readonly<Record<string, string>> | null): Promise<void> {
  const db = options
    ? { driver: 'openebs:latest', driver_opts: options }
    : { name: 'shop_db', external: true };
  const services = {
    app: { image: 'lab', network_mode: 'none', volumes: ['db:/data'], stop_signal: 'SIGKILL' },
  };
  await host.shellOk('cat > /var/lib/compose.yml', { input: JSON.stringify({ services, volumes: { db } }) });
}

function composeWith(program: string): (words: string) => Promise<string> {
  return (words) => host.shellOk(`${program} -f /var/lib/compose.yml -p shop ${words}`);
}

test('Compose 1 uses a restored volume once it is marked as external', async () => {
  const compose = composeWith('docker-compose');
  await writeProject({ size: '100M' });
  await compose('run --rm -T app sh -c "echo kept > /data/note"');
  await compose('down -v');
  await command('volume restore shop_db');
  await expect(compose('run --rm -T app true')).rejects.toThrow('remove the existing volume');
  await writeProject(null);
  expect(await compose('run --rm -T app cat /data/note')).toBe('kept');
});

test('"up -y" of Compose 2 keeps a volume with a larger size, and one that it replaces can be restored', async ({
  skip,
}) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const compose = composeWith(await condaProgram('docker-compose', '2.40.1'));
  await writeProject({ size: '100M' });
  await compose('up -d');
  await compose('exec -T app sh -c "echo kept > /data/note"');
  await command('project inspect shop');
  await writeProject({ size: '200M' });
  await compose('up -d -y');
  expect(await compose('exec -T app cat /data/note')).toBe('kept');
  await writeProject({ size: '150M' });
  await compose('up -d -y');
  expect(await compose('exec -T app ls /data')).toBe('');
  await command('volume restore shop_db --as old_db');
  expect(await runOn(host, 'old_db', 'cat /data/note')).toBe('kept');
});

test('Compose 2 uses a volume that was restored after "down -v"', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const program = await condaProgram('docker-compose', '2.40.1');
  await writeProject({ size: '100M' });
  const compose = composeWith(program);
  await compose('run --rm -T app sh -c "echo kept > /data/note"');
  await compose('down -v');
  expect(await command('volume ls --deleted')).toMatch(
    /^NAME .*\nshop_db +v\w{9} +100 MiB .* ago +up to 3 d$/,
  );
  await command('volume restore shop_db');
  expect(await compose('up -d -y 2>&1')).toContain('not created by Docker Compose');
  expect(await compose('exec -T app cat /data/note')).toBe('kept');
});

test('an anonymous volume skips the trash', async () => {
  await host.ok('create', '--name', 'user', '--volume-driver', 'openebs', '-v', '/data', 'lab');
  expect(await host.ok('volume', 'ls', '--format', '{{.Driver}}')).toBe('openebs:latest');
  await host.ok('rm', '-v', 'user');
  expect(await host.ok('volume', 'ls', '-q')).toBe('');
  expect(await deletedNames(host)).toEqual([]);
});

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
  await untilDeleted(host, 'later');
  await command('volume restore later');
  for (const name of ['known', 'later']) expect(await runOn(host, name, 'cat /data/note')).toBe('kept');
});

test('snapshots survive the trash and a power failure, and a purge that is killed still deletes them', async () => {
  await withNote('db');
  await command('snapshot create db first');
  await runOn(host, 'db', 'echo changed > /data/note');
  await host.ok('volume', 'rm', 'db');
  await host.reboot();
  await untilUsable(host);
  await command('volume restore db');
  await command('snapshot rollback db@first --yes');
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
  expect(await snapshotsOf(host, 'db')).toMatchObject([{ name: 'first' }, { kind: 'rollback' }]);
  await killAt(host, 'after snapshot withdrawal', () => openebs(host, 'volume rm --now db'));
  await waitFor('the pool is empty', async () => (await host.shellOk(`ls ${POOLS}/default`)) === '');
});

test('uninstall.sh --purge also deletes the trash and the snapshots on the disk of a pool', async () => {
  await host.shellOk(`mkdir ${POOLS}/own && mount -t tmpfs -o size=800M openebs-volatile ${POOLS}/own`);
  for (const name of ['removed', 'existing']) {
    await createVolume(host, name, { pool: 'own', size: '100M' });
    await command(`snapshot create ${name}`);
  }
  await host.ok('volume', 'rm', 'removed');
  const env = { DOCKER_HOST: 'unix:///run/docker.sock' };
  await host.shellOk(`${repository}/plugin/release/uninstall.sh --purge`, { env, timeoutMs: 180_000 });
  expect(await host.shellOk(`ls ${POOLS}/own`)).toBe('');
});
