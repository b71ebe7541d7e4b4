/**
 * The container `web` runs on `one`. The other hosts judge its needs with the real code, and engines in
 * memory.
 */
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { beforeEach, describe, expect, it } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import { isReplaceable } from '../../../../src/services/failover/archives.js';
import { chooseStandby, type FailedCopy } from '../../../../src/services/failover/standby/choice.js';
import type { FailoverDeps } from '../../../../src/services/failover/deps.js';
import { assess, readComposeFiles } from '../../../../src/services/failover/standby/needs.js';
import { judge } from '../../../../src/services/failover/standby/eligibility.js';
import { observe, type Observed } from '../../../../src/services/failover/standby/observation.js';
import type { StandbyAssignment } from '../../../../src/services/failover/standby/record-changes.js';
import { connectedTo, type Partner } from '../../../../src/services/failover/standby/partners.js';
import { checkRoute, type Neighbour } from '../../../../src/services/failover/standby/routes.js';
import type { JsonObject } from '../../../../src/lib/json.js';
import type { FailoverRecord } from '../../../../src/services/failover/failover-record.js';
import type { OperationRecord } from '../../../../src/cluster/state/records.js';
import type { Config } from '../../../../src/config/config.js';
import { writeTar } from '../../../../src/docker/tar.js';
import { digestOf } from '../../../../src/docker/archives.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import { asEngine, MemoryEngine } from '../../../fakes/memory-engine.js';
import { projectsOf, withProjects } from '../../../fakes/services/projects/projects.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import { FakeDisk, LARGE, SOCKET } from '../../../fakes/user-disk.js';

const NODES = ['one', 'two', 'three'] as const;
const NAME = 'container.web';
const VERSION = '0123456789abcdef';

class Host {
  readonly engine = new MemoryEngine();
  readonly files = new Map<string, string>();
  readonly bundles: string[] = [];
  former: Record<string, string> = {};
  isAway = false;
  isDrained = false;
  isFull = false;
  diskProblem: string | null = null;
  copies = 0;
}

let hosts: Record<string, Host>;
let one: Host;
let two: Host;
let three: Host;
let failedCopies: Map<string, FailedCopy>;
let partners: Partner[];
let neighbours: Neighbour[];

function connectHosts(): ProjectDeps['hosts'] {
  return stub<ProjectDeps['hosts']>({
    engineOf: (node) => hosts[node]!.engine,
    copyImage: (_ctx, { id, node }) => {
      const host = hosts[node]!;
      host.copies += 1;
      if (host.isFull) return Promise.reject(new AppError('conflict', `${node} has no space left`));
      host.engine.images.set(id, {});
      return Promise.resolve(id);
    },
  });
}

const link = stub<FailoverDeps['link']>({
  request: async (caller, node, route, input) => {
    const verdict = await judge(caller, depsOf(node), checkRoute.input.parse(input));
    return route.output.parse({ ...verdict, missingDirectories: [] });
  },
  stream: async (_ctx, node, _route, { body }) => {
    hosts[node]!.bundles.push(await text(body));
    return Readable.from([]);
  },
});

function depsOf(node: string): FailoverDeps {
  return withProjects<FailoverDeps>(
    {
      node,
      link,
      engine: asEngine(hosts[node]!.engine),
      userDisk: stub(new FakeDisk(hosts[node]!.files)),
      config: stub<Config>({ clusterApi: true }),
      disks: stub<FailoverDeps['disks']>({ problem: () => hosts[node]!.diskProblem }),
      isSettled: () => true,
      isAskedByProtection: () => false,
      etcdHosts: () => NODES,
      freeMemoryBytes: () => 2 ** 30,
      scheduling: stub<FailoverDeps['scheduling']>({}),
      bundles: stub<FailoverDeps['bundles']>({
        formerFiles: () => Promise.resolve(hosts[node]!.former),
        keptFiles: () => Promise.resolve({}),
      }),
      failovers: stub<FailoverDeps['failovers']>({ all: () => [] }),
      liveness: stub<FailoverDeps['liveness']>({ unavailableMs: (other) => Number(hosts[other]!.isAway) }),
      records: stub<FailoverDeps['records']>({
        nodeName: (id) => id,
        nodes: () => [...NODES],
        isDrained: (other) => hosts[other]!.isDrained,
      }),
    },
    { hosts: connectHosts() },
  );
}

