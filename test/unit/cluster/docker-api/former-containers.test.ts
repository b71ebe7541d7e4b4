/**
 * A container that is removed or renamed, and then created again. With real hosts:
 * test/campaign/cluster-api/one-engine.test.ts
 */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { type Ask, startClusterSocket } from '../../../fakes/cluster-socket.js';
import { type EngineCluster, type FakeHost, startEngineCluster } from '../../../fakes/engine-cluster.js';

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

const notes = { HostConfig: { Binds: ['/srv/notes:/data'] } };

/** Returns the host of the new container, or else the error. */
async function create(spec: object, through = ask, name = '/notes'): Promise<string> {
  const { body } = await through('POST', `/containers/create?name=${name}`, spec, 'Go-http-client/1.1');
  const { Id, message } = body as { Id?: string; message: string };
  return Id?.replace(/\d+$/, '') ?? message;
}

async function hadOnTwo(spec: object): Promise<void> {
  two.objects.containers.push({ Id: 'abc', Name: 'notes', ...spec });
  await ask('DELETE', '/containers/abc');
}

describe('the new container stays on the host', () => {
  it.each([
    ['a directory', notes],
    ['a device', { HostConfig: { Devices: [{ PathOnHost: '/dev/ttyUSB0' }] } }],
    ['a graphics card', { HostConfig: { DeviceRequests: [{ Count: -1 }] } }],
    ['only a port', { HostConfig: { PortBindings: { '80/tcp': [{ HostPort: '80' }] } } }],
    ['a local volume that this host has too', { HostConfig: { Binds: ['cache:/data'] } }],
    ['a directory and a label for the scheduler', { ...notes, Labels: { 'openebs.strategy': 'spread' } }],
    [
      'a directory, as the only one of a project',
      { ...notes, Labels: { 'com.docker.compose.project': 'a' } },
    ],
  ])('with %s', async (_what, spec) => {
    for (const { objects } of [one, two]) objects.volumes.push({ Id: 'v', Name: 'cache', Driver: 'local' });
    two.objects.images.push({ Id: 'image', Name: 'lab' });
    await hadOnTwo({ ...spec, Image: 'image' });
    expect(await create(spec)).toBe('two');
  });

  it('after a rename', async () => {
    two.objects.containers.push({ Id: 'abc', Name: 'notes', ...notes });
    await ask('POST', '/containers/abc/rename?name=/notes-old');
    expect(await create(notes)).toBe('two');
  });

  it('after a stop, at which the engine removes it', async () => {
    two.objects.containers.push({ Id: 'abc', Name: 'notes', ...notes });
    await ask('POST', '/containers/abc/stop');
    two.objects.containers = [];
    expect(await create(notes)).toBe('two');
  });

  it('after a prune', async () => {
    two.objects.containers.push({ Id: 'abc', Name: 'notes', ...notes });
    await ask('POST', '/containers/prune');
    expect(await create(notes)).toBe('two');
  });

  it('if the updater leaves out the label of its project', async () => {
    const own = { 'com.docker.compose.config-hash': '1' };
    await hadOnTwo({ ...notes, Image: 'gone', Labels: { ...own, 'com.docker.compose.project': 'shop' } });
    expect(await create({ ...notes, Labels: own })).toBe('two');
  });

  it('if it is created first, under a name that must be free', async () => {
    const spec = { ...notes, Hostname: '0123456789ab' };
    two.objects.containers.push({ Id: 'abc', Name: 'notes', ...spec });
    one.objects.containers.push({ Id: 'def', Name: 'taken' });
    expect(await create(spec, ask, 'temporary')).toBe('two');
    expect(await create(spec, ask, 'taken')).toMatch(/already in use/);
    expect(await create({ ...spec, Hostname: 'ba9876543210' }, ask, 'other')).toBe('one');
  });

  it('with one more directory, and another spelling of the first', async () => {
    await hadOnTwo(notes);
    expect(await create({ HostConfig: { Binds: ['/srv/notes/:/data', '/srv/more:/more'] } })).toBe('two');
  });

  it('even if its volume is stored elsewhere', async () => {
    const spec = { HostConfig: { Binds: ['db:/data'] } };
    one.objects.containers.push({ Id: 'abc', Name: 'notes', ...spec });
    await ask('DELETE', '/containers/abc');
    expect(await create(spec)).toBe('one');
  });

  it('if another process creates it', async () => {
    await hadOnTwo(notes);
    const other = await startClusterSocket({ ...cluster, socketPath: `${cluster.socketPath}2` });
    expect(await create(notes, other)).toBe('two');
  });

  it('without etcd', async () => {
    cluster.state.get = () => Promise.reject(new Error('etcd is unavailable'));
    await hadOnTwo(notes);
    expect(await create(notes)).toBe('two');
  });

  it('if its image has the label of a project on another host', async () => {
    const Labels = { 'com.docker.compose.project': 'shop' };
    one.objects.containers.push({
      Id: '1',
      Name: 'shop-web-1',
      Labels: { ...Labels, 'com.docker.compose.config-hash': '1' },
      ImageID: 'gone',
    });
    two.objects.images.push({ Id: 'image', Name: 'shop-web', Labels });
    const spec = { ...notes, Labels, Hostname: 'abc' };
    await hadOnTwo({ ...spec, Image: 'image' });
    expect(await create(spec)).toBe('two');
  });
});

