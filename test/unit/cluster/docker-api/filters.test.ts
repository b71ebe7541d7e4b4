/** Options and filters that an engine would evaluate against its own list only. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { Lookup } from '../../../../src/cluster/docker-api/lookup.js';
import { type Ask, startClusterSocket } from '../../../fakes/cluster-socket.js';
import { type EngineCluster, type FakeHost, startEngineCluster } from '../../../fakes/engine-cluster.js';
import { ownContainer } from '../../../fakes/own-container.js';

let cluster: EngineCluster;
let ask: Ask;
let one: FakeHost;
let two: FakeHost;

beforeEach(async () => {
  cluster = await startEngineCluster('one', 'two');
  [one, two] = cluster.hosts as [FakeHost, FakeHost];
  ask = await startClusterSocket(cluster);
});

afterEach(() => {
  cluster.close();
});

const DOCKER = 'Docker-Client/28';
const filtered = (filters: object) => new URLSearchParams({ filters: JSON.stringify(filters) }).toString();

describe('docker ps', () => {
  const at = (seconds: string) => ({ Created: `2026-01-01T00:00:${seconds}Z` });

  beforeEach(() => {
    one.objects.containers.push(
      { Id: '3', Name: 'third', ...at('02.3') },
      { Id: '1', Name: 'first', ...at('01.9') },
    );
    two.objects.containers.push(
      { Id: '5', Name: 'openebs-target-v1', ...at('09.0'), ...ownContainer('openebs-target-v1') },
      { Id: '4', Name: 'fourth', ...at('02.4'), ImageID: 'sha256:a' },
      { Id: '2', Name: 'second', ...at('02.2') },
    );
    one.objects.images.push({ Id: 'sha256:a', Name: 'only-here' });
  });

  it.each([
    ['limit=1', 'fourth'],
    ['limit=3', 'fourth third second'],
    [filtered({ since: ['second'] }), 'fourth third'],
    [filtered({ before: { third: true } }), 'second first'],
    [filtered({ since: ['first'], before: ['fourth'] }), 'third second'],
    [`limit=1&${filtered({ before: ['second'] })}`, 'first'],
    [filtered({ ancestor: ['only-here'] }), 'fourth'],
    [filtered({ label: ['openebs.host=two'] }), 'fourth second'],
    [filtered({ name: ['second@two', 'fourth@one'] }), 'second'],
  ])('with %s', async (query, names) => {
    const list: { Names: string[] }[] = (await ask('GET', `/containers/json?${query}`)).body;
    expect(list.map(({ Names }) => Names[0]!.slice(1)).join(' ')).toBe(names);
  });
});

describe('a volume that all hosts have', () => {
  const shared = { Id: 'v', Name: 'far', Driver: 'openebs', Scope: 'global' };
  const Labels = { backup: 'daily', 'com.docker.compose.project': 'shop' };
  const described = { ...shared, Labels, Options: { size: '1G' } };
  const names = async (filters: object, through = ask) => {
    const { Volumes }: { Volumes: { Name: string }[] } = (
      await through('GET', `/volumes?${filtered(filters)}`)
    ).body;
    return Volumes.map(({ Name }) => Name);
  };

  it('has the labels and options of the host that created it', async () => {
    one.objects.volumes.push(shared);
    two.objects.volumes.push(described);
    expect((await ask('GET', '/volumes/far')).body).toEqual(described);
    expect((await ask('GET', '/volumes')).body).toMatchObject({ Volumes: [described] });
    await ask('POST', '/volumes/create', { Name: 'far', Driver: 'openebs', Labels: { backup: 'never' } });
    expect(one.calls).toEqual([]);
  });

  it('is removed by the host that has used it last', async () => {
    for (const host of [one, two]) host.objects.volumes.push(shared);
    const lookup = new Lookup({ ...cluster, lastUserOf: () => two.node });
    const hostFor = async (isRemoval: boolean) =>
      (await lookup.find(cluster.ctx, { collection: 'volumes', reference: 'far', isRemoval })).host.name;
    expect([await hostFor(false), await hostFor(true)]).toEqual(['one', 'two']);
    two.state = 'unavailable';
    expect(await hostFor(true)).toBe('one');
  });

  it('is dangling only if no host uses it', async () => {
    one.objects.volumes.push(described, { Id: 'c', Name: 'cache', Driver: 'local' });
    two.objects.volumes.push({ ...shared, isUsed: true }, { Id: 'c', Name: 'cache', isUsed: true });
    expect(await names({ dangling: ['true'] })).toEqual(['cache@one']);
    expect(await names({ dangling: ['0'], label: ['backup=daily'] })).toEqual(['far']);
    two.objects.volumes = [shared];
    expect(await names({ dangling: ['1'] })).toEqual(['far', 'cache']);
  });

  it('is not dangling if a host has a container with it that is unavailable, or does not share its engine', async () => {
    one.objects.volumes.push(shared, { ...shared, Name: 'unused' });
    two.lastSeen = [{ volumes: ['far'] }];
    const engines = { ...cluster.engines, hosts: () => [one] as const };
    const alone = await startClusterSocket({ ...cluster, engines, socketPath: `${cluster.socketPath}2` });
    expect(await names({ dangling: ['true'] }, alone)).toEqual(['unused']);
    two.state = 'unavailable';
    expect(await names({ dangling: ['true'] })).toEqual(['unused']);
  });

  it('belongs to its Compose project on any host, unlike a local one', async () => {
    one.objects.volumes.push(described, { Id: 'l', Name: 'local', Driver: 'local', Labels });
    two.objects.volumes.push(shared);
    two.objects.containers.push({
      Id: '1',
      Name: 'db',
      ImageID: 'gone',
      Labels: { ...Labels, 'com.docker.compose.config-hash': '1' },
    });
    expect(await names({ label: ['com.docker.compose.project=shop'] })).toEqual(['far']);
  });
});

describe('prune', () => {
  it.each(['containers', 'networks', 'volumes'] as const)('removes the %s of all hosts', async (kind) => {
    for (const { name, objects } of [one, two]) objects[kind].push({ Id: '1', Name: name });
    const { body } = await ask('POST', `/v1.43/${kind}/prune`, undefined, DOCKER);
    expect(body).toEqual({ Deleted: ['one', 'two'], SpaceReclaimed: 2 });
  });

  it.each([
    [{ label: ['openebs.host=two'] }, [[], [`/containers/prune?${filtered({})}`]]],
    [{ 'label!': ['openebs.host=two'] }, [[`/containers/prune?${filtered({})}`], []]],
    [
      { 'label!': ['openebs.host=one', 'keep'] },
      [[], [`/containers/prune?${filtered({ 'label!': ['keep'] })}`]],
    ],
  ])('knows the label of the host: %j', async (filters, calls) => {
    await ask('POST', `/containers/prune?${filtered(filters)}`);
    expect([one.calls, two.calls]).toEqual(calls);
  });

  it('lets an old engine remove named volumes only if the client asks for all', async () => {
    two.apiVersion = '1.41';
    await ask('POST', '/v1.43/volumes/prune');
    expect(two.calls).toEqual([]);
    await ask('POST', `/v1.43/volumes/prune?${filtered({ all: ['true'] })}`);
    expect(two.calls).toEqual([`/v1.41/volumes/prune?${filtered({})}`]);
  });
});
