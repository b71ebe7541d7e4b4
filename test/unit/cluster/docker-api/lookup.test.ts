import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { placeholderId } from '../../../../src/cluster/docker-api/lookup.js';
import { type EngineCluster, type FakeHost, startEngineCluster } from '../../../fakes/engine-cluster.js';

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
});

async function find(reference: string, collection = 'containers', isRemoval = false) {
  const { host, name } = await cluster.lookup.find(cluster.ctx, { collection, reference, isRemoval });
  return `${name} on ${host.name}`;
}

describe('a container', () => {
  it('is found by its ID, its name or the beginning of its ID, in this order over all hosts', async () => {
    one.objects.containers.push({ Id: 'abcd', Name: 'web' });
    two.objects.containers.push({ Id: 'cafe', Name: 'ab' });
    three.objects.containers.push({ Id: 'ab', Name: 'db' });
    expect(await find('abcd')).toBe('abcd on one');
    expect(await find('ab')).toBe('ab on three');
    three.objects.containers.pop();
    expect(await find('caf')).toBe('caf on two');
  });

  it('with a name that exists twice needs the name of its host', async () => {
    for (const host of [one, two]) host.objects.containers.push({ Id: `id-${host.name}`, Name: 'web' });
    await expect(find('web')).rejects.toThrow('several hosts have web; use one of: web@one, web@two');
    expect(await find('web@two')).toBe('web on two');
    await expect(find('web@four')).rejects.toThrow('the hosts are: one, two, three');
  });

  it('of an unavailable host is reported with the host, also by name', async () => {
    two.state = 'unavailable';
    two.lastSeen = [{ id: 'abcd', name: 'db' }];
    for (const reference of ['abcd', 'db', 'ab'])
      await expect(find(reference)).rejects.toThrow(
        /container \w+ is on host two, which does not answer.*host rm two/,
      );
  });

  it('that no host has is looked up on this host, which gives the usual answer', async () => {
    expect(await find('missing')).toBe('missing on one');
  });
});

it('the line of an unavailable host in "docker ps" is no container', async () => {
  for (const reference of ['@two', placeholderId(two), placeholderId(two).slice(0, 12)])
    await expect(find(reference)).rejects.toThrow(/stands for the containers of host two/);
});

it('to look at a network or a local volume takes any, to remove it needs the right one', async () => {
  for (const collection of ['networks', 'volumes'] as const) {
    for (const host of [two, three])
      host.objects[collection].push({ Id: `id-${host.name}`, Name: 'data', Driver: 'local' });
    expect(await find('data', collection)).toBe('data on two');
    await expect(find('data', collection, true)).rejects.toThrow('use one of: data@two, data@three');
  }
});

it('a local volume of an unavailable host is not replaced by a new one', async () => {
  two.state = 'unavailable';
  two.lastVolumes = [{ name: 'notes' }];
  const search = { collection: 'volumes', reference: 'notes' };
  await expect(cluster.lookup.hostsWith(cluster.ctx, search)).rejects.toThrow('volume notes is on host two');
  expect(await cluster.lookup.hostsWith(cluster.ctx, { ...search, reference: 'other' })).toEqual([]);
});

it('a container that was created just before its host was lost is known', async () => {
  cluster.lookup.noteCreated({ id: 'abcd', name: 'fresh' }, two);
  two.state = 'unavailable';
  await expect(find('fresh')).rejects.toThrow('container fresh is on host two, which does not answer');
});

it('a slow host may have the volume or network that is asked for', async () => {
  two.state = 'slow';
  for (const collection of ['networks', 'volumes'] as const)
    await expect(find('data', collection)).rejects.toThrow('host two does not answer, and may have data too');
  // A removal must not take another one, even if the host is known to be unavailable.
  three.objects.volumes.push({ Id: '', Name: 'data', Driver: 'local' });
  for (const state of ['slow', 'unavailable'] as const) {
    two.state = state;
    expect(await find('data', 'volumes')).toBe('data on three');
    await expect(find('data', 'volumes', true)).rejects.toThrow('may have data too');
    expect(await find('data@three', 'volumes', true)).toBe('data on three');
  }
});

it('a search waits for a busy host if its answer decides', async () => {
  two.state = 'busy';
  two.objects.volumes.push({ Id: '', Name: 'data', Driver: 'local' });
  expect(await find('data', 'volumes')).toBe('data on two');
  expect(await find('missing', 'networks')).toBe('missing on one');
});

it('the search for a project waits for a busy host, and fails without the answer of a slow one', async () => {
  two.objects.containers.push({ Id: 'abcd', Name: 'web', Labels: { 'com.docker.compose.project': 'shop' } });
  two.state = 'busy';
  expect(await cluster.projects.find(cluster.ctx, 'shop')).toBe(two);
  two.state = 'slow';
  await expect(cluster.projects.find(cluster.ctx, 'shop')).rejects.toThrow(
    'cannot find out on which host project shop is: host two did not answer',
  );
});

it('a project that a busy host has removed since its last report is not there', async () => {
  two.lastSeen = [{ id: 'abcd', name: 'web', project: 'shop' }];
  two.state = 'busy';
  expect(await cluster.projects.find(cluster.ctx, 'shop')).toBeNull();
});

it('each host has the volumes of the plugin, so this one answers', async () => {
  for (const host of [one, two]) host.objects.volumes.push({ Id: '', Name: 'db', Scope: 'global' });
  expect(await find('db', 'volumes', true)).toBe('db on one');
});

it('an exec that no host reports is on the slow host that has last created one', async () => {
  cluster.lookup.noteExec(two);
  two.state = 'slow';
  three.objects.exec.push({ Id: 'older', Name: '' });
  expect(await find('older', 'exec')).toBe('older on three');
  expect(await find('new', 'exec')).toBe('new on two');
  three.state = 'slow';
  cluster.lookup.noteExec(three);
  expect(await find('new', 'exec')).toBe('new on three');
});
