/** Snapshots and rollbacks of a project, with an engine and volumes in memory. */
import { once } from 'node:events';
import { readdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import type { FailPoint } from '../../../../src/lib/fail-points.js';
import { asObject } from '../../../../src/lib/json.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import {
  type ComposeFile,
  deploymentOf,
  ProjectHost,
} from '../../../fakes/services/projects/project-host.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { ctx, type SharedCluster } from '../../../fakes/volume-host.js';
import { VolumeRecords } from '../../../../src/volumes/records/volume-records.js';
import { untilTrue } from '../../../support/eventually.js';
import { furtherTest, isInSample, sampleOf } from '../../../support/exhaustive.js';

const db = { image: 'db:1', binds: ['data:/data'], password: 'top-secret' };
const web = {
  image: 'web:latest',
  binds: ['files:/files'],
  dependsOn: 'db',
  networks: ['shop_default', 'shop_front'],
};
const first: ComposeFile = { db, web, mail: { image: 'db:1' } };
/** Changes db, drops mail and a network, and adds a service with a volume and a network. */
const second: ComposeFile = {
  db: { ...db, image: 'db:2' },
  web: { ...web, networks: ['shop_default'] },
  cache: { image: 'db:2', binds: ['cache:/data'], networks: ['shop_back'] },
};

const COMPOSE_FILE = '/srv/shop/compose.yaml';

let shop: ProjectHost;

async function openShop(cluster?: SharedCluster): Promise<void> {
  shop = new ProjectHost(cluster);
  await shop.start();
  shop.pull('db:1', '');
  shop.pull('web:latest', 'old');
  await shop.createVolume('data', 'old rows');
  await shop.createVolume('files', 'old files');
  await shop.up(first);
}

beforeEach(() => openShop());
afterEach(async () => {
  vi.restoreAllMocks();
  await shop.host.close();
});

const beginSnapshot = (name?: string, file = first) =>
  shop.service.snapshot(ctx, { project: 'shop', name, onDisk: deploymentOf(file) });
const beginRollback = (snapshot: string, file = second) =>
  shop.service.rollbacks.begin(ctx, { project: 'shop', snapshot, onDisk: deploymentOf(file) });

async function succeeded<Begun>(begin: Promise<Begun>): Promise<Begun> {
  const begun = await begin;
  expect((await shop.settled()) ?? { state: 'succeeded', error: '' }).toMatchObject({
    state: 'succeeded',
    error: '',
  });
  return begun;
}

async function update(): Promise<void> {
  shop.pull('db:2', '');
  shop.pull('web:latest', 'new');
  await shop.createVolume('cache', 'cached');
  await shop.up(second);
  shop.engine.networks.delete('shop_front');
  shop.engine.tags.delete('db:1');
  shop.engine.prune();
  shop.contents.set('data', 'new rows').set('files', 'new files');
}

/** All that a rollback must bring back. */
function stateOf() {
  const { containers, networks, tags } = shop.engine;
  const described = [...containers.values()].map(({ name, imageId, isRunning, networks: joined, spec }) => {
    return [
      name,
      {
        imageId,
        isRunning,
        networks: [...joined.keys()].toSorted(),
        env: spec['Env'],
        restart: asObject(spec.HostConfig)['RestartPolicy'],
      },
    ] as const;
  });
  return {
    containers: Object.fromEntries(described),
    networks: [...networks.keys()].toSorted(),
    web: tags.get('web:latest'),
    data: [shop.contents.get('data'), shop.contents.get('files')],
  };
}

const snapshotNames = async () =>
  (await shop.service.describe(ctx, 'shop')).snapshots.map(({ name }) => name);
const namesInVolume = (volume: string) =>
  (shop.snapshots.get(volume) ?? []).map(({ snapshot }) => snapshot.name);
const keptTags = () => shop.engine.tagsOf(ctx, '0.openebs/kept');
const expectFiles = (file: ComposeFile) => {
  expect(shop.disk.files.get(COMPOSE_FILE)).toBe(JSON.stringify(file));
};
const fillPool = () => {
  shop.beforeVolumeWork = () => Promise.reject(new AppError('no_space', 'pool default is full'));
};

