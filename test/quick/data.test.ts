/**
 * How data comes in and leaves, on one host. Faults, servers and several hosts are in test/campaign/backups.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import {
  addLocalRepository,
  backUp,
  expectNoBackupRemains,
  type LocalRepository,
} from '../support/backups.js';
import { openebsOk, withCli } from '../support/cli.js';
import { furtherTest } from '../support/exhaustive.js';
import type { LabHost } from '../support/lab.js';
import {
  cleanUp,
  createVolume,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  startProductHost,
} from '../support/product.js';
import { expectResumed, PRUNE_ALL, startPrunable, whileSuspended } from '../support/prunes.js';

let host: LabHost;
let repository: LocalRepository;

beforeAll(async () => {
  host = await startProductHost({ name: 'data', bootScript: withCli() }, NO_TRASH);
  repository = await addLocalRepository(host);
});

afterEach(() => cleanUp(host));

afterAll(() => host.close());

test('a volume in use is backed up with its dump, plain restic reads it, and it is verified and restored', async () => {
  await createVolume(host, 'db', { size: '64M' });
  await startIdle(host, 'app', 'db', '--label', 'docker-volume-backup.archive-pre=cp /data/note /data/dump');
  await inside(host, 'app', 'echo order > /data/note');
  expect(await backUp(host, 'db')).toMatchObject({ repository: 'main', backups: [{ name: 'db' }] });
  expect(await repository.run('restic dump --host db latest /data/dump')).toBe('order');
  expect(await openebsOk(host, 'backup verify db')).toContain('matches its checksums');
  expect(await openebsOk(host, 'volume ls')).toMatch(/^NAME .*\ndb .* \d+ \w+ ago\n$/);
  await openebsOk(host, 'backup restore db --as copy');
  expect(await runOn(host, 'copy', 'cat /data/dump')).toBe('order');
  await expectNoBackupRemains(host);
});

furtherTest('a container that a backup has stopped runs again after a prune of everything', async () => {
  await createVolume(host, 'shop', { size: '64M' });
  await startPrunable(host, 'shop', '--label', 'docker-volume-backup.stop-during-backup=true');
  const { notes } = await whileSuspended(host, backUp(host, 'shop'), PRUNE_ALL);
  expect(notes).toEqual([expect.stringContaining('a prune has removed container app')]);
  await expectResumed(host);
});

test('a local volume is imported under its name, and its original stays', async () => {
  await runOn(host, 'old', 'echo order > /data/note');
  await openebsOk(host, 'volume import old -o size=64M');
  expect(await host.ok('volume', 'inspect', '-f', '{{.Driver}}', 'old', 'old-original')).toBe(
    'openebs:latest\nlocal',
  );
  expect(await runOn(host, 'old', 'cat /data/note')).toBe('order');
});