/** Starts the container with these settings, and looks for its standby. */
async function coverOf(
  HostConfig: JsonObject = {},
  before: Partial<StandbyAssignment> = {},
): Promise<StandbyAssignment> {
  const deps = depsOf('one');
  const Labels = { 'openebs.failover': 'true', 'openebs.constraint': 'node==three' };
  one.engine.containers.clear();
  await one.engine.create(ctx, 'containers', 'web', {
    Image: 'image',
    Env: ['PASSWORD=secret'],
    Labels,
    HostConfig,
  });
  await one.engine.startContainer(ctx, 'web');
  const observed = (await observe(ctx, deps, NAME))!;
  const assessment = await assess(ctx, deps, observed, await readComposeFiles(ctx, deps, observed));
  const record = stub<FailoverRecord>({ name: NAME, standby: null, version: null, ...before });
  const search = {
    record,
    assessment,
    last: null,
    promisedBytes: () => 0,
    failedCopies,
    unfitHosts: new Set<string>(),
    partners,
    neighbours,
  };
  return (await chooseStandby(ctx, deps, search)).assignment;
}

beforeEach(() => {
  [one, two, three] = [new Host(), new Host(), new Host()];
  hosts = { one, two, three };
  failedCopies = new Map();
  [partners, neighbours] = [[], []];
  // A constraint from the image does not count: the scheduler of this test would throw.
  one.engine.images.set('image', { 'openebs.constraint': 'node==three' });
});

describe('the choice of a standby', () => {
  it('sends the secrets only to the host that it chooses, and keeps that host', async () => {
    expect(await coverOf({}, { standby: 'two' })).toMatchObject({ standby: 'two', problems: [] });
    expect(two.bundles).toEqual([expect.stringContaining('PASSWORD=secret')]);
    expect(three.bundles).toEqual([]);
  });

  it('replaces a standby that is unavailable, or keeps it if no other host fits', async () => {
    const before = { standby: 'two', version: VERSION };
    two.isAway = true;
    expect(await coverOf({}, before)).toMatchObject({ standby: 'three', problems: [] });
    expect(await coverOf({ Runtime: 'runsc' }, before)).toEqual({
      ...before,
      problems: ['host two is unavailable', expect.stringContaining('host three lacks the runtime runsc')],
    });
  });

  it('replaces a standby whose disk fails', async () => {
    two.diskProblem = 'the disk of /var/lib/openebs has become read-only';
    expect(await coverOf({}, { standby: 'two', version: VERSION })).toMatchObject({ standby: 'three' });
  });

  it('accepts a host with several networks of one name, unless containers use two of them', async () => {
    for (const { engine } of [one, two, two])
      await engine.create(ctx, 'networks', 'proxy', { Driver: 'bridge' });
    two.engine.images.set('other', {});
    for (const [index, { Id }] of [...two.engine.networks.values()].entries()) {
      expect(await coverOf({ NetworkMode: 'proxy' }, { standby: 'two' })).toMatchObject({ standby: 'two' });
      const NetworkingConfig = { EndpointsConfig: { proxy: { NetworkID: Id } } };
      await two.engine.create(ctx, 'containers', `user${String(index)}`, {
        Image: 'other',
        NetworkingConfig,
      });
    }
    expect(await coverOf({ NetworkMode: 'proxy' }, { standby: 'two' })).toMatchObject({ standby: 'three' });
  });

  it('replaces a standby that is drained', async () => {
    two.isDrained = true;
    expect(await coverOf({}, { standby: 'two', version: VERSION })).toMatchObject({ standby: 'three' });
  });

  it('does not repeat a copy at once that an engine has refused', async () => {
    two.isFull = three.isFull = true;
    const problems = ['three has no space left', 'two has no space left'];
    expect(await coverOf()).toMatchObject({ problems });
    expect(await coverOf()).toMatchObject({ problems });
    expect(two.copies).toBe(1);
    expect(three.copies).toBe(1);
  });

  it.each<[string, JsonObject]>([
    ['lacks the log driver loki', { LogConfig: { Type: 'loki' } }],
    ['has fewer processors than the limit of 8', { NanoCpus: 8e9 }],
    ['has less free memory than the 2.0 GiB', { MemoryReservation: 2 ** 31 }],
    ['lacks /dev/nvidiactl', { DeviceRequests: [{ Count: -1 }] }],
    ['lacks /dev/ttyUSB0', { Devices: [{ PathOnHost: '/dev/ttyUSB0' }] }],
    ['uses /dev/sdb, which has other data on another host', { Devices: [{ PathOnHost: '/dev/sdb' }] }],
    ['/srv/socket, which is a socket', { Binds: ['/srv/socket:/socket:ro'] }],
    ['/srv/gone, which no longer exists', { Binds: ['/srv/gone:/gone:ro'] }],
    ['volume share is a network share', { Binds: ['share:/share'] }],
    ['has a different /srv/media', { Binds: ['/srv/media:/media:ro'] }],
  ])('finds none, and says: %s', async (problem, settings) => {
    for (const device of ['/dev/nvidiactl', '/dev/ttyUSB0']) one.files.set(device, '');
    for (const { files } of [one, two, three]) files.set('/dev/sdb', '').set('/srv/media', '');
    one.engine.volumes.set('share', { Driver: 'local', Options: { type: 'nfs', device: ':/export' } });
    one.files.set('/srv/media', LARGE).set('/srv/socket', SOCKET);
    const { standby, problems } = await coverOf(settings);
    expect(standby).toBeNull();
    expect(problems[0]).toEqual(expect.stringContaining(problem));
    expect(two.bundles).toEqual([]);
    expect(three.bundles).toEqual([]);
  });

  it('accepts an older file only if the project has left it there, and no container uses it', async () => {
    const Binds = ['/srv/conf:/conf:ro'];
    const older = writeTar([{ name: 'file', content: 'older' }]);
    for (const host of [one, two, three]) host.files.set('/srv/conf', host === one ? 'newer' : 'older');
    two.former = { '/srv/conf': await digestOf(older) };
    expect(await coverOf({ Binds })).toMatchObject({ standby: 'two' });
    two.engine.images.set('reader', {});
    await two.engine.create(ctx, 'containers', 'reader', { Image: 'reader', HostConfig: { Binds } });
    await two.engine.startContainer(ctx, 'reader');
    expect(await coverOf({ Binds })).toMatchObject({ standby: null });
    expect(await isReplaceable(older, await digestOf(older), ['renamed'])).toBe(false);
  });

  it('leaves each host its own system files, socket of Docker and large files', async () => {
    for (const [node, { files }] of Object.entries(hosts))
      files.set('/etc/passwd', node).set('/run/docker.sock', SOCKET).set('/srv/media', LARGE);
    const Binds = ['/etc/passwd:/etc/passwd:ro', '/run/docker.sock:/docker.sock', '/srv/media:/media:ro'];
    expect(await coverOf({ Binds, Runtime: 'runc' })).toMatchObject({ standby: 'three', problems: [] });
    expect(JSON.parse(three.bundles[0]!)).toMatchObject({ files: [] });
  });
});

