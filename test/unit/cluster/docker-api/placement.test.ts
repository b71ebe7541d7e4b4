import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { FormerContainers } from '../../../../src/cluster/docker-api/former-containers.js';
import { HostFiles } from '../../../../src/docker/host-files.js';
import { chooseContainerHost, explainHost } from '../../../../src/cluster/docker-api/placement.js';
import type { EngineHost } from '../../../../src/cluster/engines/engines.js';
import type { ContainerSpec } from '../../../../src/docker/shapes.js';
import { type EngineCluster, type FakeHost, startEngineCluster } from '../../../fakes/engine-cluster.js';

const shop = { 'com.docker.compose.project': 'shop' };
let cluster: EngineCluster;
let one: FakeHost;
let two: FakeHost;
let three: FakeHost;

beforeEach(async () => {
  cluster = await startEngineCluster('one', 'two', 'three');
  [one, two, three] = cluster.hosts as [FakeHost, FakeHost, FakeHost];
});

afterEach(() => {
  cluster.close();
  vi.restoreAllMocks();
});

const storedOn = (volume: string) => (volume === 'db' ? 'node-three' : null);

const deps = () => ({
  ...cluster,
  storedOn,
  filesOf: (host: EngineHost) => new HostFiles(cluster.proxy.engineOf(cluster.ctx, host), 'helper'),
  formers: new FormerContainers({ ...cluster, storedOn }),
  scheduling: {
    // Prefers the last host.
    rankForContainer: () =>
      Promise.resolve(
        cluster.hosts.toReversed().map(({ node, name }) => ({
          host: node,
          hostname: name,
          isPossible: name !== 'three',
          score: 0,
          reason: `it is ${name}`,
        })),
      ),
  },
});

const create = (spec: ContainerSpec) =>
  chooseContainerHost(cluster.ctx, deps(), { name: '', spec, isByCompose: true });

async function explain(spec: object) {
  // The cast: each test gives only the fields that decide the host.
  const { host, why } = await explainHost(cluster.ctx, deps(), 'new', spec as never);
  return `${host.name}: ${why}`;
}

