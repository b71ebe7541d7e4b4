/** The move of a project between two hosts, with engines and volumes in memory. */
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { existsSync, readdirSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import type { FailPoint } from '../../../../src/lib/fail-points.js';
import { asObject, type JsonObject } from '../../../../src/lib/json.js';
import { awaitStartup } from '../../../../src/docker/startup.js';
import { observeContainers } from '../../../../src/docker/compose-objects.js';
import type { Manifest } from '../../../../src/services/projects/model/manifest.js';
import { snapshotsInTheWay } from '../../../../src/services/projects/sending/routes.js';
import type { BegunMove, ProjectMoveRequest } from '../../../../src/services/projects/project-requests.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { OperationRecord } from '../../../../src/cluster/state/records.js';
import { containerShape } from '../../../../src/docker/shapes.js';
import { type Node, ProjectCluster } from '../../../fakes/services/projects/project-cluster.js';
import { type ComposeFile, deploymentOf } from '../../../fakes/services/projects/project-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import { LARGE } from '../../../fakes/user-disk.js';
import { furtherTest, sampleOf } from '../../../support/exhaustive.js';

const COMPOSE_FILE = '/srv/shop/compose.yaml';
const db = { image: 'db:1', binds: ['data:/data'], password: 'top-secret' };
const web = { image: 'web:1', binds: ['files:/files', '/srv/shop/web.conf:/web.conf:ro'], dependsOn: 'db' };
const file: ComposeFile = { db, web };
const BOTH = ['shop-db', 'shop-web'];
const POLLING = { timeout: 20_000, interval: 5 };
const EXITED = { State: { Running: false, ExitCode: 3 } };

let cluster: ProjectCluster;

async function openShop(): Promise<void> {
  cluster = await ProjectCluster.start();
  const { one, files } = cluster;
  one.pull('db:1', '');
  one.pull('web:1', '');
  await one.createVolume('data', 'rows');
  await one.createVolume('files', 'files');
  await one.up(file);
  files.one
    .set(COMPOSE_FILE, 'services')
    .set('/srv/shop/.env', 'top-secret')
    .set('/srv/shop/web.conf', 'conf');
  cluster.history.length = 0;
}

beforeEach(openShop);
afterEach(() => {
  expect(cluster.doubleStarts).toEqual([]);
});

const begin = (more: Partial<ProjectMoveRequest> = {}, on: Node = 'one') =>
  cluster.moves(on).begin(ctx, { project: 'shop', node: 'two', force: false, ...more });

async function ended(begun: Promise<BegunMove> | BegunMove): Promise<OperationRecord> {
  return cluster.two.process.operations.awaitEnd(ctx, (await begun).operation!);
}

async function moved(more: Partial<ProjectMoveRequest> = {}): Promise<string> {
  const begun = await begin(more);
  expect(await ended(begun)).toMatchObject({ state: 'succeeded', error: '' });
  return begun.notes.join('\n');
}

it('takes along the own files of containers, and leaves large ones only by force', async () => {
  const files = new Map([['/app/app.db-wal', 4000]]);
  Object.assign(cluster.one.engine.containers.get('shop-db')!, { written: files, deleted: ['/app/install'] });
  cluster.one.engine.containers.get('shop-web')!.written = new Map([['/tmp/film', 2 * 2 ** 30]]);
  await expect(begin()).rejects.toThrow('container shop-web has 2 GiB outside of its mounts');
  await moved({ force: true });
  expect(BOTH.map((name) => cluster.two.engine.containers.get(name)?.written)).toEqual([files, undefined]);
  expect(cluster.two.engine.containers.get('shop-db')?.deleted).toEqual(['/app/install']);
});

it('succeeds if a deleted file of an image comes back, and names it', async () => {
  cluster.one.engine.containers.get('shop-db')!.deleted = ['/app/install'];
  vi.spyOn(cluster.two.engine, 'fileBytes').mockRejectedValue(new AppError('internal', 'it has failed'));
  const { remarks, state } = await ended(begin());
  expect(state).toBe('succeeded');
  expect(remarks.join()).toContain('have come back: /app/install (');
});

furtherTest('takes along the protection of a project without volumes, there and back', async () => {
  const protection = {
    since: '2026-01-01T00:00:00Z',
    options: { failover: 'true' },
    kept: [],
    excluded: [],
    converted: [],
  };
  cluster.one.engine.containers.clear();
  cluster.one.engine.volumes.clear();
  await cluster.one.up({ web: { image: 'web:1', binds: [] } });
  await cluster.one.tracking.tracker.change(ctx, 'shop', (now) => ({ ...now, protection }));
  for (const [from, to] of [
    ['one', 'two'],
    ['two', 'one'],
  ] as const) {
    await expect.poll(() => cluster[to].tracking.reports.owners().map(({ node }) => node)).toEqual([from]);
    expect(await ended(begin({ node: to }, from))).toMatchObject({ state: 'succeeded', error: '' });
    expect(await cluster[to].tracking.store.findState('shop')).toMatchObject({ protection });
    await expect.poll(() => cluster[from].tracking.reports.owners().map(({ node }) => node)).toEqual([to]);
    await cluster[from].tracking.tracker.inspect(ctx, 'shop');
    expect(await cluster[from].tracking.store.findState('shop')).toBeNull();
  }
});

it('returns to a host on which a failover has left its snapshots, and puts the newer ones after them', async () => {
  await cluster.one.service.snapshot(ctx, {
    project: 'shop',
    name: 'new',
    onDisk: deploymentOf(file),
  });
  await cluster.one.settled();
  const [manifest] = (await cluster.one.tracking.store.list('shop')).manifests;
  await cluster.two.tracking.store.save({
    ...manifest!,
    name: 'old',
    sequence: 5,
    createdAt: '2020-01-01T00:00:00.000Z',
  });
  await moved();
  const { manifests } = await cluster.two.tracking.store.list('shop');
  expect(manifests.map(({ name }) => name)).toEqual(['old', 'new']);
});

it('does not replace a snapshot that a failover has left, with another one of that name', async () => {
  await cluster.one.service.snapshot(ctx, {
    project: 'shop',
    name: 'good',
    onDisk: deploymentOf(file),
  });
  await cluster.one.settled();
  const [manifest] = (await cluster.one.tracking.store.list('shop')).manifests;
  await cluster.two.tracking.store.save({ ...manifest!, createdAt: '2020-01-01T00:00:00.000Z' });
  await expect(begin()).rejects.toThrow('has other snapshots of this project with the same names');
});

it('tells the snapshots of a project without volumes from those of another with its name', () => {
  const present = { manifests: [stub<Manifest>({ name: 'good', lineage: 'own', volumes: [] })], damaged: [] };
  const inTheWay = (lineage?: string) =>
    snapshotsInTheWay(present, { lineage, snapshots: [], volumeIds: [] }).snapshots;
  expect([inTheWay('own'), inTheWay('other'), inTheWay()]).toEqual([[], ['good'], ['good']]);
});

furtherTest(
  'takes along the files that its Compose files name, also if it begins on another host',
  async () => {
    const named = {
      '/srv/shop/db/compose.yaml': 'services: { db: { env_file: db.env } }',
      '/srv/shop/db/db.env': 'A=1',
    };
    for (const [path, text] of Object.entries({ [COMPOSE_FILE]: 'include: [db/compose.yaml]', ...named }))
      cluster.files.one.set(path, text);
    expect(await ended(begin({}, 'two'))).toMatchObject({ state: 'succeeded' });
    expect(Object.fromEntries(cluster.files.two)).toMatchObject(named);
  },
);

it('takes along a small place to which it writes, as that is after the stop', async () => {
  const settings = '/srv/shop/settings.ini';
  changeHostConfig('shop-db', { Binds: ['data:/data', `${settings}:/settings.ini`] });
  cluster.files.one.set(settings, 'early');
  cluster.files.two.set(settings, 'early');
  await expect(begin()).rejects.toThrow(`host two has its own ${settings}, which is not overwritten`);
  cluster.files.two.delete(settings);
  cluster.inPass = (pass) => {
    if (pass === 'last') cluster.files.one.set(settings, 'last');
  };
  await moved();
  expect(cluster.files.two.get(settings)).toBe('last');
});

it('moves only by force without a file that a container may have named', async () => {
  cluster.one.disk.writable.push('/srv/shop');
  cluster.files.one.set(COMPOSE_FILE, 'services: { db: { env_file: /etc/key } }').set('/etc/key', 'A=1');
  await expect(begin()).rejects.toThrow('--keep /etc/key');
  await moved({ force: true });
  expect(cluster.files.two.has('/etc/key')).toBe(false);
});

function changeHostConfig(name: string, more: JsonObject): void {
  const container = cluster.one.engine.containers.get(name)!;
  container.spec = { ...container.spec, HostConfig: { ...asObject(container.spec.HostConfig), ...more } };
}

const policiesOn = (node: Node) =>
  [...cluster[node].engine.containers.values()].map(({ spec }) => asObject(spec.HostConfig)['RestartPolicy']);
const ownTags = (node: Node) =>
  [...cluster[node].engine.tags.keys()].filter((tag) => /^(0\.)?openebs/.test(tag));
const projectFiles = (node: Node) => {
  const directory = join(cluster[node].directory, 'shop');
  return existsSync(directory) ? readdirSync(directory) : [];
};

/** Checks that one host runs the project as Compose has created it, and that the other has nothing of it. */
async function expectOnlyOn(node: Node): Promise<void> {
  const other = node === 'one' ? 'two' : 'one';
  const { containers, networks } = cluster[other].engine;
  expect(cluster.running(node)).toEqual(BOTH);
  expect(containers.size).toBe(0);
  expect(networks.size).toBe(0);
  expect(policiesOn(node)).toEqual([{ Name: 'always' }, { Name: 'always' }]);
  expect(ownTags(other)).toEqual([]);
  expect(projectFiles(other)).toEqual([]);
  expect([...ownTags(node), ...projectFiles(node)].filter((name) => /sent|move/.test(name))).toEqual([]);
  expect(await cluster[node].up(file)).toEqual([]);
  expect(cluster.doubleStarts).toEqual([]);
}

/** Holds a pass of the volume `data` until the test calls the result, or its move is canceled. */
function holdPass(held: 'first' | 'last'): Promise<() => void> {
  const [reached, gate] = [Promise.withResolvers<() => void>(), Promise.withResolvers<undefined>()];
  cluster.inPass = (pass, volume, signal) => {
    if (pass !== held || volume !== 'data') return undefined;
    reached.resolve(() => {
      gate.resolve(undefined);
    });
    return Promise.race([gate.promise, once(signal, 'abort')]);
  };
  return reached.promise;
}

function untilSaid({ operation }: BegunMove, field: 'error' | 'remarks', text: string): Promise<boolean> {
  const { operations } = cluster.one.process;
  return vi.waitUntil(
    async () => String((await operations.get(ctx, operation!))[field]).includes(text),
    POLLING,
  );
}

/** Does what `docker system prune` does to a stopped project. */
function pruneOldHost(): void {
  cluster.one.engine.containers.clear();
  cluster.one.engine.networks.clear();
}

async function takeSnapshot(name: string): Promise<void> {
  await cluster.one.service.snapshot(ctx, { project: 'shop', name, onDisk: deploymentOf(file) });
  expect(await cluster.one.settled()).toMatchObject({ state: 'succeeded' });
}

describe('a move', () => {
  it('stops the project only for the last pass, and leaves Compose nothing to do', async () => {
    expect(await moved()).toBe(`host two gets copies of /srv/shop/web.conf, ${COMPOSE_FILE}, /srv/shop/.env`);
    const events = cluster.history.filter((one) => /pass|load|: (stop|start|remove) shop-/.test(one));
    expect([...new Set(events.map((one) => one.replace(/ of \w+$/, '')))]).toEqual([
      ...['two: load an image', 'first pass', 'one: stop shop-web', 'one: stop shop-db', 'last pass'],
      ...['two: start shop-db', 'two: start shop-web', 'one: remove shop-web', 'one: remove shop-db'],
    ]);
    expect(events.lastIndexOf('first pass of files')).toBeLessThan(events.indexOf('one: stop shop-web'));
    expect(await cluster.storedOn('data')).toBe('two');
    expect(await cluster.storedOn('files')).toBe('two');
    expect(cluster.files.two).toEqual(cluster.files.one);
    expect(cluster.two.engine.volumes.get('data')).toMatchObject({
      Labels: { 'com.docker.compose.project': 'shop' },
    });
    expect(cluster.one.events).toMatchObject([
      { action: 'move', actorId: 'shop', attributes: { to: 'two' } },
    ]);
    await expectOnlyOn('two');
    expect(JSON.stringify(await cluster.memory.range(ctx, keys.root))).not.toContain('top-secret');
  });

  furtherTest('gives a volume its labels although the new engine has seen it without them', async () => {
    await cluster.two.engine.create(ctx, 'volumes', 'data', { Driver: 'openebs' });
    await moved();
    expect(cluster.two.engine.volumes.get('data')).toMatchObject({
      Labels: { 'com.docker.compose.project': 'shop' },
    });
  });

  it('leaves containers stopped that the user has stopped, also during the first pass', async () => {
    const held = holdPass('first');
    const begun = await begin();
    const release = await held;
    await cluster.one.engine.stopContainer(ctx, 'shop-web');
    release();
    expect(await ended(begun)).toMatchObject({ state: 'succeeded' });
    expect(cluster.running('two')).toEqual(['shop-db']);
    expect(cluster.two.engine.containers.size).toBe(2);
  });

  it('begins on any host, is the same move when it is repeated, and has nothing to do afterwards', async () => {
    const held = holdPass('first');
    const [first, second] = await Promise.all([begin({}, 'two'), begin()]);
    expect(second.operation).toBe(first.operation);
    await expect(begin({ node: 'one' })).rejects.toThrow('project shop is moving to host two');
    (await held)();
    expect(await ended(first)).toMatchObject({ state: 'succeeded' });
    expect(await begin()).toEqual({
      operation: null,
      isThere: true,
      notes: ['project shop is on host two already'],
    });
    await expect(begin({ project: 'blog' })).rejects.toThrow(
      'no host has containers of a Compose project blog',
    );
    await expect(begin({ project: '../x' })).rejects.toThrow('invalid project name');
    expect(await ended(begin({ node: 'one' }))).toMatchObject({ state: 'succeeded' });
    await expectOnlyOn('one');
  });

  it('takes the snapshots along, and a rollback works on the new host', async () => {
    await takeSnapshot('good');
    cluster.one.pull('db:2', '');
    await cluster.one.up({ db: { ...db, image: 'db:2' }, web });
    cluster.one.contents.set('data', 'migrated');
    await moved();
    const { two } = cluster;
    two.engine.prune();
    const onDisk = deploymentOf(file);
    await two.service.rollbacks.begin(ctx, {
      project: 'shop',
      snapshot: 'good',
      onDisk,
    });
    expect(await two.settled()).toMatchObject({ kind: 'project rollback', state: 'succeeded' });
    expect(two.contents.get('data')).toBe('rows');
    await expectOnlyOn('two');
  });

  it.each([
    ['2001', 'will mean that of the project', false],
    ['2003', 'will change to that one', true],
  ])('finds its tag on an image of %s, and takes it only from an older one', async (year, said, isKept) => {
    const { one, two } = cluster;
    one.engine.imageFacts.set(one.engine.tags.get('db:1')!, { Created: '2002-01-01T00:00:00Z' });
    const other = two.pull('db:1', 'other');
    two.engine.imageFacts.set(other, { Created: `${year}-01-01T00:00:00Z` });
    expect(await moved()).toContain(said);
    expect(two.engine.tags.get('db:1') === other).toBe(isKept);
    expect(two.engine.containers.get('shop-db')!.imageId).not.toBe(other);
  });

  it('copies no image that the new host has', async () => {
    for (const reference of ['db:1', 'web:1']) cluster.two.pull(reference, '');
    await moved();
    expect(cluster.history).not.toContain('two: load an image');
  });

  it('does not expect a container to run there that was unhealthy here', async () => {
    for (const { engine } of [cluster.one, cluster.two])
      engine.troubles.set('shop-web', { State: { Running: true, Health: { Status: 'unhealthy' } } });
    await moved();
  });
});

describe('before anything stops, a move', () => {
  const mount = (bind: string) => {
    changeHostConfig('shop-db', { Binds: [...db.binds, bind] });
  };
  const publish = (port: number, protocol: string, HostIp = '127.0.0.1') => {
    changeHostConfig('shop-web', {
      PortBindings: { [`80/${protocol}`]: [{ HostIp, HostPort: String(port) }] },
    });
  };
  const outsider = (node: Node, name: string, spec: JsonObject) =>
    cluster[node].engine.create(ctx, 'containers', name, { Image: cluster[node].pull('other', ''), ...spec });

  const blockers: Record<string, () => unknown> = {
    'host two lacks /srv/uploads, to which the project can write: mount it read-only, or turn it into a volume ("docker openebs project protect" with --convert)':
      () => {
        mount('/srv/uploads:/uploads');
      },
    'host two lacks /srv/site, which has more than 1 MiB': () => {
      mount('/srv/site:/site:ro');
      cluster.files.one.set('/srv/site', LARGE);
    },
    'host two lacks /dev/ttyUSB0': () => {
      changeHostConfig('shop-db', { Devices: [{ PathOnHost: '/dev/ttyUSB0' }] });
    },
    [`host two has a directory instead of the file ${COMPOSE_FILE}`]: () =>
      vi
        .spyOn(cluster.moves('two').deps.userDisk, 'kindOf')
        .mockImplementation((_ctx, path) => Promise.resolve(path === COMPOSE_FILE ? 'directory' : 'missing')),
    '/tcp is in use': async () => {
      const server = createServer().listen(0, '127.0.0.1');
      onTestFinished(() => void server.close());
      await once(server, 'listening');
      publish((server.address() as AddressInfo).port, 'tcp');
    },
    '/udp is in use': async () => {
      const socket = createSocket('udp4').bind(0, '127.0.0.1');
      onTestFinished(() => void socket.close());
      await once(socket, 'listening');
      publish(socket.address().port, 'udp');
    },
    'needs the address 192.0.2.77, which does not exist': () => {
      publish(8080, 'tcp', '192.0.2.77');
    },
    'host two has a container with the name shop-db': () => outsider('two', 'shop-db', {}),
    'host two has a project shop too': () =>
      outsider('two', 'x', { Labels: { 'com.docker.compose.project': 'shop' } }),
    'host two has another network with the name shop_default': () =>
      cluster.two.engine.create(ctx, 'networks', 'shop_default', {}),
    'host two lacks the external network proxy': async () => {
      await cluster.one.engine.create(ctx, 'networks', 'proxy', {});
      await cluster.one.engine.connect(ctx, 'proxy', 'shop-web', {});
    },
    'other containers use its volume data: stop report first': async () => {
      await outsider('one', 'report', { HostConfig: { Binds: ['data:/data'] } });
      await cluster.one.engine.startContainer(ctx, 'report');
    },
    'host two has a local volume with the name assets': async () => {
      await cluster.one.createVolume('assets', '');
      const Labels = { 'com.docker.compose.project': 'blog' };
      cluster.one.engine.volumes.set('assets', { Name: 'assets', Driver: 'openebs', Labels });
      await cluster.two.engine.create(ctx, 'volumes', 'assets', { Driver: 'local' });
      mount('assets:/assets:ro');
    },
    'shop-web uses the container vpn': () => {
      changeHostConfig('shop-web', { NetworkMode: 'container:vpn' });
    },
    'host two cannot run the image db:1, which is for arm64': () =>
      cluster.one.engine.imageFacts.set(cluster.one.engine.tags.get('db:1')!, { Architecture: 'arm64' }),
    'its image db:1 was removed': () =>
      cluster.one.engine.images.delete(cluster.one.engine.tags.get('db:1')!),
    'host two has snapshots of another project shop': async () => {
      await cluster.two.engine.create(ctx, 'volumes', 'v', {
        Driver: 'local',
        Labels: { 'com.docker.compose.project': 'shop' },
      });
      await cluster.two.service.snapshot(ctx, { project: 'shop', onDisk: deploymentOf(file) });
      await cluster.two.settled();
    },
    'the setting CLUSTER_API of host one is off': () => restartWithoutApi('one'),
    'the setting CLUSTER_API of host two is off': () => restartWithoutApi('two'),

    'cannot reach host two': () => cluster.away.add('two'),
  };

  function restartWithoutApi(node: Node): Promise<void> {
    cluster.unshared.add(node);
    cluster[node].process.die();
    return cluster[node].start();
  }

  it.each(Object.entries(blockers))('refuses even with --force: %s', async (text, prepare) => {
    await prepare();
    cluster.history.length = 0;
    await expect(begin({ force: true })).rejects.toThrow(text);
    expect(cluster.history).toEqual([]);
    expect(projectFiles('one').filter((name) => !['definition.json', 'state.json'].includes(name))).toEqual(
      [],
    );
  });

  const losses: Record<string, () => unknown> = {
    'volume logs of the driver local is not copied: it gets a new one': () => {
      mount('logs:/logs');
      return cluster.one.engine.create(ctx, 'volumes', 'logs', { Driver: 'local' });
    },
    'it can write to /srv/uploads, which is not copied': () => {
      mount('/srv/uploads:/uploads');
      for (const files of Object.values(cluster.files)) files.set('/srv/uploads', '');
    },
    'host two has a local volume with the name logs': async () => {
      mount('logs:/logs');
      await cluster.one.engine.create(ctx, 'volumes', 'logs', {
        Driver: 'local',
        Options: { device: ':/a' },
      });
      await cluster.two.engine.create(ctx, 'volumes', 'logs', { Driver: 'local' });
    },
    '/etc/passwd is different there': () => {
      mount('/etc/passwd:/etc/passwd:ro');
      for (const [node, files] of Object.entries(cluster.files)) files.set('/etc/passwd', node);
    },
    'it can write to /etc/hosts': () => {
      mount('/etc/hosts:/hosts');
      for (const files of Object.values(cluster.files)) files.set('/etc/hosts', '');
    },
    'the data of /dev/sdb is not copied': () => {
      changeHostConfig('shop-db', { Devices: [{ PathOnHost: '/dev/sdb' }] });
      for (const files of Object.values(cluster.files)) files.set('/dev/sdb', '');
    },
    [`${COMPOSE_FILE} is different on host two, and is not overwritten`]: () =>
      cluster.files.two.set(COMPOSE_FILE, 'older'),
  };

  it.each(Object.entries(losses))('needs --force, and then names it: %s', async (text, prepare) => {
    await prepare();
    const before = new Map(cluster.files.two);
    await expect(begin()).rejects.toThrow(new RegExp(`${text}[^]*project move --force shop two$`));
    expect(await moved({ force: true })).toContain(text);
    for (const [path, content] of before) expect(cluster.files.two.get(path)).toBe(content);
  });

  it("accepts Docker's socket and a volume on NFS, and names a label that binds it to the old host", async () => {
    changeHostConfig('shop-db', { Binds: ['/var/run/docker.sock:/s', 'nfs:/nfs'] });
    cluster.files.two.set('/var/run/docker.sock', '');
    await cluster.one.engine.create(ctx, 'volumes', 'nfs', {
      Driver: 'local',
      Options: { device: ':/export' },
    });
    const container = cluster.one.engine.containers.get('shop-db')!;
    container.spec = {
      ...container.spec,
      Labels: { ...asObject(container.spec.Labels), 'openebs.node': 'one' },
    };
    expect(await moved()).toContain('shop-db has the label openebs.node=one');
    expect(cluster.two.engine.volumes.get('nfs')).toMatchObject({ DriverOpts: { device: ':/export' } });
  });

  it('accepts an equal system file, and says what a graphics card needs', async () => {
    mount('/etc/group:/etc/group:ro');
    for (const files of Object.values(cluster.files)) files.set('/etc/group', 'same');
    changeHostConfig('shop-web', { DeviceRequests: [{ Count: -1 }] });
    expect((await begin({ isPreview: true })).notes.join()).toContain('container toolkit');
  });

  const meanwhile: Record<string, () => unknown> = {
    'somebody has created or removed shop-db': () => cluster.one.up({ db: { ...db, password: 'new' }, web }),
    'host two has a container with the name shop-web': () =>
      outsider('two', 'shop-web', { HostConfig: { RestartPolicy: { Name: 'no' } } }),
  };

  it.each(Object.entries(meanwhile))(
    'finds what has changed during the first pass: %s',
    async (text, change) => {
      const held = holdPass('first');
      const begun = await begin();
      const release = await held;
      await change();
      const others = cluster.two.engine.containers.size;
      release();
      const { error, remarks } = await ended(begun);
      expect(error).toEqual(expect.stringContaining(text));
      expect(remarks).toEqual(['project shop stays on host one']);
      expect(cluster.history.filter((one) => one.includes('stop'))).toEqual([]);
      expect(cluster.two.engine.containers.size).toBe(others);
    },
  );
});

describe('a project runs on its old host again', () => {
  const failures: Record<string, () => unknown> = {
    'cannot create shop-web': () => (cluster.two.engine.failing = 'create shop-web'),
    'cannot start shop-web': () => (cluster.two.engine.failing = 'start shop-web'),
    'container shop-web has exited with code 3': () => cluster.two.engine.troubles.set('shop-web', EXITED),
    'container shop-web has exited with code 0': () =>
      cluster.two.engine.troubles.set('shop-web', { State: { Running: false, ExitCode: 0 } }),
    'container shop-web keeps restarting': () =>
      cluster.two.engine.troubles.set('shop-web', { RestartCount: 8 }),
    'container shop-web is unhealthy': () =>
      cluster.two.engine.troubles.set('shop-web', {
        State: { Running: true, Health: { Status: 'unhealthy' } },
      }),
  };

  it.each(sampleOf(Object.entries(failures)))('if it does not start there: %s', async (text, prepare) => {
    const ids = () => [...cluster.one.engine.containers.values()].map(({ id }) => id);
    const before = ids();
    prepare();
    const { state, error, remarks } = await ended(begin());
    expect(state).toBe('failed');
    expect(error).toBe(`project shop does not start on host two: ${text}`);
    expect(remarks.join('; ')).toMatch(
      /^project shop runs on host one again; host two now stores data, files, .*project move shop one/,
    );
    expect(ids()).toEqual(before);
    expect(cluster.files.two.has(COMPOSE_FILE)).toBe(false);
    await expectOnlyOn('one');
    cluster.two.engine.failing = '';
    cluster.two.engine.troubles.clear();
    await moved();
    await expectOnlyOn('two');
  });

  furtherTest('and gets its volumes back with one more stop', async () => {
    cluster.two.engine.troubles.set('shop-web', EXITED);
    await ended(begin());
    cluster.history.length = 0;
    await moved({ node: 'one' });
    expect(cluster.history.filter((one) => /pass of data|shop-db$/.test(one))).toEqual([
      'first pass of data',
      'one: stop shop-db',
      'last pass of data',
      // It is stopped already, unless somebody has started it.
      'one: stop shop-db',
      'one: start shop-db',
    ]);
    expect(await cluster.storedOn('data')).toBe('one');
    expect(await cluster.storedOn('files')).toBe('one');
    await expectOnlyOn('one');
  });

  furtherTest('also if a prune has removed its stopped containers and its network', async () => {
    cluster.inPass = (pass) => {
      if (pass === 'last') pruneOldHost();
    };
    cluster.two.engine.troubles.set('shop-web', EXITED);
    expect((await ended(begin())).error).toContain('does not start on host two');
    await expectOnlyOn('one');
  });

  furtherTest('when the new host has removed it, even if it refuses that at first', async () => {
    const { engine } = cluster.two;
    engine.troubles.set('shop-web', EXITED);
    engine.failing = 'remove shop-db';
    const begun = await begin();
    await untilSaid(begun, 'remarks', 'may run on host two');
    engine.failing = '';
    await ended(begun);
    await expectOnlyOn('one');
  });

  it('and the new host keeps a volume of another driver, whose data both hosts may share', async () => {
    changeHostConfig('shop-db', { Binds: [...db.binds, 'logs:/logs', 'cloud:/cloud'] });
    await cluster.one.engine.create(ctx, 'volumes', 'logs', { Driver: 'local' });
    await cluster.one.engine.create(ctx, 'volumes', 'cloud', { Driver: 'other' });
    cluster.two.engine.about = { ...cluster.two.engine.about, volumeDrivers: ['local', 'other'] };
    cluster.two.engine.troubles.set('shop-web', EXITED);
    await ended(begin({ force: true }));
    expect([...cluster.two.engine.volumes.keys()]).toEqual(['data', 'files', 'cloud']);
  });

  it('if the host on which the move of a volume waits is removed', async () => {
    const held = holdPass('last');
    const begun = await begin();
    await held;
    const { operations } = cluster.one.process;
    const { id } = (await operations.list(ctx)).find(({ subject }) => subject === 'data')!;
    await operations.change(ctx, id, (now) => ({ ...now, node: 'removed', canCancel: false }));
    expect((await ended(begun)).error).toBe('the move of data was canceled');
    await expectOnlyOn('one');
  });

  it('with the restart policy that it had', async () => {
    const RestartPolicy = { Name: 'on-failure', MaximumRetryCount: 3 };
    changeHostConfig('shop-db', { RestartPolicy });
    cluster.two.engine.troubles.set('shop-web', EXITED);
    await ended(begin());
    expect(policiesOn('one')).toContainEqual(RestartPolicy);
  });

  it.each(['first', 'last'] as const)('if the %s pass of a volume fails', async (failing) => {
    cluster.inPass = (pass, volume) => {
      if (pass === failing && volume === 'files') throw new AppError('no_space', 'the pool is full');
    };
    expect(await ended(begin())).toMatchObject({ state: 'failed', error: 'the pool is full' });
    expect(cluster.history.includes('one: stop shop-db')).toBe(failing === 'last');
    await expectOnlyOn('one');
  });

  it.each(['first', 'last'] as const)('if the move is canceled in the %s pass', async (pass) => {
    const held = holdPass(pass);
    const begun = await begin();
    await held;
    await cluster.two.process.operations.cancel(ctx, begun.operation!);
    expect(await ended(begun)).toMatchObject({ state: 'canceled' });
    expect(await cluster.storedOn('data')).toBe('one');
    await expectOnlyOn('one');
  });

  it('if the new host cannot store a volume', async () => {
    cluster.refusal = 'host two is drained';
    expect(await ended(begin())).toMatchObject({ state: 'failed', error: 'host two is drained' });
    await expectOnlyOn('one');
  });

  it('without waiting for a new host that is lost in the last pass', async () => {
    cluster.inPass = (pass) => {
      if (pass === 'first') return;
      cluster.away.add('two');
      throw new AppError('conflict', 'host two is unavailable');
    };
    expect(await ended(begin())).toMatchObject({ error: 'host two is unavailable' });
    expect(cluster.running('one')).toEqual(BOTH);
  });

  it.each(['answers again', 'has left the cluster'])(
    'only when a new host that may run it %s',
    async (how) => {
      cluster.onEvent = (event) => event === 'two: start shop-db' && cluster.away.add('two');
      const begun = await begin();
      const { operations } = cluster.one.process;
      await untilSaid(begun, 'error', 'cannot reach host two');
      await operations.cancel(ctx, begun.operation!);
      await untilSaid(begun, 'remarks', 'may run on host two, so it stays stopped here');
      expect(cluster.running('one')).toEqual([]);
      expect(cluster.running('two')).toEqual(['shop-db']);
      if (how === 'answers again') cluster.away.clear();
      else {
        cluster.two.engine.containers.clear();
        await cluster.memory.transact(ctx, { if: [], then: [{ delete: keys.node('two') }] });
      }
      expect(await ended(begun)).toMatchObject({ state: 'canceled' });
      expect(cluster.running('one')).toEqual(BOTH);
      expect(cluster.running('two')).toEqual([]);
    },
  );
});

describe('a plugin that is killed', () => {
  /** Kills the plugin of the old host at a fail point of a move, and lets the next process finish. */
  async function killAt(point: FailPoint): Promise<void> {
    const { one } = cluster;
    one.host.atPoint = (reached) => reached === point;
    await one.process.call(begin);
    await one.process.died;
    one.host.atPoint = null;
    await one.start();
    await one.settled();
  }

  it.each<FailPoint>(
    sampleOf([
      'after project has sent an image',
      'after child has begun',
      'after a container has stopped',
      'after project move: copying the last changes',
      'after a container was recreated',
      'after a container has started',
      'after project has left its host',
      'after project has sent a snapshot',
      'after project move: cleaning up the old host',
      'after project move: finishing',
    ]),
  )('%s finishes the move, with its snapshots', async (point) => {
    await takeSnapshot('good');
    await killAt(point);
    await expectOnlyOn('two');
    expect((await cluster.two.service.describe(ctx, 'shop')).snapshots).toMatchObject([{ name: 'good' }]);
  });

  it.each<FailPoint>(sampleOf(['after a container has started', 'after project has cleared the new host']))(
    '%s finishes the way back',
    async (point) => {
      cluster.two.engine.troubles.set('shop-web', EXITED);
      await killAt(point);
      await expectOnlyOn('one');
    },
  );

  furtherTest('on the way back starts the containers that it has created after a prune', async () => {
    cluster.inPass = (pass) => {
      if (pass === 'last') pruneOldHost();
    };
    cluster.two.engine.troubles.set('shop-web', EXITED);
    await killAt('before container start');
    await expectOnlyOn('one');
  });

  it.each(['succeeded', 'canceled'])(
    'keeps an update and files that the new host has got meanwhile, in a move that has %s',
    async (state) => {
      const { one, two, files } = cluster;
      one.host.atPoint = (point) => point === 'after project move: starting the containers';
      const { operation } = await one.process.call(begin);
      await one.process.died;
      one.host.atPoint = null;
      await two.up({ db: { ...db, password: 'new' }, web });
      two.engine.troubles.set('shop-web', { RestartCount: 8 });
      files.two.set(COMPOSE_FILE, 'updated');
      if (state === 'canceled') await two.process.operations.cancel(ctx, operation!);
      await one.start();
      expect(await one.settled()).toMatchObject({ state });
      expect(cluster.running('one')).toEqual([]);
      expect(cluster.running('two')).toEqual(BOTH);
      expect(files.two.get(COMPOSE_FILE)).toBe('updated');
    },
  );

  it.each(sampleOf(['none', 'the first step']))(
    'and finds older records with %s of the move, never runs it twice',
    async (kept) => {
      const { one, memory } = cluster;
      one.host.atPoint = (point) => point === 'after project move: starting the containers';
      const { operation } = await one.process.call(begin);
      const key = keys.operation(operation!);
      await one.process.died;
      one.host.atPoint = null;
      const older = {
        ...(JSON.parse((await memory.get(ctx, key))!.value) as object),
        step: '',
        checkpoint: undefined,
      };
      await memory.transact(ctx, {
        if: [],
        then: [kept === 'none' ? { delete: key } : { put: key, value: JSON.stringify(older) }],
      });
      await one.start();
      if (kept === 'none') {
        await expect(begin({ node: 'one' })).rejects.toThrow(
          'the move of project shop to host two is not finished',
        );
        await begin();
      }
      expect(await one.settled()).toMatchObject({ state: 'succeeded' });
      await expectOnlyOn('two');
    },
  );
});

furtherTest('a container that restarts once, or whose health is not known yet, gets time', async () => {
  const { engine } = cluster.one;
  const { containers } = await observeContainers(ctx, engine, 'shop');
  const states = [
    { Restarting: true },
    { Health: { Status: 'starting' } },
    { Health: { Status: 'healthy' } },
  ];
  vi.spyOn(engine, 'inspect').mockImplementation(() =>
    Promise.resolve(containerShape.parse({ State: { Running: true, ...states.shift() } })),
  );
  expect((await awaitStartup(ctx, engine, [containers[0]!.name], 0)).failed).toEqual([]);
  expect(states).toEqual([]);
});

describe.each(['/srv/shop/.env', '/srv/shop/web.conf'])('if %s leads elsewhere', (path) => {
  const REFUSAL = /now leads to \/etc\/other.*project accept shop/;
  beforeEach(async () => {
    await cluster.one.tracking.tracker.inspect(ctx, 'shop', { isNamed: true });
  });

  it('moves only after root has accepted that', async () => {
    cluster.one.disk.links.set(path, '/etc/other');
    await expect(begin({ force: true })).rejects.toThrow(REFUSAL);
    await cluster.one.tracking.tracker.inspect(ctx, 'shop', {
      accepted: [{ path, agreed: path, now: '/etc/other' }],
    });
    await moved();
    expect(cluster.files.two.has(path)).toBe(true);
  });

  it('notices it in the file that it has opened', async () => {
    cluster.one.disk.linkWhilePacking(path, '/etc/other');
    await expect(begin()).rejects.toThrow(REFUSAL);
  });

  it('does not copy it if that happens after the last check', async () => {
    cluster.inPass = (pass) => pass === 'last' && cluster.one.disk.links.set(path, '/etc/other');
    expect((await ended(begin())).error).toContain(path);
    expect(cluster.files.two.has(path)).toBe(false);
  });
});
