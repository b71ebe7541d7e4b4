/**
 * Each caller of the preflight check gets the same answer. Host one runs the project, and host two is asked.
 */
import { beforeEach, expect, it } from 'vitest';
import type { Collection, Endpoint, HostConfig } from '../../../../src/docker/shapes.js';
import type { JsonObject } from '../../../../src/lib/json.js';
import type { Core } from '../../../../src/services/core.js';
import type { FailoverDeps } from '../../../../src/services/failover/deps.js';
import { judge } from '../../../../src/services/failover/standby/eligibility.js';
import type { ComposeFiles } from '../../../../src/services/projects/sending/compose-files.js';
import { assess, requestOf } from '../../../../src/services/failover/standby/needs.js';
import { observe } from '../../../../src/services/failover/standby/observation.js';
import { checkRoute } from '../../../../src/services/failover/standby/routes.js';
import { needsOfBackup } from '../../../../src/services/projects/preflight/needs.js';
import { buildProjects } from '../../../../src/services/projects/build.js';
import { observeProject } from '../../../../src/services/projects/observation.js';
import { needsOf } from '../../../../src/services/projects/preflight/needs.js';
import { asEngine } from '../../../fakes/memory-engine.js';
import { LARGE } from '../../../fakes/user-disk.js';
import { type Node, ProjectCluster } from '../../../fakes/services/projects/project-cluster.js';
import { projectsOf } from '../../../fakes/services/projects/projects.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

let cluster: ProjectCluster;

beforeEach(async () => {
  cluster = await ProjectCluster.start();
  for (const image of ['db:1', 'web:1']) cluster.one.pull(image, '');
  await cluster.one.up({ db: { image: 'db:1' }, web: { image: 'web:1' } });
  for (const device of ['/dev/nvidiactl', '/dev/ttyUSB0']) cluster.files.one.set(device, '');
});

function depsOf(node: Node): FailoverDeps {
  return stub<FailoverDeps>({
    ...cluster.moves(node).deps,
    projects: buildProjects(cluster.moves(node).deps, cluster[node].service),
    disks: stub<FailoverDeps['disks']>({ problem: () => null }),
    isAskedByProtection: () => true,
    isSettled: () => true,
    freeMemoryBytes: () => Infinity,
  });
}

const listedIn = (error: string) => Array.from(error.matchAll(/^- host two (.*)$/gm), ([, text]) => text);

async function askMove() {
  const request = { project: 'shop', node: 'two', force: true, isPreview: true };
  return listedIn(
    await cluster
      .moves('one')
      .begin(ctx, request)
      .then(() => '', String),
  );
}

async function askRetirement() {
  const id = await cluster.retirement('one').begin(ctx, { to: 'two', projects: ['shop'] });
  return listedIn((await cluster.one.process.operations.awaitEnd(ctx, id)).error);
}

async function askStandby() {
  const observed = (await observe(ctx, depsOf('one'), 'shop'))!;
  const assessment = await assess(ctx, depsOf('one'), observed, stub<ComposeFiles>({ archives: new Map() }));
  return (await judge(ctx, depsOf('two'), checkRoute.input.parse(await requestOf(assessment, 0)))).blockers;
}

async function askRestore() {
  const objects = await observeProject(ctx, depsOf('one'), 'shop');
  const { blockers } = await depsOf('two').projects.checkHost(ctx, needsOfBackup('shop', objects));
  return blockers.map(({ text }) => text);
}

function configure(settings: HostConfig) {
  const web = cluster.one.engine.containers.get('shop-web')!;
  return (web.spec = { ...web.spec, HostConfig: { ...web.spec.HostConfig, ...settings } });
}

async function join(network: JsonObject, endpoint: Endpoint = {}): Promise<void> {
  await cluster.one.engine.create(ctx, 'networks', 'lan', network);
  await cluster.one.engine.connect(ctx, 'lan', 'shop-web', endpoint);
}

async function mount(volume: JsonObject): Promise<void> {
  await cluster.one.engine.create(ctx, 'volumes', 'files', volume);
  configure({ Binds: ['files:/files:ro'] });
}

const Labels = { 'com.docker.compose.project': 'shop' };
const bridge = (Subnet: string) => ({ Driver: 'bridge', IPAM: { Config: [{ Subnet }] } });
const FIXED = { IPAMConfig: { IPv4Address: '10.8.0.5' } };
const createThere = (collection: Collection, name: string, spec: JsonObject = {}) =>
  cluster.two.engine.create(ctx, collection, name, { Image: cluster.two.pull('other', ''), ...spec });