it('containers that have the same name on several hosts all return to their own', async () => {
  for (const { name, objects } of [one, two])
    objects.containers.push({ Id: `of-${name}`, Name: 'notes', Hostname: 'same', ...notes });
  for (const { name } of [one, two]) await ask('DELETE', `/containers/of-${name}`);
  const copy = { ...notes, Hostname: 'same' };
  expect([await create(copy), await create(copy)].sort()).toEqual(['one', 'two']);
});

it('such a container also returns if the ID of another one begins with its name', async () => {
  for (const { name, objects } of [one, two])
    objects.containers.push({ Id: `of-${name}`, Name: 'db', Hostname: name, ...notes });
  two.objects.containers.push({ Id: 'db07', Name: 'other' });
  for (const { name } of [one, two]) await ask('DELETE', `/containers/of-${name}`);
  expect(await create({ ...notes, Hostname: 'two' }, ask, 'db')).toBe('two');
});

it('a container gets its name back although another host has it too, but no other container does', async () => {
  for (const { name, objects } of [one, two])
    objects.containers.push({ Id: `of-${name}`, Name: 'notes', Hostname: name });
  await ask('POST', '/containers/of-two/rename?name=notes-old');
  expect(await create({})).toMatch(/already in use .* on host one/);
  expect(await ask('POST', '/containers/of-two/rename?name=notes')).toMatchObject({ status: 204 });
});

it.each([
  ['has another name', notes, 'other'],
  ['mounts another directory', { HostConfig: { Binds: ['/home/me:/data'] } }, 'notes'],
  ['mounts nothing', {}, 'notes'],
  ['has a label that names this host', { ...notes, Labels: { 'openebs.node': 'one' } }, 'notes'],
])('a container that %s runs on this host', async (_what, spec, name) => {
  await hadOnTwo(notes);
  expect(await create(spec, ask, name)).toBe('one');
});

it('while the host is unavailable, only a container without data there may run elsewhere', async () => {
  await hadOnTwo(notes);
  two.state = 'unavailable';
  expect(await create(notes)).toMatch(/had its directories.* on host two, which does not answer/);
  two.state = 'available';
  await hadOnTwo({});
  two.state = 'unavailable';
  expect(await create({})).toBe('one');
});

it('a copy with a directory is refused if only etcd knows its host, and does not answer', async () => {
  cluster.state.get = () => Promise.reject(new Error('etcd is unavailable'));
  expect(await create({ ...notes, Hostname: '0123456789ab' })).toContain('etcd does not answer');
  expect(await create(notes)).toBe('one');
});

it('a scheduler that now rejects the host does not cost the container', async () => {
  const spec = { Labels: { 'openebs.node': 'former-name' } };
  await hadOnTwo(spec);
  expect(await create(spec)).toBe('two');
});

describe('a directory', () => {
  const labeled = { ...notes, Labels: { 'openebs.node': 'two' } };

  it('that only another host has is that one, unless a label says otherwise', async () => {
    two.files['/srv/notes'] = null;
    expect(await create(notes)).toBe('two');
    expect(await create({ ...notes, Labels: { 'openebs.node': 'one' } }, ask, 'named')).toBe('one');
    one.files['/srv/mine'] = null;
    const mixed = { HostConfig: { Binds: ['/srv/notes:/data', '/srv/mine:/mine'] } };
    expect(await create(mixed, ask, 'mixed')).toContain('host one has the directory /srv/mine');
    one.files['/srv/notes'] = null;
    expect(await create(notes, ask, 'here')).toBe('one');
  });

  it('is that of the host that the label names, or that has the project', async () => {
    expect(await create(labeled)).toBe('two');
    const Labels = { 'com.docker.compose.project': 'shop' };
    two.objects.networks.push({ Id: 'n', Name: 'shop_default', Labels });
    for (const { files } of [one, two]) files['/srv/notes'] = null;
    expect(await create({ ...notes, Labels }, ask, 'web')).toBe('two');
  });

  it.each([
    ['directory', null, {}],
    ['file', 'text', {}],
    ['file', 'text', { '/srv/notes': null }],
  ])('is never created in place of a %s of this host: %j, there %j', async (kind, content, there) => {
    one.files['/srv/notes'] = content;
    Object.assign(two.files, there);
    expect(await create(labeled)).toContain(`host one has the ${kind} /srv/notes`);
  });
});
