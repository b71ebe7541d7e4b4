/** The plan of a rollback, a rollback that keeps the data, and the check of the started containers. */
import { setImmediate } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import type { ContainerSpec } from '../../../../src/docker/shapes.js';
import type { BegunRollback } from '../../../../src/services/projects/project-requests.js';
import {
  type ComposeFile,
  deploymentOf,
  ProjectHost,
} from '../../../fakes/services/projects/project-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { furtherTest, sampleOf } from '../../../support/exhaustive.js';

const web = { image: 'web:1', binds: ['/srv/photos:/photos'], password: 'top-secret' };
const first: ComposeFile = { db: { image: 'db:1', binds: ['data:/data'] }, web };
const second: ComposeFile = { db: { image: 'db:2', binds: ['data:/data'] }, web, cache: { image: 'db:2' } };
const request = { project: 'shop', snapshot: 'good', onDisk: deploymentOf(second) };

let shop: ProjectHost;

const plan = (keepData = false) => shop.service.rollbacks.plan(ctx, { ...request, keepData });
const stateOf = () => [shop.engine.containers.get('shop-db')?.spec.Image, shop.contents.get('data')];
const problems = async () => (await shop.service.problems.all(ctx)).map(({ todo }) => todo);

async function rollBack(snapshot: string, keepData: boolean): Promise<BegunRollback> {
  const begun = await shop.service.rollbacks.begin(ctx, { ...request, snapshot, keepData });
  await shop.settled();
  return begun;
}

beforeEach(async () => {
  shop = new ProjectHost();
  await shop.start();
  for (const image of ['db:1', 'db:2', 'web:1']) shop.pull(image, '');
  await shop.createVolume('data', 'old rows');
  await shop.up(first);
  await shop.service.snapshot(ctx, { project: 'shop', name: 'good', onDisk: deploymentOf(first) });
  await shop.settled();
  await shop.up(second);
  shop.contents.set('data', 'new rows');
});

afterEach(async () => {
  vi.restoreAllMocks();
  await shop.host.close();
});

describe('the plan', () => {
  it('names the images, the files and the data, and no secret', async () => {
    const found = await plan();
    expect(found).toMatchObject({
      running: null,
      services: [
        { service: 'db', now: { reference: 'db:2' }, after: { reference: 'db:1' } },
        { service: 'cache', now: { reference: 'db:2' }, after: null },
      ],
      files: [{ path: '/srv/shop/compose.yaml', action: 'write' }],
      volumes: ['data'],
      unchanged: ['/srv/photos'],
    });
    expect(JSON.stringify(found)).not.toContain('top-secret');
    expect(await plan(true)).toMatchObject({ volumes: [], unchanged: ['data', '/srv/photos'] });
  });

  it('names an update until a rollback has undone it', async () => {
    const { store } = shop.service.deps;
    const update = { services: ['db'], isLate: false };
    await store.save({
      ...(await store.get('shop', 'good')),
      kind: 'update',
      update: { ...update, containers: [], noticedAt: '', files: '' },
    });
    expect((await plan()).updates).toMatchObject([{ name: 'good', update }]);
    await rollBack('good', false);
    expect((await plan()).updates).toEqual([]);
  });

  it('changes nothing, and leaves a volume in the trash', async () => {
    await shop.downWithVolumes();
    shop.engine.changes.length = 0;
    expect((await plan()).volumes).toEqual(['data']);
    expect(shop.engine.changes).toEqual([]);
    expect(shop.service.deps.records.volume('data')).toBeNull();
    expect((await shop.service.deps.store.list('shop')).manifests).toHaveLength(1);
  });

  it('keeps the data of a volume without a snapshot, unless a newer volume has its name', async () => {
    const { store } = shop.service.deps;
    const good = await store.get('shop', 'good');
    await store.save({ ...good, volumes: good.volumes.map((one) => ({ ...one, lacksSnapshot: true })) });
    expect(await plan()).toMatchObject({ volumes: [], unchanged: ['data', '/srv/photos'] });
    await shop.downWithVolumes();
    await shop.createVolume('data', 'other rows');
    await shop.up(second);
    expect(await plan()).toMatchObject({ volumes: ['data'], unchanged: ['/srv/photos'] });
    await rollBack('good', false);
    expect(stateOf()).toEqual(['db:1', 'new rows']);
  });

  it('fails where the rollback would', async () => {
    shop.snapshots.delete('data');
    await expect(plan()).rejects.toThrow('data@good was removed');
  });
});

