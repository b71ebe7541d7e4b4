import { PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { Images } from '../../../../src/cluster/docker-api/images.js';
import { parseRequest } from '../../../../src/cluster/docker-api/request.js';
import { type EngineCluster, type FakeHost, startEngineCluster } from '../../../fakes/engine-cluster.js';

let cluster: EngineCluster;
let images: Images;
let one: FakeHost;
let two: FakeHost;

const image = (Id: string, layer: string) => ({
  Id,
  Name: 'lab:latest',
  RepoTags: ['lab:latest'],
  Architecture: 'amd64',
  Created: '2026-01-02T03:04:05Z',
  RootFS: { Layers: [layer] },
});

beforeEach(async () => {
  cluster = await startEngineCluster('one', 'two', 'three');
  [one, two] = cluster.hosts as [FakeHost, FakeHost];
  images = new Images(cluster.ctx, cluster.proxy);
});

afterEach(() => {
  cluster.close();
});

const bring = (showsProgress = false) => images.bring(cluster.ctx, 'lab:latest', two, showsProgress);

it('an image that the host of a new container lacks is copied once, also for several containers', async () => {
  cluster.hosts[2]!.objects.images.push(image('1', 'a'));
  expect(await Promise.all([bring(), bring()])).toEqual([{ name: 'lab:latest' }, { name: 'lab:latest' }]);
  await bring();
  expect(two.calls).toHaveLength(1);
  expect(two.objects.images).toMatchObject([{ RepoTags: ['lab:latest'] }]);
});

it('this host decides which image a tag means, and the same image is not copied again', async () => {
  one.objects.images.push(image('1', 'new'));
  two.objects.images.push(image('2', 'new'));
  await bring();
  expect(two.calls).toEqual([]);
  two.objects.images = [{ ...image('2', 'old'), Created: '2020-01-01' }];
  await bring();
  expect(two.calls).toHaveLength(1);
});

describe('a newer image on the host of the container', () => {
  const secondsOf = (day: string) => Date.parse(day) / 1000;
  const tag = { Action: 'tag', Actor: { ID: '1', Attributes: { name: 'lab:latest' } } };
  const pull = { Action: 'pull', Actor: { ID: 'docker.io/library/lab:latest' } };

  beforeEach(() => {
    one.objects.images.push({ ...image('1', 'old'), Created: '2020-01-01' });
    two.objects.images.push({ ...image('2', 'new'), Created: '2020-02-01' });
    two.objects.containers.push({ Id: 'c', Name: 'web', ImageID: '2', Created: '2020-03-01' });
  });

  it.each([
    ['nobody has touched the older one', null],
    ['the older one was tagged before the newer one was used', { ...tag, time: secondsOf('2020-02-15') }],
    ['another image was pulled', { ...pull, Actor: { ID: 'other:latest' }, time: secondsOf('2020-04-01') }],
  ])('stays, with a warning, if %s', async (_case, event) => {
    one.event = event;
    expect((await bring()).kept?.warning).toMatch(
      /of host two, because that of host one is older.*docker tag/,
    );
    expect(two.calls).toEqual([]);
  });

  it.each([tag, pull])('is replaced after a $Action of the older one', async (event) => {
    one.event = { ...event, time: secondsOf('2020-04-01') };
    expect(await bring()).toEqual({ name: 'lab:latest' });
    expect(two.calls).toEqual([expect.stringContaining('"old"')]);
  });

  it.each([pull, { Action: 'load', Actor: { ID: '2' } }])(
    'stays if its $Action came after that',
    async (event) => {
      one.event = { ...tag, time: secondsOf('2020-04-01') };
      two.event = { ...event, time: secondsOf('2020-05-01') };
      expect((await bring()).kept?.id).toBe('2');
    },
  );

  it('stays if both have the same time of creation, until this host loads its own', async () => {
    for (const { objects } of [one, two])
      objects.images = objects.images.map((old) => ({ ...old, Created: '1970-01-01' }));
    expect((await bring()).kept?.warning).toContain('that of host one may be older');
    one.event = { Action: 'load', Actor: { ID: '1' }, time: secondsOf('2020-04-01') };
    expect(await bring()).toEqual({ name: 'lab:latest' });
  });
});

it('a host that was slow a moment ago keeps its own image', async () => {
  two.objects.images.push(image('2', 'own'));
  cluster.hosts[2]!.objects.images.push(image('3', 'other'));
  two.state = 'slow';
  await cluster.proxy.askAll(cluster.ctx, { path: '/version', version: '' });
  two.state = 'available';
  await bring();
  expect(two.calls).toEqual([]);
});

it('"docker run" sees the copy as a pull with progress', async () => {
  one.objects.images.push(image('1', 'a'));
  const pull = parseRequest('POST /v1.43/images/create?fromImage=lab&tag=latest HTTP/1.1');
  expect(images.isOffered(pull)).toBe(false);
  await expect(bring(true)).rejects.toThrow(/No such image: lab:latest on host two/);
  expect(images.isOffered(pull)).toBe(true);
  const response = Object.assign(new PassThrough(), { writeHead: () => undefined });
  const printed = text(response);
  // The cast: a pull only writes the head and the body of its response.
  await images.answerPull(pull, response as never);
  expect(await printed).toMatch(/Copying from host one to host two.*Copy complete/s);
  expect(two.calls).toHaveLength(1);
  expect(images.isOffered(pull)).toBe(false);
});

it('an image for another kind of processor is refused', async () => {
  one.objects.images.push({ ...image('1', 'a'), Architecture: 'arm64' });
  await expect(bring()).rejects.toThrow(
    /image lab:latest on host one is for arm64, but host two needs amd64/,
  );
});

it('an image for another kind of processor gives way to one that can run', async () => {
  one.objects.images.push({ ...image('1', 'a'), Architecture: 'arm64', Created: '2026-06-01' });
  cluster.hosts[2]!.objects.images.push(image('3', 'usable'));
  await bring();
  expect(two.calls).toEqual([expect.stringContaining('"usable"')]);
  expect((await bring()).kept?.warning).toMatch(/of host two, because .* is for arm64/);
});