describe('a container that has stopped', () => {
  const backup = { kind: 'backup', subject: 'data', volumes: [{ name: 'data', id: '1' }], node: 'two' };

  it.each<[string, Partial<OperationRecord>[], boolean]>([
    ['a backup of its volume', [backup], true],
    ['a snapshot of its project', [{ kind: 'project snapshot', parameters: { project: 'shop' } }], true],
    ['a move of its project', [backup, { kind: 'project move', parameters: { project: 'shop' } }], false],
    ['the backup of a lost host', [{ ...backup, node: 'three' }], false],
    ['a backup of another volume', [{ ...backup, volumes: [] }], false],
  ])('during %s', async (_name, running, shouldRun) => {
    three.isAway = true;
    const all = running.map((fields) =>
      stub<OperationRecord>({ state: 'running', node: 'one', volumes: [], ...fields }),
    );
    const operations = stub<FailoverDeps['operations']>({ running: () => Promise.resolve(all) });
    const observed = stub<Observed>({
      name: 'shop',
      volumes: [{ name: 'data', id: '1', isMounted: true, spec: {} }],
    });
    expect(
      await projectsOf({ ...depsOf('one'), operations }).isInterrupted(ctx, observed.name, observed),
    ).toBe(shouldRun);
  });
});

describe('projects that share a bridge network', () => {
  const partner = (changes: Partial<Partner>): Partner => ({
    name: 'app',
    network: 'backend',
    standby: null,
    storingNodes: [],
    unfitHosts: new Set(),
    ...changes,
  });

  it('are partners, also through a third one', () => {
    const networks = new Map(Object.entries({ db: ['a'], app: ['a', 'b'], proxy: ['b'], blog: ['c'] }));
    expect(Object.fromEntries(connectedTo('db', networks))).toEqual({ app: 'a', proxy: 'b' });
  });

  it('follow the standby of the first one, and avoid a host that does not fit another', async () => {
    partners = [partner({ standby: 'two' })];
    expect(await coverOf({}, { standby: 'three' })).toMatchObject({ standby: 'two', problems: [] });
    partners = [partner({ name: 'shop', standby: 'three', unfitHosts: new Set(['two']) })];
    expect(await coverOf({}, { standby: 'two' })).toMatchObject({ standby: 'three', problems: [] });
  });

  it('are reported if no host fits both, and so is a neighbour that would stay behind', async () => {
    partners = [partner({ standby: 'three', unfitHosts: new Set(['two']) })];
    neighbours = [{ network: 'backend', container: 'db' }];
    three.isDrained = true;
    expect(await coverOf()).toMatchObject({
      standby: 'two',
      problems: [],
      separations: [
        expect.stringContaining('db in its network backend would stay behind'),
        expect.stringContaining('project app in its network backend cannot follow it to host two'),
      ],
    });
  });
});