describe('a new container runs on', () => {
  it('this host if nothing demands another one', async () => {
    expect(await explain({})).toBe('one: this host, because nothing demands another one');
  });

  it('the host with the data of its volume, if that host is available', async () => {
    const spec = { HostConfig: { Binds: ['db:/data'] } };
    expect(await explain(spec)).toBe('three: the data of volume db is there');
    three.state = 'unavailable';
    expect(await explain(spec)).toMatch(/^one: /);
  });

  it('this host if it mounts a directory or uses a device, even if the data is elsewhere', async () => {
    expect(await explain({ HostConfig: { Binds: ['/srv/x:/x', 'db:/data'] } })).toBe(
      'one: it mounts /srv/x of this host',
    );
    expect(
      await explain({ HostConfig: { Devices: [{ PathOnHost: '/dev/fuse' }], Binds: ['db:/data'] } }),
    ).toMatch(/^one: .*device/);
    expect(await explain({ HostConfig: { Binds: ['/etc/localtime:/x', 'db:/data'] } })).toMatch(/^three: /);
    expect(await explain({ HostConfig: { Binds: ['/etc/ssl/private/key:/x', 'db:/data'] } })).toMatch(
      /^one: /,
    );
  });

  it('the host of a container, network or local volume that it uses', async () => {
    two.objects.containers.push({ Id: '1', Name: 'web' });
    two.objects.networks.push({ Id: '2', Name: 'proxy' });
    two.objects.volumes.push({ Id: '3', Name: 'cache', Driver: 'local' });
    expect(await explain({ HostConfig: { NetworkMode: 'container:web' } })).toBe(
      'two: it uses container web',
    );
    expect(await explain({ HostConfig: { NetworkMode: 'proxy' } })).toBe('two: network proxy is there');
    expect(await explain({ HostConfig: { Mounts: [{ Type: 'volume', Source: 'cache' }] } })).toBe(
      'two: local volume cache is there',
    );
  });

  it('no host if several others have a local volume with this name', async () => {
    const spec = { HostConfig: { Binds: ['cache:/data'] } };
    for (const host of [two, three]) host.objects.volumes.push({ Id: '', Name: 'cache', Driver: 'local' });
    await expect(explain(spec)).rejects.toThrow('use one of: cache@two, cache@three');
    expect(await explain({ HostConfig: { Binds: ['cache@three:/data'] } })).toMatch(/^three: /);
    one.objects.volumes.push({ Id: '', Name: 'cache', Driver: 'local' });
    expect(await explain(spec)).toMatch(/^one: /);
  });

  it('this host if it has a local volume that others have too, even if the data or the scheduler prefer them', async () => {
    for (const host of cluster.hosts) host.objects.volumes.push({ Id: '', Name: 'cache', Driver: 'local' });
    const HostConfig = { Binds: ['cache:/cache', 'db:/data'] };
    expect(await explain({ HostConfig })).toBe('one: local volume cache is there');
    expect(await explain({ HostConfig, Labels: { 'openebs.strategy': 'spread' } })).toMatch(/^one: /);
  });

  it('the host that the scheduler prefers, if it has labels for that', async () => {
    const Labels = { 'openebs.strategy': 'spread' };
    expect(await explain({ Labels })).toBe('two: it is two');
    expect(await explain({ Labels, HostConfig: { Binds: ['/srv:/x'] } })).toBe('one: it is one');
  });

  it('no host if this one lacks a directory that several others have', async () => {
    const spec = { HostConfig: { Binds: ['/srv/x:/x'] } };
    for (const { files } of [two, three]) files['/srv/x'] = null;
    await expect(explain(spec)).rejects.toThrow(/not on this host \(two, three\).*openebs.node/);
    three.state = 'unavailable';
    expect(await explain(spec)).toBe('two: /srv/x is there, and not on this host');
  });

  it('no host if two of them are demanded', async () => {
    two.objects.containers.push({ Id: '1', Name: 'web' });
    await expect(explain({ HostConfig: { VolumesFrom: ['web'], Binds: ['/srv:/x'] } })).rejects.toThrow(
      'no host has all that container new needs: it uses container web (two); it mounts /srv of this host (one)',
    );
  });
});

describe('a Compose project', () => {
  it('stays on its host', async () => {
    two.objects.containers.push({ Id: '1', Name: 'shop-web-1', Labels: shop });
    expect(await explain({ Labels: shop, HostConfig: { Binds: ['db:/data'] } })).toBe(
      'two: project shop is there',
    );
  });

  it('that is new has one host for the containers that Compose creates together, and its network moves there', async () => {
    const network = JSON.stringify({ Name: 'shop_default', Labels: shop });
    const request = { method: 'POST', path: '/networks/create', version: '', body: network };
    cluster.projects.noteNew(
      'shop',
      { collection: 'networks', body: network },
      await cluster.proxy.ask(cluster.ctx, one, request),
    );
    const HostConfig = { NetworkMode: 'shop_default' };
    const specs = [
      { Labels: shop, HostConfig },
      { Labels: shop, HostConfig: { ...HostConfig, Binds: ['db:/data'] } },
    ];
    const chosen = await Promise.all(specs.map((spec) => create(spec)));
    expect(chosen.map(({ host }) => host.name)).toEqual(['three', 'three']);
    expect(cluster.hosts.map(({ objects }) => objects.networks.map(({ Name }) => Name))).toEqual([
      ...[[], [], ['shop_default']],
    ]);
  });

  it('cannot get a container later that needs a directory which only another host has', async () => {
    const first = { Labels: shop, HostConfig: { Binds: ['db:/data'] } };
    expect((await create(first)).host.name).toBe('three');
    one.files['/srv/conf'] = null;
    const late = { Labels: shop, HostConfig: { Binds: ['/srv/conf:/conf'] } };
    await expect(create(late)).rejects.toThrow(
      'host one has the directory /srv/conf, but the container belongs on host three (project shop begins there), which does not have it',
    );
  });

  it('cannot get a container later whose labels demand another host', async () => {
    three.objects.containers.push({ Id: '1', Name: 'db', Labels: shop });
    await expect(explain({ Labels: { ...shop, 'openebs.node': 'two' } })).rejects.toThrow(
      /two: not possible, because project shop is there \(three\)[^]*give each service the label/,
    );
  });

  it('without containers is where its local volumes are', async () => {
    two.objects.volumes.push({ Id: '1', Name: 'shop_data', Driver: 'local', Labels: shop });
    expect((await cluster.projects.find(cluster.ctx, 'shop'))?.name).toBe('two');
  });

  it('on several hosts is refused', async () => {
    for (const { objects } of [one, two]) objects.containers.push({ Id: '1', Name: 'web', Labels: shop });
    await expect(cluster.projects.find(cluster.ctx, 'shop')).rejects.toThrow(
      /project shop exists on the hosts one, two: .*docker --context HOST compose/,
    );
  });

  it('on an unavailable host is not created a second time', async () => {
    two.state = 'unavailable';
    expect(await cluster.projects.find(cluster.ctx, 'shop')).toBeNull();
    for (const last of [
      { lastSeen: [{ project: 'shop' }] },
      { lastVolumes: [{ name: 'a', project: 'shop' }] },
    ]) {
      Object.assign(two, { lastSeen: [], lastVolumes: [] }, last);
      await expect(cluster.projects.find(cluster.ctx, 'shop')).rejects.toThrow(/project shop is on host two/);
    }
  });
});