it('creates containers at the same time, unless they share a volume', async () => {
  const file = { ...first, backup: { image: 'db:1', binds: ['data:/data'] } };
  shop.engine.containers.clear();
  await shop.up(file);
  await shop.service.snapshot(ctx, { project: 'shop', name: 'three', onDisk: deploymentOf(file) });
  await shop.settled();
  shop.engine.containers.clear();
  const create = shop.engine.create.bind(shop.engine);
  const webExists = Promise.withResolvers<undefined>();
  vi.spyOn(shop.engine, 'create').mockImplementation(async (_ctx, kind, name, spec) => {
    if (name === 'shop-web')
      await setImmediate().then(() => {
        webExists.resolve(undefined);
      });
    if (name === 'shop-db') await webExists.promise;
    await create(ctx, kind, name, spec);
  });
  await rollBack('three', false);
  const created = [...shop.engine.containers.keys()];
  expect(created.filter((name) => name !== 'shop-web')).toEqual(['shop-db', 'shop-backup']);
});

describe('a rollback that keeps the data', () => {
  it('can be undone, with or without what the older version has written', async () => {
    const { keptAs, volumes } = await rollBack('good', true);
    expect([volumes, ...stateOf()]).toEqual([[], 'db:1', 'new rows']);
    shop.contents.set('data', 'damaged rows');
    await rollBack(keptAs, true);
    expect(stateOf()).toEqual(['db:2', 'damaged rows']);
    await rollBack(keptAs, false);
    expect(stateOf()).toEqual(['db:2', 'new rows']);
  });

  it('needs neither the snapshots of the volumes nor room for new ones', async () => {
    shop.snapshots.delete('data');
    shop.room = 0;
    await rollBack('good', true);
    expect(stateOf()).toEqual(['db:1', 'new rows']);
  });

  it('refuses to start on an empty volume, and takes a new one of that name', async () => {
    await shop.downWithVolumes();
    await expect(rollBack('good', true)).rejects.toThrow('its volume data was removed');
    await shop.createVolume('data', 'other rows');
    expect((await rollBack('good', true)).setAside).toEqual([]);
    expect(stateOf()).toEqual(['db:1', 'other rows']);
  });

  it('is not taken for a running one that takes the data', async () => {
    const copying = Promise.withResolvers<undefined>();
    shop.whileCopying = () => copying.promise;
    const { operation } = await shop.service.rollbacks.begin(ctx, request);
    expect([(await plan()).running?.operation, (await plan(true)).running]).toEqual([operation, null]);
    copying.resolve(undefined);
    await shop.settled();
  });
});

it('refuses a snapshot without data, unless the data is to stay', async () => {
  const { store } = shop.service.deps;
  const update = {
    services: ['db'],
    isLate: true,
    failure: 'full',
    containers: [],
    noticedAt: '',
    files: '',
  };
  await store.save({ ...(await store.get('shop', 'good')), kind: 'update', update });
  await expect(plan()).rejects.toThrow('it has no data');
  await expect(rollBack('good', false)).rejects.toThrow('it has no data');
  expect(await shop.service.rollbacks.newestData(ctx, 'shop')).toBeNull();
  await rollBack('good', true);
  expect(stateOf()).toEqual(['db:1', 'new rows']);
});

