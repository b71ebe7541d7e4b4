/** What `project protect` and `unprotect` do with the files that a container has outside of its mounts. */
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, it, vi } from 'vitest';
import { readTar } from '../../../../../src/docker/tar.js';
import { AppError } from '../../../../../src/errors.js';
import { gapOf } from '../../../../../src/services/projects/places/place.js';
import type { ImportHost } from '../../../../fakes/services/imports/import-host.js';
import {
  addService,
  DIRECTORY,
  planOf,
  protect,
  startWiki,
} from '../../../../fakes/services/projects/protected-host.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { eventually } from '../../../../support/eventually.js';
import { furtherTest } from '../../../../support/exhaustive.js';

const FILES = new Map([['/app/app.db-wal', 4000]]);
const TOO_LARGE = new Map([['/tmp/film', 2 * 2 ** 30]]);
const REFUSAL = 'container app has 2 GiB outside of its mounts';

const appOf = (host: ImportHost) => host.engine.containers.get('app')!;
const unprotect = async (host: ImportHost) =>
  host.ended({ id: await host.on('one', () => host.protections.unprotect(ctx, 'wiki')) });

it('gives them to each successor before its start', async () => {
  const host = await startWiki();
  host.allowRemovals();
  const own = { written: FILES, deleted: ['/app/install'] };
  Object.assign(appOf(host), own);
  for (const command of [protect, unprotect]) {
    const { id } = appOf(host);
    expect(await command(host)).toMatchObject({ state: 'succeeded' });
    expect(appOf(host).id).not.toBe(id);
    expect(appOf(host)).toMatchObject({ ...own, isRunning: true });
  }
});

it('takes those of a run between the first reading and the removal', async () => {
  const host = await startWiki();
  const app = Object.assign(appOf(host), { written: new Map([['/old', 1]]) });
  const exportFiles = host.engine.exportFiles.bind(host.engine);
  vi.spyOn(host.engine, 'exportFiles').mockImplementationOnce(async (caller, id) => {
    const archive = await exportFiles(caller, id);
    Object.assign(app, { written: FILES, finishedAt: '2030-01-01T00:00:00Z' });
    return archive;
  });
  expect(await protect(host)).toMatchObject({ state: 'succeeded' });
  expect(appOf(host).written).toEqual(FILES);
});

it('keeps the container if they cannot be read', async () => {
  const host = await startWiki();
  const { id } = Object.assign(appOf(host), { written: FILES });
  vi.spyOn(host.engine, 'exportFiles').mockRejectedValue(new AppError('internal', 'the export has failed'));
  expect(await protect(host)).toMatchObject({ state: 'failed' });
  expect(appOf(host)).toMatchObject({ id, isRunning: true });
});

furtherTest('gives them again if a prune removes the successor before its start', async () => {
  const host = await startWiki();
  appOf(host).written = FILES;
  const start = host.engine.startContainer.bind(host.engine);
  vi.spyOn(host.engine, 'startContainer').mockImplementationOnce((caller, id) => {
    host.engine.pruneAll();
    return start(caller, id);
  });
  expect(await protect(host)).toMatchObject({ state: 'succeeded' });
  expect(appOf(host)).toMatchObject({ written: FILES, isRunning: true });
});

it('keeps their archive, and no other one, if a successor does not take them', async () => {
  const host = await startWiki();
  await addService(host, 'other', ['wiki_cache:/cache']);
  appOf(host).written = FILES;
  host.engine.containers.get('other')!.written = new Map([['/delivered', 1]]);
  const importFiles = host.engine.importFiles.bind(host.engine);
  vi.spyOn(host.engine, 'importFiles').mockImplementation((caller, id, archive) =>
    id === appOf(host).id
      ? Promise.reject(new AppError('internal', 'it has failed'))
      : importFiles(caller, id, archive),
  );
  const [, named = ''] = /its own files are in (\S+\.tar)/.exec(JSON.stringify(await protect(host))) ?? [];
  const archive = join(host.hosts.one.directory, named);
  await eventually(() => {
    expect(readdirSync(dirname(archive))).toHaveLength(1);
  });
  expect((await readTar(readFileSync(archive))).map(({ name }) => name)).toEqual(['app/app.db-wal']);
});

it('starts a successor in which a deletion fails, and names the file', async () => {
  const host = await startWiki();
  Object.assign(appOf(host), { written: FILES, deleted: ['/app/install'] });
  const importFiles = host.engine.importFiles.bind(host.engine);
  const failure = new AppError('internal', 'it has failed');
  vi.spyOn(host.engine, 'importFiles').mockImplementationOnce(importFiles).mockRejectedValue(failure);
  vi.spyOn(host.engine, 'readFile').mockImplementation((_caller, _id, path) =>
    path === '/app/install' ? Promise.reject(failure) : Promise.resolve(null),
  );
  const { remarks, state } = await protect(host);
  expect(state).toBe('succeeded');
  expect(remarks.join()).toContain('have come back: /app/install (');
  expect(appOf(host)).toMatchObject({ written: FILES, isRunning: true });
});

furtherTest('gives none to a read-only container, which has only mountpoints', async () => {
  const host = await startWiki();
  const app = Object.assign(appOf(host), { written: new Map([['/of-a-tmpfs', 0]]) });
  app.spec = { ...app.spec, HostConfig: { ...app.spec.HostConfig, ReadonlyRootfs: true } };
  const refusal = new AppError('invalid_argument', 'container rootfs is marked read-only');
  vi.spyOn(host.engine, 'importFiles').mockRejectedValue(refusal);
  expect(await protect(host)).toMatchObject({ state: 'succeeded' });
  expect(appOf(host).isRunning).toBe(true);
});

it('refuses large ones before anything stops, unless their container stays', async () => {
  const host = await startWiki();
  appOf(host).written = TOO_LARGE;
  await expect(planOf(host)).rejects.toThrow(REFUSAL);
  const request = { volume: 'wiki_cache', options: {}, recreate: true };
  await expect(host.call((imports) => imports.importVolume(ctx, request))).rejects.toThrow(REFUSAL);
  expect(host.engine.changes).not.toContain('stop app');
  expect(await protect(host, { keep: ['wiki_cache', 'app:/index'] })).toMatchObject({ state: 'succeeded' });
});

it('refuses large ones in unprotect before anything stops', async () => {
  const host = await startWiki();
  await protect(host);
  appOf(host).written = TOO_LARGE;
  host.engine.changes.length = 0;
  expect((await unprotect(host)).error).toContain(REFUSAL);
  expect(host.engine.changes).not.toContain('stop app');
});

it.each([
  ['/app/app.db-wal', [], true],
  ['/app/app.db-journal', [], true],
  ['/app/other.db-wal', [], false],
  ['/app/app.db-wal', [`${DIRECTORY}/log:/app/app.db-wal`], false],
])('the log %s of a database that is mounted alone, with the mounts %j: gap %s', async (log, more, isGap) => {
  const host = await startWiki();
  const file = `${DIRECTORY}/app.db`;
  host.scans.set(file, { type: 'file', database: 'app.db' });
  await addService(host, 'lite', [`${file}:/app/app.db`, ...more]);
  host.engine.containers.get('lite')!.written = new Map([[log, 100]]);
  const { place } = (await planOf(host)).places.find((one) => one.place.source === file)!;
  expect(gapOf('wiki', place)?.what.includes(`its log ${log} is in the container`) ?? false).toBe(isGap);
});
