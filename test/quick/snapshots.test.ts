/**
 * What docs/snapshots.md promises, on one host. Several hosts, kills and databases are in test/campaign/undo.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { openebs, openebsOk, withCli } from '../support/cli.js';
import { ComposeProject } from '../support/compose-project.js';
import { waitFor } from '../support/exec.js';
import { furtherTest } from '../support/exhaustive.js';
import type { LabHost } from '../support/lab.js';
import {
  askAdmin,
  cleanUp,
  createVolume,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  startProductHost,
  startWriter,
  statusOf,
} from '../support/product.js';
import {
  expectCleanExt4,
  inSnapshot,
  makeSharingPool,
  snapshotOk,
  snapshotsOf,
} from '../support/snapshots.js';
import { updatesOf } from '../support/updates.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'snapshots', bootScript: withCli() }, NO_TRASH);
  await makeSharingPool(host, 'instant');
});

afterEach(() => cleanUp(host));

afterAll(() => host.close());

test('in a pool that shares blocks, a snapshot of a volume in use is instant, and shows everywhere', async () => {
  await createVolume(host, 'db', { pool: 'instant' });
  const writer = await startWriter(host, 'app', 'db');
  await writer.waitForPasses(1);
  // Nothing syncs this file.
  await inside(host, 'app', 'echo before > /data/note');
  expect(await snapshotOk(host, 'create db first')).toBe('db@first');
  await inside(host, 'app', 'echo after > /data/note');
  await writer.finish();
  await expectCleanExt4(host, 'db@first');
  expect(await inSnapshot(host, 'db@first', 'cat note')).toBe('before');

  expect(await snapshotOk(host, 'ls')).toMatch(/^SNAPSHOT .*\ndb@first +\d+ \w+ ago +manual +1 GiB +shared$/);
  expect(await snapshotOk(host, 'ls --why')).toMatch(/WHY KEPT\ndb@first .* never expires$/);
  expect(JSON.parse(await snapshotOk(host, 'inspect db@first'))).toMatchObject([
    { name: 'first', isCopy: false },
  ]);
  expect(await statusOf(host, 'db')).toMatchObject({ snapshots: 1, lastSnapshot: 'first' });
  expect((await openebs(host, 'status')).stdout).toMatch(/^snapshots +1, of 1 volume; the last one/m);
  expect(await askAdmin(host, '/metrics')).toContain('openebs_volume_snapshots{volume="db"} 1');
  await waitFor('the journal has the snapshot', async () => {
    expect((await openebs(host, 'events --type snapshot')).stdout).toMatch(/snapshot +create +db@first/);
    return true;
  });

  expect(await snapshotOk(host, 'rm db@first')).toBe('db@first');
  expect(await snapshotsOf(host, 'db')).toEqual([]);
  expect(await statusOf(host, 'db')).not.toHaveProperty('snapshots');
});

furtherTest('in another pool it is a sparse copy, whose cost the command says first', async () => {
  await createVolume(host, 'files', { fs: 'xfs' });
  await runOn(host, 'files', 'echo unused > /data/note');
  await waitFor('the volume is released', async () => (await statusOf(host, 'files')).attachedTo === '');
  const unused = await openebs(host, 'snapshot create files');
  expect(unused.stderr).toMatch(
    /^The snapshot of volume files is a copy of [\d.]+ .iB.*No container has to wait/,
  );
  expect(unused.stdout).toMatch(/^files@\d{8}-\d{6}\n$/);

  await startIdle(host, 'app', 'files');
  await inside(host, 'app', 'echo used > /data/note');
  expect((await openebs(host, 'snapshot create files second --yes')).stderr).toContain(
    'Writers will wait for',
  );
  expect(await inSnapshot(host, unused.stdout.trim(), 'cat note')).toBe('unused');
  expect(await inSnapshot(host, 'files@second', 'cat note')).toBe('used');
  for (const { allocatedBytes, sizeBytes } of await snapshotsOf(host, 'files'))
    expect(allocatedBytes).toBeLessThan(sizeBytes / 4);
});

test('a rollback restarts the container, and a clone shows what it has replaced', async () => {
  await createVolume(host, 'shop', { pool: 'instant' });
  await startIdle(host, 'app', 'shop', '--stop-timeout', '0');
  await inside(host, 'app', 'echo old > /data/note');
  await snapshotOk(host, 'create shop first');
  await inside(host, 'app', 'echo new > /data/note');
  const printed = await openebsOk(host, 'snapshot rollback shop@first --restart --yes');
  expect(await inside(host, 'app', 'cat /data/note')).toBe('old');

  const [kept = ''] = /shop@before-rollback-[\d-]+/.exec(printed) ?? [];
  await createVolume(host, 'newer', { from: kept });
  expect(await runOn(host, 'newer', 'cat /data/note')).toBe('new');
  await openebsOk(host, 'volume update newer -o snapshots=daily:7');
  expect(await statusOf(host, 'newer')).toMatchObject({ from: kept, snapshotSchedule: 'daily:7' });
});

furtherTest(
  'a pool that the plugin creates keeps the space for shared data, and refuses a snapshot without it',
  async () => {
    await openebsOk(host, 'pool create small --size 512M');
    await createVolume(host, 'db', { pool: 'small' });
    await startIdle(host, 'app', 'db');
    const write = 'dd if=/dev/zero of=/data/table bs=1M count=40 conv=notrunc,fsync';
    await inside(host, 'app', write);
    await snapshotOk(host, 'create db first');
    expect(await openebsOk(host, 'pool ls')).toMatch(/^small .* image .* 4\d[\d.]* MiB +1 +instant$/m);
    await expect(inside(host, 'app', 'dd if=/dev/zero of=/data/big bs=1M')).rejects.toThrow('No space left');
    await inside(host, 'app', `${write}; sync /data/big`);
    await expect(snapshotOk(host, 'create db second')).rejects.toThrow('pool small needs');
  },
);

furtherTest(
  'an update of a protected project gets a snapshot, which restores its data, its image and its files',
  async () => {
    const shop = new ComposeProject(host, 'srv');
    const app = { image: 'shop', environment: ['WORD=${WORD}'], volumes: ['data:/data'] };
    const data = { driver: 'openebs:latest', driver_opts: { size: '64M', pool: 'instant' } };
    shop.write('docker-compose.yml', { services: { app }, volumes: { data } });
    const deploy = async (image: string, word: string) => {
      shop.write('.env', `WORD=${word}`);
      await host.ok('tag', image, 'shop');
      expect(await host.compose(shop.directory, 'up', '-d')).toMatchObject({ code: 0 });
      await inside(host, await shop.containers(), `echo ${word} > /data/note`);
    };
    await deploy('lab', 'old');
    await openebsOk(host, 'project protect shop --yes -o backup=none');
    await deploy('lab-content', 'new');
    expect(await updatesOf(host, 'shop')).toMatchObject([{ update: { services: ['app'], isLate: false } }]);
    await openebsOk(host, 'project rollback shop --yes');
    expect(await inside(host, await shop.containers(), 'echo $WORD; cat /data/note')).toBe('old\nold');
    expect(shop.read('.env')).toBe('WORD=old');
    expect(await host.ok('images', '-q', 'shop')).toBe(await host.ok('images', '-q', 'lab'));
  },
);