describe('a new local volume of a project', () => {
  const volumes = () => [one, two].map(({ objects }) => objects.volumes.map(({ Name }) => Name));

  beforeEach(async () => {
    const body = JSON.stringify({ Name: 'data', Driver: 'local', Labels: shop });
    const request = { method: 'POST', path: '/volumes/create', version: '', body };
    const answer = await cluster.proxy.ask(cluster.ctx, one, request);
    cluster.projects.noteNew('shop', { collection: 'volumes', body }, answer);
  });

  it('moves with it, also if the choice of the host takes an hour', async () => {
    const { ctx, projects } = cluster;
    await projects.chooseOnce('shop', {}, async () => {
      const now = performance.now.bind(performance);
      vi.spyOn(performance, 'now').mockImplementation(() => now() + 3_600_000);
      await projects.move(ctx, 'shop', two);
      return { host: two, why: 'a label names that host' };
    });
    expect(volumes()).toEqual([[], ['data']]);
  });

  it('moves with it if Compose needs a minute to get to the first container', async () => {
    const now = performance.now.bind(performance);
    vi.spyOn(performance, 'now').mockImplementation(() => now() + 60_000);
    await create({ Labels: { ...shop, 'openebs.node': 'two' }, HostConfig: { Binds: ['data:/data'] } });
    expect(volumes()).toEqual([[], ['data']]);
  });

  it.each([
    [{ device: '/srv/data' }, [['data'], []]],
    [{ device: '/srv/data', type: 'tmpfs', o: 'ro,bind' }, [['data'], []]],
    [{ device: 'tank/db' }, [['data'], []]],
    [{ device: 'localhost:/export' }, [['data'], []]],
    [{ device: '//127.0.0.1/share' }, [['data'], []]],
    [{ device: ':/export', o: 'addr=127.0.0.1,rw' }, [['data'], []]],
    [{ device: ':/export', o: 'addr=10.0.127.1,rw' }, [[], ['data']]],
    [{ device: '//files/share' }, [[], ['data']]],
    [{ device: 'none', type: 'tmpfs' }, [[], ['data']]],
  ])('has the options of its last creation: %o', async (DriverOpts, expected) => {
    const { proxy, ctx, projects } = cluster;
    one.objects.volumes.length = 0;
    const body = JSON.stringify({ Name: 'data', Driver: 'local', DriverOpts, Labels: shop });
    const answer = await proxy.ask(ctx, one, { method: 'POST', path: '/volumes/create', version: '', body });
    projects.noteNew('shop', { collection: 'volumes', body }, answer);
    await projects.move(ctx, 'shop', two);
    expect(volumes()).toEqual(expected);
    expect([...one.objects.volumes, ...two.objects.volumes]).toMatchObject([{ DriverOpts }]);
  });

  it('is not replaced if somebody has created it again with other options', async () => {
    Object.assign(one.objects.volumes[0]!, { Options: { type: 'none', o: 'bind', device: '/srv/db' } });
    await expect(cluster.projects.move(cluster.ctx, 'shop', two)).rejects.toThrow('may have data');
    expect(volumes()).toEqual([['data'], []]);
  });

  it('does not hide a volume with its name on another host', async () => {
    two.objects.volumes.push({ Id: '1', Name: 'data', Driver: 'local', Labels: shop });
    expect(await cluster.projects.find(cluster.ctx, 'shop')).toBe(two);
  });

  it('is on the chosen host before a late container is', async () => {
    const { ctx, projects } = cluster;
    // The network has arrived, and the volume is still on its way.
    two.objects.networks.push({ Id: '1', Name: 'shop_default', Labels: shop });
    void projects.chooseOnce('shop', {}, async () => {
      await projects.move(ctx, 'shop', two);
      return { host: two, why: 'a label names that host' };
    });
    expect((await create({ Labels: shop })).host).toBe(two);
    expect(volumes()).toEqual([[], ['data']]);
  });

  it('does not bind the project if it is removed during a search', async () => {
    const { proxy, ctx, projects } = cluster;
    const askAll = proxy.askAll.bind(proxy);
    vi.spyOn(proxy, 'askAll').mockImplementation(async (...args) => {
      const answers = await askAll(...args);
      if (JSON.stringify(args[1]).includes('/volumes')) await projects.discard(ctx, 'shop');
      return answers;
    });
    expect(await projects.find(ctx, 'shop')).toBeNull();
  });

  it('stays if it has got data, and binds the project from then on', async () => {
    one.files['/volumes/data/notes'] = '';
    await expect(cluster.projects.move(cluster.ctx, 'shop', two)).rejects.toThrow(
      'local volume data on host one is in use or may have data',
    );
    expect(volumes()).toEqual([['data'], []]);
    expect(await cluster.projects.find(cluster.ctx, 'shop')).toBe(one);
  });

  it.each([
    ['has got data', () => (one.files['/volumes/data/notes'] = '')],
    ['cannot be read', () => delete one.files['/volumes/data']],
    ['belongs to another driver by now', () => Object.assign(one.objects.volumes[0]!, { Driver: 'openebs' })],
  ])('is not discarded if it %s', async (_what, change) => {
    change();
    await cluster.projects.discard(cluster.ctx, 'shop');
    expect(volumes()).toEqual([['data'], []]);
  });

  it('is discarded after the client has gone', async () => {
    await cluster.projects.discard({ ...cluster.ctx, signal: AbortSignal.abort() }, 'shop');
    expect(volumes()).toEqual([[], []]);
  });
});

