/** After `down -v` and `up`, Compose has made a local volume in place of the converted `wiki_cache`. */
import { expect, it } from 'vitest';
import type { RollbackChoice } from '../../../../src/services/projects/rollback/command.js';
import { directoryOf, ImportHost } from '../../../fakes/services/imports/import-host.js';
import { rowsIn } from '../../../fakes/services/imports/replaced-volume.js';
import { addService, protect } from '../../../fakes/services/projects/protected-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { furtherTest, sampleOf } from '../../../support/exhaustive.js';

const VOLUME = 'wiki_cache';
const Labels = { 'com.docker.compose.project': 'wiki' };

async function up(host: ImportHost, rows: string): Promise<void> {
  host.disk.files.clear();
  await host.engine.create(ctx, 'volumes', VOLUME, { Driver: 'local', Labels });
  host.engine.directories.set(directoryOf(VOLUME), rows);
  await addService(host, 'app', [`${VOLUME}:/cache`]);
}

async function start(): Promise<{ host: ImportHost; snapshot: string }> {
  const host = await ImportHost.start({ trashKeepMs: 3_600_000 });
  host.engine.images.set('sha256:1', {});
  host.engine.tags.set('app', 'sha256:1').set('sha256:1', 'sha256:1');
  await up(host, 'old rows');
  await protect(host);
  host.engine.containers.clear();
  await host.removeVolume(VOLUME);
  await up(host, 'new rows');
  return { host, snapshot: (await host.tracking.store.list('wiki')).manifests[0]!.name };
}

async function requestOf(host: ImportHost, choice: Omit<RollbackChoice, 'project'>) {
  const { deployment } = (await host.tracking.store.findDefinition('wiki'))!;
  return { ...choice, project: 'wiki', onDisk: deployment };
}

async function rollBack(host: ImportHost, choice: Omit<RollbackChoice, 'project'>) {
  const request = await requestOf(host, choice);
  const begun = await host.on('one', () => host.projects.rollbacks.begin(ctx, request));
  expect(await host.ended({ id: begun.operation })).toMatchObject({ state: 'succeeded', error: '' });
  expect(host.engine.usersOf(VOLUME)).toEqual(['app']);
  return begun;
}

it.each(sampleOf([false, true]))(
  'sets it aside, and its way back returns to it (only data: %s)',
  async (dataOnly) => {
    const { host, snapshot } = await start();
    const { keptAs, setAside } = await rollBack(host, { snapshot, dataOnly });
    expect(setAside).toEqual([{ name: VOLUME, newName: `${VOLUME}-${keptAs}` }]);
    expect(await rowsIn(host, VOLUME)).toBe('old rows');
    expect(await rowsIn(host, `${VOLUME}-${keptAs}`)).toBe('new rows');
    expect(host.engine.localsOf('app')).toEqual([]);

    const back = await rollBack(host, { snapshot: keptAs, dataOnly });
    expect(await rowsIn(host, VOLUME)).toBe('new rows');
    expect(host.engine.localsOf('app')).toEqual([VOLUME]);
    await rollBack(host, { snapshot: back.keptAs, dataOnly });
    expect(await rowsIn(host, VOLUME)).toBe('old rows');
  },
);

it('leaves it aside if the way back keeps the data', async () => {
  const { host, snapshot } = await start();
  const { keptAs } = await rollBack(host, { snapshot });
  await rollBack(host, { snapshot: keptAs, keepData: true });
  expect(await rowsIn(host, VOLUME)).toBe('old rows');
});

furtherTest('does not say in the plan that its data stays', async () => {
  const { host, snapshot } = await start();
  const plan = await host.projects.rollbacks.plan(ctx, await requestOf(host, { snapshot }));
  expect(plan).toMatchObject({ volumes: [VOLUME], unchanged: [] });
});

it('changes nothing if a stopped container of somebody else has it', async () => {
  const { host, snapshot } = await start();
  await host.engine.create(ctx, 'containers', 'job', {
    Image: 'app',
    HostConfig: { Binds: [`${VOLUME}:/c`] },
  });
  await expect(rollBack(host, { snapshot })).rejects.toThrow('outside of the project have it: job');
  expect(host.plugin('one').trashService.list()).toHaveLength(1);
});

it('refuses a snapshot, which would have none of the data', async () => {
  const { host } = await start();
  const taken = host.on('one', () => host.projects.snapshot(ctx, { project: 'wiki' }));
  await expect(taken).rejects.toThrow('would have none of its data, which is in volume wiki_cache');
  expect((await host.tracking.store.list('wiki')).manifests).toHaveLength(1);
});
