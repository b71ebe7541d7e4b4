/** Host one retires. It has the project `shop` with the volume `data`, and the volume `spare`. */
import { once } from 'node:events';
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import { buildProjects } from '../../../../src/services/projects/build.js';
import type { ProjectReport } from '../../../../src/services/projects/reports.js';
import { ProjectCluster } from '../../../fakes/services/projects/project-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import { furtherTest, sampleOf } from '../../../support/exhaustive.js';

let cluster: ProjectCluster;

beforeEach(async () => {
  cluster = await ProjectCluster.start();
  cluster.one.pull('db:1', '');
  await cluster.one.createVolume('data', 'rows');
  await cluster.one.process.service.create(ctx, 'spare', {});
  await cluster.one.up({ db: { image: 'db:1', binds: ['data:/data'] } });
});

const begin = (projects = ['shop'], to = 'two') => cluster.retirement('one').begin(ctx, { to, projects });
const ended = (id: string) => cluster.two.process.operations.awaitEnd(ctx, id);
const storingHosts = async () => [await cluster.storedOn('data'), await cluster.storedOn('spare')];

it('moves the projects, then the volumes, then what other services keep', async () => {
  const seen: unknown[] = [];
  buildProjects(cluster.moves('one').deps, cluster.one.service).extend({
    retirement: {
      name: 'a copy',
      async begin() {
        seen.push(await storingHosts());
        return null;
      },
    },
  });
  expect(await ended(await begin())).toMatchObject({
    state: 'succeeded',
    remarks: [expect.stringContaining('shop')],
  });
  expect(cluster.running('two')).toEqual(['shop-db']);
  expect(seen).toEqual([['two', 'two']]);
});

it('continues after a crash, and does not move a project twice', async () => {
  const { one } = cluster;
  one.host.atPoint = (point) => point === 'after retirement: moving the projects';
  const id = await begin();
  await one.process.died;
  one.host.atPoint = null;
  await one.start();
  expect(await ended(id)).toMatchObject({ state: 'succeeded' });
  expect(await storingHosts()).toEqual(['two', 'two']);
});

it.each(
  sampleOf([
    ['data', 'one'],
    ['spare', 'two'],
  ]),
)('is found by a repeated request, and its cancellation ends the move of %s', async (held, hostOfData) => {
  const reached = Promise.withResolvers<undefined>();
  cluster.inPass = async (_pass, volume, signal) => {
    if (volume !== held) return;
    reached.resolve(undefined);
    await once(signal, 'abort');
  };
  const [id, repeated] = await Promise.all([begin(), begin()]);
  expect(repeated).toBe(id);
  await reached.promise;
  await expect(begin(['shop'], 'three')).rejects.toMatchObject({ code: 'conflict' });
  expect(await cluster.retirement('two').findRunning(ctx, 'one')).toBeNull();
  await cluster.one.process.operations.cancel(ctx, id);
  expect(await ended(id)).toMatchObject({ state: 'canceled' });
  expect(await cluster.one.process.operations.running(ctx)).toEqual([]);
  expect(await storingHosts()).toEqual([hostOfData, 'one']);
});

it('stops at a project that cannot move, and says which have moved', async () => {
  const { error, remarks } = await ended(await begin(['shop', 'blog']));
  expect(error).toContain('project blog');
  expect(remarks).toEqual([expect.stringContaining('for shop on')]);
  expect(await storingHosts()).toEqual(['two', 'one']);
});

it('says where a project runs whose move has failed', async () => {
  cluster.two.engine.failing = 'start shop-db';
  expect((await ended(await begin())).error).toContain('runs on host one again');
  expect(await cluster.storedOn('spare')).toBe('one');
});

it('waits until the new host protects the project', async () => {
  const left = stub<ProjectReport>({ name: 'shop', host: 'one', realHost: 'two', isProtected: true });
  const arrived = stub<ProjectReport>({ name: 'shop', host: 'two', isProtected: false });
  const reports = vi
    .spyOn(cluster.one.tracking.reports, 'all')
    .mockReturnValueOnce([left, arrived])
    .mockReturnValue([left, { ...arrived, isProtected: true }, { ...arrived, host: 'three' }]);
  expect(await ended(await begin())).toMatchObject({ state: 'succeeded' });
  expect(reports).toHaveBeenCalledTimes(2);
});

furtherTest('takes along a file that the Compose file has named since the last update', async () => {
  cluster.files.one.set('/srv/shop/compose.yaml', 'services: { db: {} }');
  await cluster.one.tracking.definitions.capture(ctx, 'shop');
  cluster.files.one
    .set('/srv/shop/compose.yaml', 'services: { db: { env_file: new.env } }')
    .set('/srv/shop/new.env', 'A=1');
  await ended(await begin());
  expect(cluster.files.two).toEqual(cluster.files.one);
});

it('gives up if the new host stays down', async () => {
  const down = new AppError('unavailable', 'host two is down');
  const clock = vi.spyOn(performance, 'now');
  onTestFinished(() => {
    clock.mockRestore();
  });
  vi.spyOn(cluster.moves('one'), 'beginHere')
    .mockRejectedValueOnce(down)
    .mockImplementationOnce(() => {
      clock.mockReturnValue(performance.now() + 3_600_000);
      return Promise.reject(down);
    });
  expect(await ended(await begin())).toMatchObject({ state: 'failed', error: down.message });
  expect(cluster.running('one')).toEqual(['shop-db']);
});