describe('a rollback', () => {
  it('follows no running one that only a record claims', async () => {
    await succeeded(beginSnapshot('good'));
    const real = (await shop.settled())!;
    const parameters = { project: 'shop', snapshot: 'good', keptAs: 'good' };
    const forged = { ...real, id: 'f'.repeat(real.id.length), kind: 'project rollback', parameters };
    vi.spyOn(shop.process.operations, 'running').mockResolvedValueOnce([{ ...forged, state: 'running' }]);
    expect((await succeeded(beginRollback('good', first))).operation).not.toBe(forged.id);
  });

  it('does not begin while a path leads elsewhere than root has agreed', async () => {
    shop.disk.files.set('/srv/shop/compose.yaml', 'services: { db: {}, web: {} }');
    await shop.tracking.tracker.inspect(ctx, 'shop', { isNamed: true });
    await succeeded(beginSnapshot('good'));
    shop.disk.links.set('/srv/shop', '/srv/other');
    await expect(beginRollback('good', first)).rejects.toThrow('project accept shop');
    shop.disk.links.clear();
    await succeeded(beginRollback('good', first));
  });

  it('brings back data, pruned images, tags, services and networks, and can be undone', async () => {
    shop.engine.containers.get('shop-mail')!.isRunning = false;
    const before = stateOf();
    await succeeded(beginSnapshot('good'));
    await update();
    const after = stateOf();
    const begun = await succeeded(beginRollback('good'));
    expect(stateOf()).toEqual(before);
    expectFiles(first);
    expect(await shop.up(first)).toEqual([]);

    shop.engine.tags.delete('db:2');
    shop.engine.prune();
    shop.contents.set('cache', 'changed since');
    await succeeded(beginRollback(begun.keptAs, first));
    expectFiles(second);
    expect(stateOf()).toEqual(after);
    expect(shop.contents.get('cache')).toBe('cached');
  });

  it('names the files outside of the project that it would change, by their real paths', async () => {
    const onDisk = deploymentOf(first);
    const [compose] = onDisk.files;
    const at = (name: string, realPath: string, copy = compose!.copy) => ({
      path: join(onDisk.source.directory, name),
      realPath,
      copy,
    });
    const same = at('same.env', '/etc/same.env');
    const inside = at('inside.env', join(onDisk.source.directory, 'real.env'));
    const files = [
      compose!,
      same,
      inside,
      at('.env', '/etc/shared.env'),
      at('added.env', '/etc/added.env', null),
    ];
    await succeeded(
      shop.service.snapshot(ctx, {
        project: 'shop',
        name: 'good',
        onDisk: { ...onDisk, files },
      }),
    );
    const now = { ...onDisk, files: [same, at('added.env', '/etc/added.env')] };
    const plan = await shop.service.rollbacks.plan(ctx, { project: 'shop', snapshot: 'good', onDisk: now });
    expect(plan.files.filter(({ isOutside }) => isOutside)).toMatchObject([
      { realPath: '/etc/shared.env', action: 'write' },
      { realPath: '/etc/added.env', action: 'delete' },
    ]);
  });

  furtherTest('does not report the containers that it replaces as removed by a user', async () => {
    await succeeded(beginSnapshot('good'));
    await update();
    shop.host.duringPoint = async (point) => {
      if (point !== 'after a network was recreated') return;
      vi.setSystemTime(Date.now() + 11_000);
      onTestFinished(() => void vi.useRealTimers());
      const [{ id } = { id: '' }] = await shop.process.operations.running(ctx);
      await shop.process.suspensions.use(id, (suspension) => suspension.checkRemovals(ctx));
    };
    const { operation } = await succeeded(beginRollback('good'));
    expect((await shop.process.operations.get(ctx, operation)).remarks).toEqual([]);
  });

  furtherTest('starts the containers that did not change after a prune of their networks', async () => {
    const before = stateOf();
    await succeeded(beginSnapshot('good'));
    shop.host.duringPoint = (point) => {
      if (point === 'after project rollback: stopping the containers') shop.engine.pruneNetworks();
      return Promise.resolve();
    };
    await succeeded(beginRollback('good', first));
    expect(stateOf()).toEqual(before);
  });

  it('keeps containers that did not change, and stops and starts in the order of the dependencies', async () => {
    await succeeded(beginSnapshot('good'));
    shop.pull('web:latest', 'new');
    await shop.up(first);
    shop.engine.changes.length = 0;
    await succeeded(beginRollback('good', first));
    expect(shop.engine.changes.filter((change) => /shop-(db|web)/.test(change))).toEqual([
      ...['restart shop-web no'],
      ...['stop shop-web', 'stop shop-db', 'remove shop-web', 'create shop-web', 'connect shop-web'],
      ...['start shop-db', 'start shop-web'],
    ]);
  });

  furtherTest('waits for a database that a service needs only through one that has ended', async () => {
    const chain = { db, migrate: { image: 'db:1', dependsOn: 'db' }, web: { ...web, dependsOn: 'migrate' } };
    await shop.up(chain);
    shop.engine.containers.get('shop-migrate')!.isRunning = false;
    await succeeded(beginSnapshot('good', chain));
    const start = shop.engine.startContainer.bind(shop.engine);
    vi.spyOn(shop.engine, 'startContainer').mockImplementation(async (_ctx, name) => {
      if (name === 'shop-db') await setImmediate();
      await start(ctx, name);
    });
    shop.engine.changes.length = 0;
    await succeeded(beginRollback('good', chain));
    expect(shop.engine.changes.filter((change) => change.startsWith('start'))).toEqual([
      'start shop-db',
      'start shop-web',
    ]);
  });

  it.for(sampleOf(['stays', 'is removed']))(
    'gives no tag to the outdated image of a container that %s',
    async (fate) => {
      const file = { ...first, tools: { image: web.image, dependsOn: 'web' } };
      await shop.up(file);
      const tools = { ...shop.engine.containers.get('shop-tools')!, isRunning: false };
      const good = shop.pull(web.image, 'good');
      await shop.up(first);
      shop.engine.containers.set(tools.name, tools);
      shop.pull(web.image, 'bad');
      await succeeded(beginSnapshot('good', file));
      if (fate === 'is removed') shop.engine.containers.clear();
      await succeeded(beginRollback('good', file));
      expect(shop.engine.tags.get(web.image)).toBe(good);
      expect(shop.engine.containers.get(tools.name)?.imageId).toBe(tools.imageId);
    },
  );

  it('works after "compose down -v", from the trash', async () => {
    const before = stateOf();
    await succeeded(beginSnapshot('good'));
    for (const objects of [shop.engine.containers, shop.engine.networks, shop.engine.volumes])
      objects.clear();
    for (const name of ['data', 'files']) await shop.process.service.remove(ctx, name);
    expect((await shop.service.describe(ctx, 'shop')).source.files).toEqual(['/srv/shop/compose.yaml']);
    await succeeded(beginRollback('good'));
    expect(stateOf()).toEqual(before);
    expect(await shop.engine.labeledVolumes(ctx, 'shop')).toEqual(['data', 'files']);
  });

  const outsider = async (name: string) => {
    await shop.engine.create(ctx, 'containers', name, {
      Image: 'db:2',
      HostConfig: { Binds: ['data:/data'] },
    });
    await shop.engine.startContainer(ctx, name);
  };
  it.for<[string, () => unknown]>([
    ['image db:1 with the ID', () => shop.engine.images.delete([...shop.engine.images.keys()][0]!)],
    ['the snapshot files@good was removed', () => shop.snapshots.delete('files')],
    ['stop backup first', () => outsider('backup')],
    ['has the name shop-mail', () => outsider('shop-mail')],
  ])('changes nothing, and says: %s', async ([message, cause]) => {
    await succeeded(beginSnapshot('good'));
    await update();
    await cause();
    shop.engine.changes.length = 0;
    await expect(beginRollback('good')).rejects.toThrow(message);
    expect(shop.engine.changes).toEqual([]);
    expect(await snapshotNames()).toEqual(['good']);
  });

  it('starts the newer containers again if the pool is full', async () => {
    await succeeded(beginSnapshot('good'));
    await update();
    const [after, tags] = [stateOf(), await keptTags()];
    fillPool();
    await beginRollback('good');
    expect(await shop.settled()).toMatchObject({ state: 'failed', error: 'pool default is full' });
    expect(stateOf()).toEqual(after);
    expect(await keptTags()).toEqual(tags);
    expect(await snapshotNames()).toEqual(['good']);
    expect(shop.host.ownEvents.at(-1)).toEqual({
      type: 'operation',
      action: 'fail',
      actorId: 'shop',
      attributes: { kind: 'project rollback', error: 'pool default is full' },
    });
  });

  it('copies while the project runs, and can be canceled then', async () => {
    await succeeded(beginSnapshot('good'));
    await update();
    const [after, tags] = [stateOf(), await keptTags()];
    // The host has written no record, and would count as removed from its cluster.
    vi.spyOn(VolumeRecords.prototype, 'isOfCluster').mockReturnValue(true);
    const copying = Promise.withResolvers<undefined>();
    shop.whileCopying = (signal) => {
      copying.resolve(undefined);
      return once(signal, 'abort');
    };
    const { operation } = await beginRollback('good');
    await copying.promise;
    await shop.process.operations.cancel(ctx, operation);
    expect(await shop.settled()).toMatchObject({ state: 'canceled' });
    expect(shop.engine.changes.filter((change) => change.startsWith('stop'))).toEqual([]);
    expect(stateOf()).toEqual(after);
    expect(await keptTags()).toEqual(tags);
    expect(await snapshotNames()).toEqual(['good']);
  });

  it.for(
    sampleOf([
      ['its host is renamed', 'renamed', 'other'],
      ['a second host gets the name of its host', 'web', 'web'],
    ] as const),
  )('succeeds if %s during the copy', async ([, ownName, otherName]) => {
    // Only a host of a cluster follows the names of hosts.
    await shop.host.close();
    const memory = createMemoryState();
    onTestFinished(() => memory.close());
    await openShop({ node: 'first', memory, unavailableMs: () => 0 });
    const { node, records: known } = shop.service.deps;
    async function nameHost(id: string, hostname: string): Promise<void> {
      const facts = { address: '127.0.0.1', engineVersion: '', pluginVersion: '', pools: {}, labels: {} };
      const value = records.node.encode({ schema: 1, id, hostname, ...facts });
      await memory.transact(ctx, { if: [], then: [{ put: keys.node(id), value }] });
    }
    await nameHost(node, 'web');
    await expect.poll(() => known.nodeName(node)).toBe('web');
    const before = stateOf();
    await succeeded(beginSnapshot('good'));
    await update();
    shop.whileCopying = async () => {
      await nameHost(node, ownName);
      await nameHost('second', otherName);
      await untilTrue(() => known.nodeName(node) !== 'web');
    };
    await succeeded(beginRollback('good'));
    expect(stateOf()).toEqual(before);
  });

  it('changes no data if Compose has replaced a container during the copy', async () => {
    await succeeded(beginSnapshot('good'));
    await update();
    shop.whileCopying = () => shop.up({ ...second, db: { ...db, image: 'db:2', password: 'other' } });
    await beginRollback('good');
    expect((await shop.settled())?.error).toContain('somebody has created shop-db while the rollback');
    expect(stateOf().data).toEqual(['new rows', 'new files']);
    expect(await snapshotNames()).toEqual(['good']);
  });

  it('is in the journal, like a snapshot and its removal', async () => {
    await succeeded(beginSnapshot('good'));
    const { keptAs } = await succeeded(beginRollback('good'));
    await shop.service.remove(ctx, 'shop', 'good');
    expect(shop.events.map(({ type, action, actorId }) => `${type} ${action} ${actorId}`)).toEqual([
      'project snapshot shop@good',
      `project snapshot shop@${keptAs}`,
      'project rollback shop@good',
      'project destroy shop@good',
    ]);
  });

  it('that ends with half a project keeps the newer data, and the same command finishes it', async () => {
    const before = stateOf();
    await succeeded(beginSnapshot('good'));
    await update();
    const after = stateOf();
    shop.engine.failing = 'create shop-web';
    const { keptAs } = await beginRollback('good');
    expect((await shop.settled())?.error).toContain('repeat the command');
    expect([...shop.engine.containers.values()].filter(({ isRunning }) => isRunning)).toEqual([]);
    await beginRollback('good');
    await shop.settled();
    shop.engine.failing = '';
    expect(await succeeded(beginRollback('good'))).toMatchObject({ firstKeptAs: keptAs });
    expect(stateOf()).toEqual(before);
    await succeeded(beginRollback(keptAs));
    expect(stateOf()).toEqual(after);
  });

  it('without room for a copy says that it has used up the snapshot, and has a way back', async () => {
    await succeeded(beginSnapshot('good'));
    const before = stateOf();
    await update();
    const after = stateOf();
    shop.exchanges = ['data'];
    const { keptAs, operation } = await succeeded(beginRollback('good'));
    expect(stateOf()).toEqual(before);
    expect((await shop.service.deps.operations.get(ctx, operation)).remarks.join('; ')).toMatch(
      /so data@good became the live data/,
    );
    await expect(beginRollback('good')).rejects.toThrow(
      'a rollback without room for a copy has made it the live data',
    );
    const back = await succeeded(beginRollback(keptAs));
    expect(stateOf()).toEqual(after);
    await succeeded(beginRollback(back.keptAs));
    expect(stateOf()).toEqual(before);
  });

  furtherTest('that has failed after it used up a snapshot can be repeated', async () => {
    await succeeded(beginSnapshot('good'));
    const before = stateOf();
    await update();
    const after = stateOf();
    shop.exchanges = ['data'];
    shop.engine.failing = 'create shop-web';
    const { keptAs } = await beginRollback('good');
    await shop.settled();
    shop.engine.failing = '';
    expect(await succeeded(beginRollback('good'))).toMatchObject({
      firstKeptAs: keptAs,
      volumes: ['files'],
      unchangedVolumes: ['data'],
      skippedVolumes: [],
    });
    expect(stateOf()).toEqual(before);
    await succeeded(beginRollback(keptAs));
    expect(stateOf()).toEqual(after);
  });

  it('leaves the volume of another project alone', async () => {
    shop.engine.volumes.set('files', {
      Driver: 'openebs',
      Labels: { 'com.docker.compose.project': 'cloud' },
    });
    const { snapshot } = await succeeded(beginSnapshot('good'));
    expect(snapshot.notes).toEqual([expect.stringContaining('not kept: volume files')]);
    await update();
    await succeeded(beginRollback('good'));
    expect(stateOf().data).toEqual(['old rows', 'new files']);
  });

  it('that is repeated while it runs is the same rollback', async () => {
    await succeeded(beginSnapshot('good'));
    const gate = Promise.withResolvers<undefined>();
    shop.beforeVolumeWork = () => gate.promise;
    expect(await beginRollback('good')).toEqual(await beginRollback('good'));
    gate.resolve(undefined);
    await shop.settled();
  });
});

