/** A project whose volume `data` is mounted at a path changes its host. Both hosts really mount it. */
import { beforeEach, describe, expect, it } from 'vitest';
import { saveContainer } from '../../../../src/docker/saved-container.js';
import type { FailPoint } from '../../../../src/lib/fail-points.js';
import { gapOf } from '../../../../src/services/projects/places/place.js';
import type { Projects } from '../../../../src/services/projects/projects.js';
import { type Node, ProjectCluster } from '../../../fakes/services/projects/project-cluster.js';
import { deploymentOf } from '../../../fakes/services/projects/project-host.js';
import { projectsOf } from '../../../fakes/services/projects/projects.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import { furtherTest, sampleOf } from '../../../support/exhaustive.js';

const PATH = '/srv/shop/data';
const EXITED = { State: { Running: false, ExitCode: 3 } };
const NOTHING = { listed: [], bound: [], running: [] };
const RUNNING = { listed: [PATH], bound: [PATH], running: ['shop-db'] };

let cluster: ProjectCluster;
/** The hosts on which the container has started without its volume. */
let startsOnGuard: string[];

beforeEach(async () => {
  cluster = await ProjectCluster.start();
  cluster.connectDisks();
  const { one, files } = cluster;
  one.pull('db:1', '');
  await startWithVolume('rows');
  files.one.set('/srv/shop/compose.yaml', 'services');
  startsOnGuard = [];
  cluster.onEvent = (event) => {
    for (const node of ['one', 'two'] as const)
      if (event === `${node}: start shop-db` && stateOf(node).bound.length === 0) startsOnGuard.push(node);
  };
});

async function startWithVolume(content: string): Promise<void> {
  const { one } = cluster;
  await one.createVolume('data', content);
  const { id } = one.service.deps.records.volume('data')!;
  await one.process.call(async () => {
    await one.process.pathMounts.add(ctx, { volume: 'data', id, project: 'shop', path: PATH, named: PATH });
    await one.process.pathMounts.mount(ctx, ['data']);
  });
  await one.up({ db: { image: 'db:1', binds: [`${PATH}:/data`] } });
}

function stateOf(node: Node) {
  const { host, process } = cluster[node];
  return {
    listed: process.pathMounts.all().map(({ path }) => path),
    bound: [...host.plane.world.bound.keys()],
    running: cluster.running(node),
  };
}

function expectOnlyOn(node: Node): void {
  expect([stateOf(node), stateOf(node === 'one' ? 'two' : 'one')]).toEqual([RUNNING, NOTHING]);
  expect([...startsOnGuard, ...cluster.doubleStarts]).toEqual([]);
}

describe('a move', () => {
  const begin = (from: Node, node: Node) =>
    cluster[from].process.call(() => cluster.moves(from).begin(ctx, { project: 'shop', node, force: false }));
  const move = async (from: Node = 'one', to: Node = 'two') =>
    cluster.two.process.operations.awaitEnd(ctx, (await begin(from, to)).operation!);

  it('takes the mount along and leaves the guard, there and back', async () => {
    expect(await move()).toMatchObject({ state: 'succeeded', error: '' });
    expectOnlyOn('two');
    expect([...cluster.one.host.plane.world.guards]).toEqual([PATH]);
    expect(await move('two', 'one')).toMatchObject({ state: 'succeeded', error: '' });
    expectOnlyOn('one');
  });

  it('does not begin if the new host has files at the path', async () => {
    cluster.files.two.set(`${PATH}/rows`, 'other');
    await expect(begin('one', 'two')).rejects.toThrow(
      `cannot mount a volume at ${PATH}, because it has files`,
    );
    expectOnlyOn('one');
  });

  it('does not begin if a disk is mounted inside of the path', async () => {
    cluster.one.host.plane.world.disks = [{ mountpoint: `${PATH}/files`, blocker: null }];
    await expect(begin('one', 'two')).rejects.toThrow(`a disk is mounted at ${PATH}/files`);
    expectOnlyOn('one');
  });

  it('leaves no path on the new host if the project does not start there', async () => {
    cluster.two.engine.troubles.set('shop-db', EXITED);
    const { remarks, state } = await move();
    expect(state).toBe('failed');
    expect(remarks.at(-1)).toMatch(`host two may keep an empty, immutable directory at ${PATH}`);
    expectOnlyOn('one');
  });

  it.each<FailPoint>(sampleOf(['after a path is unmounted', 'after project has left its host']))(
    'ends after a crash %s',
    async (point) => {
      const { one } = cluster;
      one.host.atPoint = (reached) => reached === point;
      await begin('one', 'two');
      await one.process.died;
      one.host.atPoint = null;
      await one.start();
      expect(await one.settled()).toMatchObject({ state: 'succeeded' });
      expectOnlyOn('two');
    },
  );

  furtherTest('ends although somebody starts the old container at the last moment', async () => {
    const { engine, host } = cluster.one;
    host.duringPoint = (point) => {
      if (point === 'after project move: starting the containers')
        engine.containers.get('shop-db')!.isRunning = true;
      return undefined;
    };
    expect(await move()).toMatchObject({ state: 'succeeded' });
    expectOnlyOn('two');
  });
});