describe('a rollback of the data alone', () => {
  const newestData = () => shop.service.rollbacks.newestData(ctx, 'shop');
  const idsOf = () => Array.from(shop.engine.containers.values(), ({ id }) => id);

  async function rollBackData(snapshot: string): Promise<BegunRollback> {
    const begun = await shop.service.rollbacks.begin(ctx, { ...request, snapshot, dataOnly: true });
    expect(await shop.settled()).toMatchObject({ state: 'succeeded' });
    return begun;
  }

  async function takeSnapshot(name: string, allocatedBytes = 2 ** 30): Promise<void> {
    await shop.service.snapshot(ctx, { project: 'shop', name, onDisk: deploymentOf(second) });
    await shop.settled();
    const resized = (shop.snapshots.get('data') ?? []).map((one) =>
      one.snapshot.name === name ? { ...one, snapshot: { ...one.snapshot, allocatedBytes } } : one,
    );
    shop.snapshots.set('data', resized);
  }

  it('leaves the containers, the tags and the files, and can be undone', async () => {
    const [ids, pulled] = [idsOf(), shop.pull('db:2', 'newer')];
    expect(await shop.service.rollbacks.plan(ctx, { ...request, dataOnly: true })).toMatchObject({
      services: [],
      files: [],
      volumes: ['data'],
      warnings: ['the present version of db, cache has not run on this data'],
    });
    const { keptAs } = await rollBackData('good');
    expect(stateOf()).toEqual(['db:2', 'old rows']);
    expect([idsOf(), shop.engine.tags.get('db:2'), await problems()]).toEqual([ids, pulled, []]);
    await rollBackData(keptAs);
    expect(stateOf()).toEqual(['db:2', 'new rows']);
  });

  it('takes the former volume out of the trash', async () => {
    await shop.downWithVolumes();
    await shop.createVolume('data', 'other rows');
    await shop.up(second);
    await rollBackData('good');
    expect(stateOf()).toEqual(['db:2', 'old rows']);
  });

  furtherTest('takes the data that a rollback has kept, but none that one has given up', async () => {
    await takeSnapshot('updated');
    expect(await newestData()).toBe('updated');
    const { keptAs } = await rollBack('good', true);
    expect(await newestData()).toBe(keptAs);
    await rollBackData(keptAs);
    expect(await newestData()).toBe(keptAs);
    await rollBack('good', false);
    expect(await newestData()).toBe('good');
  });

  it.each(sampleOf([undefined, { snapshot: 'deleted', keepData: false }]))(
    'trusts only later snapshots if a rollback has the unknown target %j',
    async (rollback) => {
      const { store } = shop.service.deps;
      await takeSnapshot('abandoned');
      const { keptAs } = await rollBack('good', false);
      await store.save({ ...(await store.get('shop', keptAs)), rollback });
      expect(await newestData()).toBeNull();
      await takeSnapshot('later');
      expect(await newestData()).toBe('later');
    },
  );

  it('leaves the update for a later rollback to undo', async () => {
    const { store } = shop.service.deps;
    const update = { services: ['db'], isLate: false, containers: [], noticedAt: '', files: '' };
    await store.save({ ...(await store.get('shop', 'good')), kind: 'update', update });
    await rollBackData('good');
    expect((await plan()).updates).toMatchObject([{ name: 'good' }]);
    const { snapshots } = await shop.service.describe(ctx, 'shop');
    expect(snapshots.at(-1)?.rollback).toEqual({ snapshot: 'good', keepData: false, dataOnly: true });
  });

  it('skips the snapshots of an emptied volume, until it has data again', async () => {
    await takeSnapshot('smaller', 2 ** 29);
    expect(await newestData()).toBe('smaller');
    await takeSnapshot('emptied', 2 ** 15);
    await takeSnapshot('initialized', 2 ** 20);
    expect(await newestData()).toBe('smaller');
    await takeSnapshot('filled', 2 ** 28);
    expect(await newestData()).toBe('filled');
  });
});