const listed = async () => (await shop.service.list(ctx, 'shop'))!.snapshots;
const problems = async () =>
  (await shop.service.problems.all(ctx)).map(({ what, todo }) => `${what} -> ${todo}`);
const volumeNames = () =>
  shop.service.deps.records
    .volumes()
    .map(({ name }) => name)
    .toSorted();
const inTrash = () =>
  shop.process.trashService
    .list()
    .map(({ name }) => name)
    .toSorted();
const purge = (id: string) => shop.process.trashService.remove(ctx, id, { now: true });

/** Runs `down -v` and `up`, which creates new volumes with the same names. */
async function replaceVolumes(): Promise<void> {
  await shop.downWithVolumes();
  await shop.createVolume('data', 'new rows');
  await shop.createVolume('files', 'new files');
  await shop.up(first);
}

describe('a rollback after new volumes have taken the names', () => {
  beforeEach(() => succeeded(beginSnapshot('good')));

  it('sets them aside outside of the trash, and its way back returns to them, again and again', async () => {
    const labels = { 'com.docker.compose.project': 'shop' };
    await replaceVolumes();
    shop.engine.volumes.set('data', { Driver: 'openebs', Labels: { ...labels, hash: 'of newer files' } });
    const { keptAs, setAside, volumes } = await succeeded(beginRollback('good', first));
    expect(stateOf().data).toEqual(['old rows', 'old files']);
    expect(volumes).toEqual(['data', 'files']);
    expect(inTrash()).toEqual([]);
    expect(setAside.map(({ newName }) => shop.contents.get(newName))).toEqual(['new rows', 'new files']);
    expect(volumeNames()).toEqual(['data', `data-${keptAs}`, 'files', `files-${keptAs}`]);
    expect(shop.engine.volumes.get('data')?.['Labels']).toEqual(labels);
    expect(shop.engine.usersOf('data')).toEqual(['shop-db']);

    shop.contents.set('data', 'written after the rollback');
    const back = await succeeded(beginRollback(keptAs, first));
    expect(stateOf().data).toEqual(['new rows', 'new files']);
    await succeeded(beginRollback(back.keptAs, first));
    expect(stateOf().data).toEqual(['written after the rollback', 'old files']);
    expect((await listed()).map(({ usable }) => usable)).toEqual(['yes', 'yes', 'yes', 'yes']);
  });

  it('leaves the volumes that it has set aside when its snapshot is removed', async () => {
    await replaceVolumes();
    const { keptAs } = await succeeded(beginRollback('good', first));
    await shop.service.remove(ctx, 'shop', keptAs);
    expect(namesInVolume('data')).toEqual(['good']);
    expect(namesInVolume(`data-${keptAs}`)).toEqual([]);
    expect(shop.contents.get(`data-${keptAs}`)).toBe('new rows');
  });

  it('changes nothing and advises no removal if one of the former volumes is no longer in the trash', async () => {
    await replaceVolumes();
    await purge(shop.process.trashService.list().find(({ name }) => name === 'files')!.id);
    shop.engine.changes.length = 0;
    await expect(beginRollback('good', first)).rejects.toThrow(
      /its volume files was removed, and is no longer in the trash \(the present volume files is another one\); [^;]*volume restore \w+ --as data-good"$/,
    );
    expect(shop.engine.changes).toEqual([]);
    expect(inTrash()).toEqual(['data']);
    expect(volumeNames()).toEqual(['data', 'files']);
  });

  furtherTest('finds a former volume that the user has restored under another name', async () => {
    await replaceVolumes();
    await shop.restoreVolume(
      shop.process.trashService.list().find(({ name }) => name === 'data')!.id,
      'look',
    );
    await succeeded(beginRollback('good', first));
    expect(stateOf().data).toEqual(['old rows', 'old files']);
  });

  it('leaves a volume alone that has the name which it would give to the former one', async () => {
    await replaceVolumes();
    await shop.createVolume('data-good', 'a clone');
    await succeeded(beginRollback('good', first));
    expect(stateOf().data).toEqual(['old rows', 'old files']);
    expect(shop.contents.get('data-good')).toBe('a clone');
  });

  it('takes no volume from a stopped container outside of the project', async () => {
    await replaceVolumes();
    await shop.engine.create(ctx, 'containers', 'tool', {
      Image: 'db:1',
      HostConfig: { Binds: ['files:/f'] },
    });
    await expect(beginRollback('good', first)).rejects.toThrow('outside of the project have it: tool');
    expect(inTrash()).toEqual(['data', 'files']);
  });

  furtherTest(
    'needs no room for snapshots of the volumes that it sets aside, nor does its way back',
    async () => {
      await replaceVolumes();
      [shop.room, shop.exchanges] = [0, ['data-good', 'files-good']];
      const { keptAs } = await succeeded(beginRollback('good', first));
      expect(stateOf().data).toEqual(['old rows', 'old files']);
      expect(namesInVolume(`data-${keptAs}`)).toEqual([]);
      expect((await shop.settled())?.remarks.join('; ')).toContain(
        'no room for a snapshot of the newer volume data',
      );
      expect((await listed()).at(-1)).toMatchObject({ usable: 'yes', warnings: [] });

      shop.contents.set('data', 'written after the rollback');
      await shop.removeVolume(`files-${keptAs}`);
      const back = await succeeded(beginRollback(keptAs, first));
      expect(back).toMatchObject({ volumes: [], unchangedVolumes: ['data', 'files'], skippedVolumes: [] });
      expect(stateOf().data).toEqual(['new rows', 'new files']);
      // Now they are in place.
      await succeeded(beginRollback(keptAs, first));
      await succeeded(beginRollback(back.keptAs, first));
      expect(stateOf().data).toEqual(['written after the rollback', 'old files']);
    },
  );

  it('refuses a network share with the name, which it cannot set aside', async () => {
    await shop.downWithVolumes();
    await shop.engine.create(ctx, 'volumes', 'files', { Driver: 'local', Options: { device: ':/export' } });
    await expect(beginRollback('good', first)).rejects.toThrow('the plugin cannot rename it');
    expect(inTrash()).toEqual(['data', 'files']);
  });
});