it.each(['/containers', '/volumes', '/networks'])(
  'a project is not taken for a new one if an engine fails to list its %s',
  async (path) => {
    two.failsAt = path;
    await expect(cluster.projects.find(cluster.ctx, 'shop')).rejects.toThrow(
      'cannot find out on which host project shop is: the engine of host two failed',
    );
  },
);

it('an old network does not decide while the host that has reported the volumes cannot list them', async () => {
  one.objects.networks.push({ Id: '1', Name: 'shop_default', Labels: shop });
  Object.assign(two, { failsAt: '/volumes', lastVolumes: [{ name: 'data', project: 'shop' }] });
  await expect(cluster.projects.find(cluster.ctx, 'shop')).rejects.toThrow('cannot find out');
});

it('a project is not bound to this host if the chosen one is lost before it has the network', async () => {
  const { proxy, ctx, projects } = cluster;
  const body = JSON.stringify({ Name: 'shop_default', Labels: shop });
  const request = { method: 'POST', path: '/networks/create', version: '', body };
  projects.noteNew('shop', { collection: 'networks', body }, await proxy.ask(ctx, one, request));
  vi.spyOn(cluster.engines, 'open').mockRejectedValueOnce(new Error('two is lost'));
  await expect(projects.move(ctx, 'shop', two)).rejects.toThrow('two is lost');
  expect(await projects.find(ctx, 'shop')).toBeNull();
});
