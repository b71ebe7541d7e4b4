/** The socket for all hosts, in front of fake engines. With real ones: test/campaign/cluster-api/ */
import { afterEach, beforeEach, expect, it } from 'vitest';
import { reserveName } from '../../../../src/cluster/docker-api/container-names.js';
import { type Ask, startClusterSocket } from '../../../fakes/cluster-socket.js';
import { type EngineCluster, type FakeHost, startEngineCluster } from '../../../fakes/engine-cluster.js';
import { createMemoryState } from '../../../fakes/memory-state.js';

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

it('a request goes to the host that has the container, with the name that it has there', async () => {
  for (const { name, objects } of [one, two]) objects.containers.push({ Id: name, Name: 'web' });
  expect(await ask('GET', '/v1.43/containers/web@two/json')).toMatchObject({
    status: 200,
    body: { Id: 'two' },
  });
  expect(await ask('GET', '/containers/web/json')).toMatchObject({ status: 409 });
  expect(await ask('GET', '/containers/none/json')).toMatchObject({ status: 404 });
});

it('a new container is created beside its data, and its host disappears from the names in the request', async () => {
  const HostConfig = { Binds: ['db:/data'], Links: ['other@two:alias'] };
  two.objects.containers.push({ Id: '1', Name: 'other' });
  expect(await ask('POST', '/containers/create?name=web', { HostConfig })).toMatchObject({ status: 201 });
  expect(two.calls).toEqual([expect.stringMatching(/create\?name=web .*"db:\/data".*"other:alias"/)]);
  expect(one.calls).toEqual([]);
});

it('a container that keeps the newer image of its host gets a warning, and Compose learns which image it has', async () => {
  one.objects.images.push({ Id: 'old', Name: 'app', Created: '2020-01-01' });
  two.objects.images.push({ Id: 'new', Name: 'app', Created: '2020-02-01' });
  const spec = { Image: 'app', Labels: { 'openebs.node': 'two', 'com.docker.compose.image': 'old' } };
  expect((await ask('POST', '/containers/create', spec)).body).toMatchObject({
    Warnings: [expect.stringContaining('that of host one is older')],
  });
  expect(two.objects.containers).toMatchObject([{ Labels: { 'com.docker.compose.image': 'new' } }]);
});

it('the name of a container is taken, even if its host is unavailable', async () => {
  two.state = 'unavailable';
  two.lastSeen = [{ id: '1', name: 'web' }];
  expect(await ask('POST', '/containers/create?name=web', {})).toMatchObject({
    status: 409,
    body: { message: expect.stringContaining('already in use by container "1" on host two') as string },
  });
});

it('a container cannot get a name that another host has', async () => {
  one.objects.containers.push({ Id: '1', Name: 'web' });
  two.objects.containers.push({ Id: '2', Name: 'db' });
  expect(await ask('POST', '/containers/db/rename?name=web')).toMatchObject({ status: 409 });
  await ask('POST', '/containers/db/rename?name=data');
  expect(two.calls).toEqual([expect.stringContaining('/containers/db/rename?name=data')]);
});

it('Compose sees only the host of its project', async () => {
  const label = 'com.docker.compose.project';
  one.objects.containers.push({ Id: '1', Name: 'a', Labels: { [label]: 'other' } });
  two.objects.containers.push({ Id: '2', Name: 'b', Labels: { [label]: 'shop' } });
  const filters = encodeURIComponent(JSON.stringify({ label: [`${label}=shop`] }));
  expect(await ask('GET', `/containers/json?filters=${filters}`)).toMatchObject({
    body: [{ Names: ['/b'] }],
  });
});

it.each([
  ['moves with the project if Compose has just created it', 'compose', {}, 'two'],
  ['stays if somebody has created it by hand, and may have filled it', 'Docker-Client/28.2.2', {}, 'one'],
  ['stays if it is a directory of this host', 'compose', { o: 'bind', device: '/srv/files' }, 'one'],
  ['moves if it is on a file server', 'compose', { type: 'cifs', device: '//nas/files' }, 'two'],
])('a local volume of a new project %s', async (_what, userAgent, DriverOpts, host) => {
  const Labels = { 'com.docker.compose.project': 'shop' };
  await ask('POST', '/volumes/create', { Name: 'files', Driver: 'local', DriverOpts, Labels }, userAgent);
  await ask('POST', '/containers/create', { Labels, HostConfig: { Binds: ['files:/files', 'db:/data'] } });
  const having = (collection: 'containers' | 'volumes') =>
    [one, two].filter(({ objects }) => objects[collection].length > 0).map(({ name }) => name);
  expect(having('volumes')).toEqual([host]);
  expect(having('containers')).toEqual([host]);
});

it.each([-1, 1])('events until %i s from now end even if the engine of a host hangs', async (seconds) => {
  two.state = 'slow';
  const until = String(Date.now() / 1000 + seconds);
  expect(await ask('GET', `/events?since=1&until=${until}`)).toEqual({ status: 200, body: { from: 'one' } });
});

it('two hosts cannot create containers with the same name at once, but without etcd they can', async () => {
  const state = createMemoryState();
  const first = Promise.withResolvers<string>();
  const creating = reserveName(cluster.ctx, { node: 'one', state }, 'web', () => first.promise);
  const create = () =>
    reserveName(cluster.ctx, { node: 'two', state }, 'web', () => Promise.resolve('created'));
  await expect(create()).rejects.toThrow('The container name "/web" is already in use by container');
  first.resolve('');
  await creating;
  expect(await create()).toBe('created');
  state.lease = () => Promise.reject(new Error('etcd is unavailable'));
  expect(await create()).toBe('created');
});