describe('a volume that no container had at the snapshot', () => {
  let id = '';
  beforeEach(async () => {
    shop.engine.containers.delete('shop-db');
    await succeeded(beginSnapshot('good'));
    id = await shop.removeVolume('data');
    await shop.createVolume('data', 'new rows');
    await shop.up(first);
  });

  it('is rolled back too', async () => {
    expect(await succeeded(beginRollback('good', first))).toMatchObject({
      volumes: ['data', 'files'],
      skippedVolumes: [],
    });
    expect(shop.contents.get('data')).toBe('old rows');
  });

  it('is reported as skipped if it is gone', async () => {
    await purge(id);
    expect(await listed()).toMatchObject([
      { usable: 'yes', warnings: [expect.stringContaining('skips it')] },
    ]);
    expect(await succeeded(beginRollback('good', first))).toMatchObject({
      volumes: ['files'],
      skippedVolumes: ['data'],
      setAside: [],
    });
    expect(shop.contents.get('data')).toBe('new rows');
  });
});

describe('a snapshot that cannot be used', () => {
  const pruneAll = () => {
    for (const tag of [...shop.engine.tags.keys()].filter((one) => one.startsWith('0.openebs/')))
      shop.engine.tags.delete(tag);
    shop.engine.prune();
    shop.report({ type: 'image', action: 'prune', actorId: '', attributes: {} });
  };

  it('is not checked again while nothing changes', async () => {
    await succeeded(beginSnapshot('good'));
    await problems();
    const read = vi.spyOn(shop.service.deps.store, 'outlines');
    expect(await problems()).toEqual([]);
    expect(read).not.toHaveBeenCalled();
    await succeeded(beginSnapshot('later'));
    await problems();
    expect(read).toHaveBeenCalledOnce();
  });

  it('says so after a prune, with the pull and the rollbacks that still work', async () => {
    const old = shop.engine.tags.get('web:latest')!;
    shop.engine.imageFacts.set(old, { RepoDigests: ['0.openebs/kept@sha256:1', 'web@sha256:2'] });
    await succeeded(beginSnapshot('good'));
    expect((await listed())[0]?.usable).toBe('yes');
    expect(await problems()).toEqual([]);
    shop.pull('web:latest', 'new');
    await shop.up(first);
    pruneAll();
    const advice = /"docker pull web@sha256:2".*snapshot rollback --restart data@good.*--restart files@good/;
    expect(await listed()).toMatchObject([{ usable: 'no', intactParts: ['data@good', 'files@good'] }]);
    expect(await problems()).toEqual([expect.stringMatching(advice)]);
    await expect(beginRollback('good', first)).rejects.toThrow(advice);
    shop.engine.images.set(old, {});
    await succeeded(beginRollback('good', first));
  });

  it('says how to save its volumes from the trash, and advises no rollback of a volume that the project does not use', async () => {
    await succeeded(beginSnapshot('good'));
    shop.pull('web:latest', 'new');
    await replaceVolumes();
    pruneAll();
    const [, id = '', name = ''] =
      /volume restore (\w+) --as (data.*?)"/.exec((await problems()).join()) ?? [];
    await shop.restoreVolume(id, name);
    expect(await listed()).toMatchObject([{ usable: 'no', intactParts: [] }]);
    await expect(beginRollback('good', first)).rejects.toThrow('that data is in data-good@good');
  });

  it('says so also if it was taken without containers', async () => {
    shop.engine.containers.clear();
    await succeeded(beginSnapshot('good'));
    shop.pull('web:latest', 'new');
    pruneAll();
    await expect(beginRollback('good', first)).rejects.toThrow('its image web:latest with the ID');
  });

  furtherTest(
    'is reported if it has the state before a rollback, also while its volume is only in the trash',
    async () => {
      await succeeded(beginSnapshot('good'));
      await replaceVolumes();
      const { keptAs } = await succeeded(beginRollback('good', first));
      const id = await shop.removeVolume(`data-${keptAs}`);
      expect(await problems()).toEqual([
        expect.stringMatching(/before the last rollback, is at risk: its volume data is in the trash/),
      ]);
      await purge(id);
      expect(await problems()).toEqual([expect.stringContaining('before the last rollback, cannot be used')]);
    },
  );

  furtherTest('advises a name that is still free, for as long as its volume is in the trash', async () => {
    await succeeded(beginSnapshot('good'));
    await replaceVolumes();
    const { keptAs } = await succeeded(beginRollback('good', first));
    await shop.removeVolume(`data-${keptAs}`);
    const advisedName = async () => /--as (data.*?)"/.exec((await problems()).join())?.[1] ?? '';
    const taken = await advisedName();
    await shop.createVolume(taken, 'other rows');
    expect(await advisedName()).not.toBeOneOf([taken, '']);
  });

  it('is listed with the part that it lacks, and is no problem once a newer one exists', async () => {
    await succeeded(beginSnapshot('one'));
    shop.snapshots.delete('files');
    await succeeded(beginSnapshot('two'));
    expect(await listed()).toMatchObject([
      { usable: 'no', blockers: ['the snapshot files@one was removed'], intactParts: ['data@one'] },
      { usable: 'yes', blockers: [] },
    ]);
    expect(await problems()).toEqual([]);
  });

  it('needs no answer of a Swarm for a network in use, and is still listed without one', async () => {
    const { engine } = shop;
    await engine.create(ctx, 'networks', 'proxy', {});
    await engine.connect(ctx, 'proxy', 'shop-web', {});
    await succeeded(beginSnapshot('good'));
    const inspect = engine.inspect.bind(engine);
    let isSilent = (key: string): boolean => key === 'proxy';
    vi.spyOn(engine, 'inspect').mockImplementation((caller, kind, key) =>
      kind === 'networks' && isSilent(key)
        ? Promise.reject(new AppError('unavailable', 'the Swarm has no leader'))
        : inspect(caller, kind, key),
    );
    expect(await listed()).toMatchObject([{ usable: 'yes' }]);
    isSilent = () => true;
    expect(await listed()).toMatchObject([{ usable: 'unknown' }]);
  });

  it('is not called usable while the host of a volume does not answer', async () => {
    await succeeded(beginSnapshot('good'));
    vi.spyOn(shop.service.deps.snapshots, 'list').mockRejectedValue(
      new AppError('unavailable', 'host b is away'),
    );
    expect(await listed()).toMatchObject([{ usable: 'unknown' }]);
    await expect(beginRollback('good')).rejects.toMatchObject({ code: 'unavailable' });
  });
});