const cases: Record<string, () => unknown> = {
  'runtime nvidia': () => configure({ Runtime: 'nvidia' }),
  'log driver loki': () => configure({ LogConfig: { Type: 'loki' } }),
  'limit of 64': () => configure({ NanoCpus: 64e9 }),
  'processor 4095': () => configure({ CpusetCpus: '0,2-4095' }),
  '/dev/ttyUSB0': () => configure({ Devices: [{ PathOnHost: '/dev/ttyUSB0' }] }),
  '/dev/sdq': () => {
    cluster.files.one.set('/dev/sdq', '');
    configure({ BlkioDeviceReadBps: [{ Path: '/dev/sdq', Rate: 1 }] });
  },
  'Docker 24.0.9, but a subpath of a volume needs 26.0': () => {
    cluster.two.engine.about = { ...cluster.two.engine.about, version: '24.0.9' };
    configure({ Mounts: [{ Type: 'volume', Target: '/part', VolumeOptions: { Subpath: 'part' } }] });
  },
  'a mount of an image needs 28.0': () => {
    cluster.two.engine.about = { ...cluster.two.engine.about, version: '27.5.1' };
    configure({ Mounts: [{ Type: 'image', Source: 'db:1', Target: '/assets' }] });
  },
  'graphics card': () => configure({ DeviceRequests: [{ Count: -1 }] }),
  'address 192.0.2.77': () =>
    configure({ PortBindings: { '80/tcp': [{ HostIp: '192.0.2.77', HostPort: '8080' }] } }),
  'volume driver cloud': () => mount({ Driver: 'cloud' }),
  'network driver weave': () => join({ Driver: 'weave', Labels }),
  'interface absent0': () => join({ Driver: 'macvlan', Labels, Options: { parent: 'absent0' } }),
  'external network lan': () => join({ Driver: 'macvlan' }),
  'Swarm of network lan': () => join({ Driver: 'overlay' }),
  'fixed addresses of network lan': async () => {
    await join({ ...bridge('10.8.0.0/24'), Labels }, FIXED);
    await createThere('networks', 'wide', bridge('10.8.0.0/16'));
    await createThere('networks', 'apart', bridge('10.9.0.0/16'));
  },
  'without the address 10.8.0.5': async () => {
    await join(bridge('10.8.0.0/24'), FIXED);
    await createThere('networks', 'lan', bridge('10.9.0.0/24'));
  },
  'project shop too': () => createThere('containers', 'other', { Labels }),
  'container with the name shop-web': () => createThere('containers', 'shop-web'),
  'network with the name shop_default': () => createThere('networks', 'shop_default'),
};

it.each(Object.entries(cases))('all callers name the blocker: %s', async (text, prepare) => {
  await prepare();
  cluster.history.length = 0;
  const blockers = await askMove();
  expect(blockers).toEqual([expect.stringContaining(text)]);
  expect(await askStandby()).toEqual(blockers);
  expect(await askRestore()).toEqual(blockers);
  expect(await askRetirement()).toEqual(blockers);
  expect(cluster.history).toEqual([]);
});

it('no caller refuses a host that has what the project needs', async () => {
  configure({
    Runtime: 'runc',
    LogConfig: { Type: 'local' },
    NanoCpus: 4e9,
    CpusetCpus: '0-3',
    DeviceRequests: [{}],
  });
  await join({ Driver: 'macvlan', Labels, Options: { parent: 'lo.10' } });
  cluster.files.two.set('/dev/nvidiactl', '');
  expect([await askMove(), await askStandby(), await askRestore()]).toEqual([[], [], []]);
});

it('a restore needs neither the architecture nor the files of the old host', async () => {
  const { engine } = cluster.one;
  engine.imageFacts.set(engine.tags.get('web:1')!, { Architecture: 'arm64' });
  configure({ Binds: ['/srv/media:/media:ro'] });
  cluster.files.one.set('/srv/media', LARGE);
  expect(await askMove()).toEqual([expect.stringContaining('arm64'), expect.stringContaining('/srv/media')]);
  expect(await askStandby()).toEqual(await askMove());
  expect(await askRestore()).toEqual([]);
});

it('only a move can be forced to use another local volume', async () => {
  await mount({ Driver: 'local', Options: { type: 'nfs', device: ':/export' } });
  await createThere('volumes', 'files', { Driver: 'local' });
  const named = [expect.stringContaining('volume with the name files')];
  expect([await askMove(), await askStandby(), await askRestore()]).toEqual([[], named, named]);
});

it('a standby needs no device that the host of the project lacks too', async () => {
  configure({ Devices: [{ PathOnHost: '/dev/ttyUSB0' }, { PathOnHost: '/dev/ttyUSB1' }] });
  expect(await askStandby()).toEqual(['lacks /dev/ttyUSB0']);
});

it('only a standby creates an external bridge itself', async () => {
  await join({ Driver: 'bridge' });
  expect(await askMove()).toHaveLength(1);
  expect(await askStandby()).toEqual([]);
});

it('a Ceph that does not answer is inconclusive for a standby, unless there is another blocker', async () => {
  const engine = Object.assign(cluster.two.engine, { cephImage: { prepare: () => Promise.resolve() } });
  const cephPools = stub<Core['cephPools']>({ isReachable: (_ctx, pool) => Promise.resolve(pool === 'up') });
  const deps = {
    ...depsOf('two'),
    projects: projectsOf({ ...depsOf('two'), engine: asEngine(engine), cephPools }),
  };
  const needs = {
    ...needsOf('shop', { containers: [], networks: [], volumes: [] }),
    cephPools: ['up', 'down'],
  };
  const ask = (runtimes: string[]) =>
    judge(ctx, deps, { needs: { ...needs, runtimes }, tags: [], copies: [], memoryBytes: 0 });
  expect(await ask([])).toMatchObject({
    blockers: [expect.stringContaining('pool down')],
    isInconclusive: true,
  });
  expect(await ask(['nvidia'])).toMatchObject({ isInconclusive: false });
});