it('a rollback mounts the former volume at the path, if a newer one has taken its name', async () => {
  const { one } = cluster;
  const file = { db: { image: 'db:1', binds: [`${PATH}:/data`] } };
  const request = { project: 'shop', onDisk: deploymentOf(file) };
  const idOf = (name: string) => one.service.deps.records.volume(name)!.id;
  const former = idOf('data');
  await one.service.snapshot(ctx, { ...request, name: 'good' });
  expect(await one.settled()).toMatchObject({ state: 'succeeded' });

  await one.engine.stopContainer(ctx, 'shop-db');
  await one.process.pathMounts.remove(ctx, 'data');
  await one.downWithVolumes();
  await startWithVolume('new rows');

  const { operation } = await one.service.rollbacks.begin(ctx, { ...request, snapshot: 'good' });
  expect(await one.process.operations.awaitEnd(ctx, operation)).toMatchObject({ error: '' });
  expect([idOf('data'), one.host.plane.world.bound.get(PATH)?.volumeId]).toEqual([former, former]);
  expectOnlyOn('one');
});

it.each([false, true])(
  'a rollback with keepData=%s notes the time that it has given up',
  async (keepData) => {
    const { one } = cluster;
    const { store, tracker } = one.tracking;
    const request = {
      project: 'shop',
      onDisk: deploymentOf({ db: { image: 'db:1', binds: [`${PATH}:/data`] } }),
    };
    await one.process.call(() => tracker.change(ctx, 'shop', (now) => now));
    const { snapshot } = await one.service.snapshot(ctx, { ...request, name: 'good' });
    expect(await one.settled()).toMatchObject({ state: 'succeeded' });
    const { operation } = await one.service.rollbacks.begin(ctx, { ...request, snapshot: 'good', keepData });
    expect(await one.process.operations.awaitEnd(ctx, operation)).toMatchObject({ error: '' });
    const spans = (await store.findState('shop'))?.rolledBack;
    expect(spans?.map(({ from }) => from === snapshot.createdAt)).toEqual([!keepData]);
  },
);

it('a disk inside of the path is a place of its own, which no backup has', async () => {
  const { disk, process, tracking } = cluster.one;
  for (const one of [PATH, `${PATH}/films`, `${PATH}/films/raw`, `${PATH}2`, '/srv']) disk.disks.add(one);
  const project = await process.call(() => tracking.tracker.inspect(ctx, 'shop', { isNamed: true }));
  expect(
    project?.places.filter(({ kind }) => kind === 'inner disk').map((one) => gapOf('shop', one)?.what),
  ).toEqual([expect.stringContaining(`no backup has ${PATH}/films, because`)]);
});

describe('a failover', () => {
  const on = <T>(node: Node, call: (projects: Projects) => Promise<T>) =>
    cluster[node].process.call(() => call(projectsOf(cluster.depsOf(node))));
  const containersOn = async (node: Node) => [
    saveContainer((await cluster[node].engine.inspect(ctx, 'containers', 'shop-db'))!),
  ];

  async function stopOn(node: Node): Promise<void> {
    cluster[node].process.waiting.holds.failover = stub({ projects: () => [], isElsewhere: () => true });
    await on(node, async (projects) => projects.stop(ctx, 'shop', await containersOn(node)));
  }

  it('frees the volume on the old host, which keeps the path for a return', async () => {
    const containers = await containersOn('one');
    await stopOn('one');
    expect(stateOf('one')).toEqual({ ...NOTHING, listed: [PATH] });
    expect(cluster.one.host.plane.world.mounts.size).toBe(0);
    await on('one', (projects) => projects.start(ctx, containers));
    expectOnlyOn('one');
  });

  it('mounts the volume on the new host before the start, and the old one forgets the path', async () => {
    const { definition } = (await cluster.one.tracking.tracker.inspect(ctx, 'shop'))!;
    await stopOn('one');
    await on('one', async (projects) => projects.remove(ctx, 'shop', await containersOn('one')));
    cluster.two.pull('db:1', '');
    await on('two', (projects) => projects.create(ctx, definition));
    await on('two', (projects) => projects.start(ctx, definition.containers));
    expectOnlyOn('two');
  });

  it('leaves the mount to a container of another project that uses the path', async () => {
    const HostConfig = { Binds: [`${PATH}/exports:/exports`] };
    await cluster.one.engine.create(ctx, 'containers', 'report', { Image: 'db:1', HostConfig });
    await cluster.one.engine.startContainer(ctx, 'report');
    await stopOn('one');
    expect(stateOf('one')).toMatchObject({ bound: [PATH], listed: [PATH] });
  });
});