describe('the files of a rollback', () => {
  const SHARED = '/etc/shared.env';
  const withShared = (file: ComposeFile, text: string) => {
    const deployment = deploymentOf(file);
    const copy = { ...deployment.files[0]!.copy!, base64: btoa(text) };
    return { ...deployment, files: [...deployment.files, { path: SHARED, realPath: SHARED, copy }] };
  };
  const request = { project: 'shop', snapshot: 'good', onDisk: withShared(second, 'new') };
  const contents = () => [COMPOSE_FILE, SHARED].map((file) => shop.disk.files.get(file));

  beforeEach(async () => {
    await succeeded(
      shop.service.snapshot(ctx, { project: 'shop', name: 'good', onDisk: withShared(first, 'old') }),
    );
    await update();
    shop.disk.files.set(COMPOSE_FILE, JSON.stringify(second)).set(SHARED, 'new');
  });

  it('are written without the command, before a container starts', async () => {
    const atStart = new Set<string | undefined>();
    const start = shop.engine.startContainer.bind(shop.engine);
    vi.spyOn(shop.engine, 'startContainer').mockImplementation((caller, id) => {
      if (shop.contents.get('data') === 'old rows') atStart.add(shop.disk.files.get(SHARED));
      return start(caller, id);
    });
    const begun = await succeeded(shop.service.rollbacks.begin(ctx, { ...request, agreedPaths: [SHARED] }));
    expect([...contents(), ...atStart]).toEqual([JSON.stringify(first), 'old', 'old']);
    expect(begun.changedFiles).toEqual([COMPOSE_FILE, SHARED]);
  });

  it('stay outside of the project without consent, and the advice then keeps the data', async () => {
    await shop.service.rollbacks.begin(ctx, request);
    expect((await shop.settled())?.error).toMatch(/but not \/etc\/shared.env .* --at good --keep-data"/);
    expect(contents()).toEqual([JSON.stringify(first), 'new']);
    shop.contents.set('data', 'written since');
    await succeeded(shop.service.rollbacks.begin(ctx, { ...request, keepData: true, agreedPaths: [SHARED] }));
    expect([shop.disk.files.get(SHARED), shop.contents.get('data')]).toEqual(['old', 'written since']);
  });

  it('go to the host that has them, and the project runs although that does not answer', async () => {
    const call = vi.fn().mockRejectedValue(new AppError('unavailable', 'host b is away'));
    Object.assign(shop.service.deps, { forwarding: { call } });
    await shop.service.rollbacks.begin(ctx, { ...request, home: 'b', agreedPaths: [SHARED] });
    expect((await shop.settled())?.error).toContain(`${COMPOSE_FILE} (host b is away)`);
    expect(call.mock.calls).toMatchObject([[{}, 'b', {}, { files: withShared(first, 'old').files }]]);
    expect(contents()).toEqual([JSON.stringify(second), 'new']);
    expect(shop.engine.containers.get('shop-db')).toMatchObject({ isRunning: true, spec: { Image: 'db:1' } });
  });
});

it.each([false, true])(
  'a rollback gives up the backups since its snapshot unless keepData: %s',
  async (keepData) => {
    const { snapshot } = await succeeded(beginSnapshot('good'));
    await update();
    const beganAt = new Date().toISOString();
    const noteRollback = vi.spyOn(shop.service.deps.tracker, 'noteRollback');
    const request = { project: 'shop', snapshot: 'good', onDisk: deploymentOf(second), keepData };
    await succeeded(shop.service.rollbacks.begin(ctx, request));
    const isExpected = (since: string) => (keepData ? since >= beganAt : since === snapshot.createdAt);
    expect(noteRollback.mock.calls.map(([, , since]) => isExpected(since))).toEqual([true]);
  },
);

describe('a snapshot', () => {
  it('names what it cannot keep, and files that do not describe the containers', async () => {
    await shop.engine.create(ctx, 'volumes', 'logs', { Driver: 'local' });
    await shop.up({ ...first, db: { ...db, binds: ['/srv/conf:/conf', '/etc/localtime:/t', 'logs:/logs'] } });
    expect((await succeeded(beginSnapshot())).snapshot.notes).toEqual([
      'not kept: volume logs of the driver local',
      'not kept: bind mount /srv/conf of service db, because it is not below the directory of the project',
      expect.stringContaining('do not describe the containers of service db'),
    ]);
  });

  it('keeps secrets out of shared state and answers, in files that only root can read', async () => {
    await succeeded(beginSnapshot('good'));
    await succeeded(beginRollback('good'));
    const { entries } = await shop.host.memory.range(ctx, keys.root);
    const shown = JSON.stringify([entries.map(({ value }) => value), await shop.service.list(ctx, 'shop')]);
    expect(shown).toContain('project rollback');
    expect(shown).not.toContain('top-secret');
    expect(shown).not.toContain(deploymentOf(first).files[0]!.copy!.base64);
    const modeOf = (file: string) => statSync(join(shop.directory, file)).mode & 0o777;
    expect(modeOf('shop')).toBe(0o700);
    expect(modeOf('shop/snapshot-good.json')).toBe(0o600);
  });

  it('does not follow paths that the image of a container has set', async () => {
    const labels = { 'com.docker.compose.project.config_files': '/srv/shop/compose.yaml' };
    for (const id of shop.engine.images.keys()) shop.engine.images.set(id, labels);
    expect((await shop.service.describe(ctx, 'shop')).source.files).toEqual([]);
  });

  it('rejects wrong and taken names, and unknown projects', async () => {
    await succeeded(beginSnapshot('good'));
    await expect(beginSnapshot('good')).rejects.toMatchObject({ code: 'conflict' });
    await expect(beginSnapshot('../x')).rejects.toMatchObject({ code: 'invalid_argument' });
    await expect(shop.service.describe(ctx, '..')).rejects.toMatchObject({ code: 'invalid_argument' });
    const request = { project: 'other', onDisk: deploymentOf({}) };
    await expect(shop.service.snapshot(ctx, request)).rejects.toMatchObject({ code: 'not_found' });
    expect(readdirSync(shop.directory, { recursive: true })).toEqual(['shop', 'shop/snapshot-good.json']);
  });

  it('waits for another one, and keeps its place when the clock is set back', async () => {
    await succeeded(Promise.all([beginSnapshot('b'), beginSnapshot('c')]));
    vi.spyOn(Date.prototype, 'toISOString').mockReturnValue('2001-01-01T00:00:00.000Z');
    await succeeded(beginSnapshot('a'));
    expect(await snapshotNames()).toEqual(['b', 'c', 'a']);
  });

  it('is removed with its volume snapshots, and with the tags that no other one needs', async () => {
    await succeeded(beginSnapshot('one'));
    shop.pull('web:latest', 'new');
    await shop.up(first);
    await succeeded(beginSnapshot('two'));
    expect(await keptTags()).toHaveLength(3);
    await shop.service.remove(ctx, 'shop', 'one');
    expect(await snapshotNames()).toEqual(['two']);
    expect(namesInVolume('data')).toEqual(['two']);
    expect(await keptTags()).toHaveLength(2);
    await expect(shop.service.remove(ctx, 'shop', 'one')).rejects.toMatchObject({ code: 'not_found' });
  });

  it('whose file is damaged hides no other one, and can be removed', async () => {
    for (const name of ['one', 'two']) await succeeded(beginSnapshot(name));
    writeFileSync(join(shop.directory, 'shop/snapshot-one.json'), '{"password": top-secret');
    expect(await shop.service.describe(ctx, 'shop')).toMatchObject({
      snapshots: [{ name: 'two' }],
      damaged: ['one'],
    });
    await shop.service.remove(ctx, 'shop', 'one');
    expect((await shop.service.describe(ctx, 'shop')).damaged).toEqual([]);
  });
});

describe('a plugin that is killed', () => {
  /**
   * Kills the plugin at each fail point of `act` in turn, starts the next one, and calls `check`.
   * @returns all points of `act`
   */
  async function atEachPoint(
    prepare: () => Promise<unknown>,
    act: () => Promise<unknown>,
    check: () => Promise<void>,
    { points = /^(before|after) (project|child|a container|a network)/, isSample = false } = {},
  ) {
    for (let count = 1; ; count += 1) {
      if (isSample && !isInSample(count)) continue;
      await prepare();
      const reached: FailPoint[] = [];
      shop.host.atPoint = (point) => points.test(point) && reached.push(point) === count;
      await Promise.race([shop.process.call(() => act().then(() => shop.settled())), shop.process.died]);
      shop.host.atPoint = null;
      if (reached.length < count) return reached;
      await shop.start();
      await shop.settled();
      await check();
      await shop.host.close();
      await openShop();
    }
  }

  it('in a snapshot finishes it, or leaves nothing of it', async () => {
    const check = async () => {
      if ((await snapshotNames()).length === 0) await succeeded(beginSnapshot('good'));
      expect(await snapshotNames()).toEqual(['good']);
      expect(namesInVolume('data')).toEqual(['good']);
      expect(namesInVolume('files')).toEqual(['good']);
      expect(await keptTags()).toHaveLength(2);
    };
    const points = await atEachPoint(
      () => Promise.resolve(),
      () => beginSnapshot('good'),
      check,
    );
    expect(points).toContain('after child has begun');
  });

  it('in a rollback finishes it, and loses neither state', async () => {
    const states: unknown[] = [];
    const prepare = async () => {
      states[0] = stateOf();
      await succeeded(beginSnapshot('good'));
      await update();
      states[1] = stateOf();
    };
    const check = async () => {
      if ((await snapshotNames()).length === 1) {
        expect(stateOf()).toEqual(states[1]);
        await succeeded(beginRollback('good'));
      }
      expectFiles(first);
      expect(stateOf()).toEqual(states[0]);
      const names = await snapshotNames();
      expect(names).toHaveLength(2);
      await succeeded(beginRollback(names[1]!));
      expect(stateOf()).toEqual(states[1]);
    };
    expect(await atEachPoint(prepare, () => beginRollback('good'), check, { isSample: true })).toContain(
      'after a container was recreated',
    );
  }, 120_000);

  furtherTest('while a rollback renames volumes finishes it, and loses neither state', async () => {
    const prepare = async () => {
      await succeeded(beginSnapshot('good'));
      await replaceVolumes();
    };
    const check = async () => {
      expect(stateOf().data).toEqual(['old rows', 'old files']);
      expect(inTrash()).toEqual([]);
      await succeeded(beginRollback((await snapshotNames())[1]!, first));
      expect(stateOf().data).toEqual(['new rows', 'new files']);
    };
    const points = /^after project has (set a volume aside|renamed a volume)/;
    expect(await atEachPoint(prepare, () => beginRollback('good', first), check, { points })).toHaveLength(4);
  });

  furtherTest('in a removal finishes it when the command is repeated', async () => {
    const remove = () => shop.service.remove(ctx, 'shop', 'good');
    const check = async () => {
      await remove();
      expect(namesInVolume('data')).toEqual([]);
      expect(namesInVolume('files')).toEqual([]);
      expect(await keptTags()).toEqual([]);
      expect(readdirSync(join(shop.directory, 'shop'))).toEqual([]);
    };
    const points = await atEachPoint(() => succeeded(beginSnapshot('good')), remove, check);
    expect(points).toContain('after project has removed a snapshot');
  });
});