describe('the other containers of the host', () => {
  const warnings = async () => (await plan()).warnings;
  const createOther = (name: string, spec: ContainerSpec) =>
    shop.engine.create(ctx, 'containers', name, spec);

  it('keep a tag that they run, and the project gets its former image without it', async () => {
    const [former, newer] = [shop.engine.tags.get('db:1'), shop.pull('db:1', 'newer')];
    await createOther('wiki', { Image: 'db:1' });
    expect(await warnings()).toEqual([
      expect.stringMatching(/^the tag db:1 stays .* container wiki uses it/),
    ]);
    await rollBack('good', false);
    expect([shop.engine.tags.get('db:1'), shop.engine.containers.get('shop-db')?.imageId]).toEqual([
      newer,
      former,
    ]);
  });

  furtherTest('leave the name of the former image to later snapshots', async () => {
    const former = shop.engine.tags.get('db:1');
    shop.pull('db:1', 'newer');
    await createOther('wiki', { Image: 'db:1' });
    await rollBack('good', false);
    await shop.service.snapshot(ctx, { project: 'shop', name: 'later', onDisk: deploymentOf(first) });
    await shop.settled();
    const dbOf = async (snapshot: string) =>
      (await shop.service.deps.store.get('shop', snapshot)).containers.find(({ name }) => name === 'shop-db');
    const later = await dbOf('later');
    expect(later?.image).toMatchObject({ reference: 'db:1', id: former });
    expect([later?.spec.Image, later?.spec.Labels]).toEqual(['db:1', (await dbOf('good'))?.spec.Labels]);
    const again = await shop.service.rollbacks.plan(ctx, { ...request, snapshot: 'later' });
    expect(again.warnings).toEqual([expect.stringContaining('the tag db:1 stays')]);
  });

  it('do not keep a tag while they run the former image themselves', async () => {
    const former = shop.engine.tags.get('db:1');
    await createOther('wiki', { Image: 'db:1' });
    shop.pull('db:1', 'newer');
    expect(await warnings()).toEqual([]);
    await rollBack('good', false);
    expect(shop.engine.tags.get('db:1')).toBe(former);
  });

  it('are named if they share a volume or the network of a container', async () => {
    const NetworkMode = `container:${shop.engine.containers.get('shop-db')!.id}`;
    await createOther('report', { Image: 'web:1', HostConfig: { Binds: ['data:/data'], NetworkMode } });
    expect(await warnings()).toEqual([
      'volume data gets its older data for container report too',
      expect.stringContaining('container report is attached to container shop-db'),
    ]);
    expect((await plan(true)).warnings).toHaveLength(1);
  });
});

const ranFor = (seconds: number) => ({ Running: true, seconds });

it.each([
  ['unchecked', ranFor(3), 0],
  ['starting', ranFor(1), 0],
  ['starting', ranFor(3), 1],
  ['unchecked', ranFor(11), 1],
  ['starting', { ...ranFor(60), Restarting: true }, 7],
  ['failed', { ...ranFor(60), Restarting: true }, 8],
  ['starting', { ...ranFor(60), Health: { Status: 'starting' } }, 0],
  ['failed', { ...ranFor(60), Health: { Status: 'unhealthy' } }, 0],
  ['', { ...ranFor(0), Health: { Status: 'healthy' } }, 0],
  ['failed', { ...ranFor(0), Running: false, ExitCode: 1 }, 0],
  ['', { ...ranFor(0), Running: false, ExitCode: 0 }, 0],
])('a container counts as "%s" with the state %j and %i restarts', async (wanted, state, RestartCount) => {
  vi.spyOn(Date, 'now').mockReturnValue(Date.now());
  const StartedAt = new Date(Date.now() - state.seconds * 1000).toISOString();
  shop.engine.troubles.set('shop-web', { RestartCount, State: { ...state, StartedAt } });
  const startup = await shop.service.rollbacks.checkStartup(ctx, ['shop-web']);
  const lists = (['failed', 'starting', 'unchecked'] as const).filter((list) => startup[list].length > 0);
  expect(lists.join()).toBe(wanted);
});

it('refuses the plan if a path has become a link since the last inspection', async () => {
  await shop.tracking.tracker.inspect(ctx, 'shop', { isNamed: true });
  await expect.poll(() => shop.tracking.tracker.hasSamePaths('shop'), { timeout: 10_000 }).toBe(true);
  shop.disk.links.set('/srv/photos', '/etc');
  await expect(plan()).rejects.toThrow('/srv/photos now leads to /etc');
});

it('gives a new snapshot no name that one of the volumes has', async () => {
  const onDisk = deploymentOf(second);
  const [good] = shop.snapshots.get('data')!;
  const addToVolume = (name: string) =>
    shop.snapshots.get('data')!.push({ ...good!, snapshot: { ...good!.snapshot, name } });
  addToVolume('taken');
  await expect(shop.service.snapshot(ctx, { project: 'shop', name: 'taken', onDisk })).rejects.toThrow(
    'already has a snapshot taken',
  );

  vi.useFakeTimers({ toFake: ['Date'], now: new Date('2030-01-02T03:04:05Z') });
  onTestFinished(() => void vi.useRealTimers());
  addToVolume('20300102-030405');
  const { snapshot } = await shop.service.snapshot(ctx, { project: 'shop', onDisk });
  await shop.settled();
  expect(snapshot.name).toMatch(/^20300102-030405.+/);
});
