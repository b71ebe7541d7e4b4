/** Which new containers get a snapshot, and what it has. The engine and the volumes are in memory. */
import { setImmediate } from 'node:timers/promises';
import { describe, expect, it, vi } from 'vitest';
import { textOf } from '../../../../../src/dataplane/user-files/shapes.js';
import type { Manifest } from '../../../../../src/services/projects/model/manifest.js';
import {
  COMPOSE_FILE,
  db,
  HOUR_MS,
  type Services,
  UpdatedShop,
  web,
} from '../../../../fakes/services/projects/updated-shop.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { untilTrue } from '../../../../support/eventually.js';
import { furtherTest, sampleOf } from '../../../../support/exhaustive.js';

const edited = (value: string) => ({ environment: [`VALUE=${value}`] });
const servicesOf = async (shop: UpdatedShop) => (await shop.updates()).map(({ update }) => update?.services);
const fileOf = ({ deployment }: Manifest) =>
  textOf(deployment.files.find(({ path }) => path === COMPOSE_FILE));
const runningIn = ({ containers }: Manifest) =>
  containers.flatMap(({ service, wasRunning }) => (wasRunning ? service : [])).toSorted();

describe.for(
  sampleOf([
    ['at once', false],
    ['step by step', true],
  ] as const),
)('if the plugin sees the new containers %s', ([, isSlow]) => {
  async function open(services?: Services): Promise<UpdatedShop> {
    return Object.assign(await UpdatedShop.open(services), { isSlow });
  }

  it('an update has one snapshot, with the former data, containers and files', async () => {
    const shop = await open({ db, web: { ...web, secret: 'old key' } });
    const [file, containers] = [shop.disk.files.get(COMPOSE_FILE), [...shop.engine.containers.values()]];
    shop.pull(web.image, 'new');
    shop.edit({ db: { ...db, ...edited('new') }, web: { ...web, secret: 'new key' } });
    await shop.composeUp();
    const [manifest, ...others] = await shop.updates();
    expect(others).toEqual([]);
    expect(manifest).toMatchObject({
      state: 'complete',
      update: { services: ['db', 'web'], isLate: false },
      containers: containers.map(({ id, imageId, name }) => ({ id, name, image: { id: imageId } })),
      notes: [],
    });
    expect([shop.dataOf(manifest!), fileOf(manifest!)]).toEqual([['first', 'first'], file]);
    expect(runningIn(manifest!)).toEqual(['db', 'web']);
    expect(manifest!.containers.flatMap(({ copiedFiles }) => copiedFiles)).toEqual([
      { path: '/run/secrets/key', base64: btoa('old key') },
    ]);
    await untilTrue(() => shop.urgent.size === 0);
  });

  it('an update after "down" has the former files, although an unchanged container came first', async () => {
    const shop = await open({ db, web, tools: { image: 'db:1', profiles: ['debug'] } });
    const file = shop.disk.files.get(COMPOSE_FILE);
    await shop.composeDown();
    shop.edit({ web: { ...web, ...edited('new') } });
    await shop.composeUp();
    const [manifest] = await shop.updates();
    expect(manifest?.update).toMatchObject({ services: ['web'], isLate: false });
    expect([shop.dataOf(manifest!), fileOf(manifest!)]).toEqual([['first', 'first'], file]);
    expect(runningIn(manifest!)).toEqual(['db', 'web']);
  });

  it('the second of two updates has the containers of the first, with their names and secrets', async () => {
    const shop = await open();
    const second = shop.pull(web.image, 'second');
    shop.edit({ web: { ...web, secret: 'key' } });
    await shop.composeUp();
    shop.pull(web.image, 'third');
    await shop.composeUp();
    const manifests = await shop.updates();
    expect(manifests.map((one) => shop.dataOf(one)[1])).toEqual(['first', second]);
    expect(manifests[1]?.containers).toMatchObject([
      { name: 'shop-db-1' },
      { name: 'shop-web-1', image: { id: second }, copiedFiles: [{ base64: btoa('key') }] },
    ]);
  });

  it('no update follows from the same containers', async () => {
    const services = {
      db,
      web: { ...web, hasAnonymousVolume: true },
      vpn: { image: 'db:1', networkOf: 'web' },
    };
    const shop = await open(services);
    await shop.composeDown();
    await shop.composeUp();
    await shop.composeUp({ recreates: true });
    shop.edit({ db: { ...db, scale: 2 } });
    await shop.composeUp();
    await shop.replace('shop-db-1');
    expect(shop.engine.containers.size).toBe(4);
    expect([await shop.updates(), [...shop.snapshots.values()]]).toEqual([[], []]);
    await untilTrue(() => shop.urgent.size === 0);
  });
});

it('updates that follow each other faster than the plugin can judge have their own containers and files', async () => {
  const shop = await UpdatedShop.open({ db, web: { ...web, secret: 'key 0' } });
  const busy = Promise.withResolvers<undefined>();
  const list = shop.engine.labeledContainers.bind(shop.engine);
  vi.spyOn(shop.engine, 'labeledContainers').mockImplementation((...args) =>
    busy.promise.then(() => list(...args)),
  );
  shop.awaitsJudge = false;
  const files = [shop.disk.files.get(COMPOSE_FILE)];
  for (const [version, ofDb] of [
    ['1', {}],
    ['2', edited('2')],
    ['3', edited('2')],
  ] as const) {
    shop.edit({ db: { ...db, ...ofDb }, web: { ...web, ...edited(version), secret: `key ${version}` } });
    files.push(shop.disk.files.get(COMPOSE_FILE));
    await shop.composeUp();
    await setImmediate();
    shop.contents.set('files', version);
  }
  shop.edit({ web: { ...web, ...edited('not applied') } });
  busy.resolve(undefined);
  await shop.judged();

  const manifests = await shop.updates();
  expect(await servicesOf(shop)).toEqual([['web'], ['db', 'web'], ['web']]);
  expect(manifests.map(({ update }) => update?.isLate)).toEqual([false, false, false]);
  expect(manifests.map((one) => shop.dataOf(one)[1])).toEqual(['first', '1', '2']);
  const states = [...manifests, (await shop.tracking.store.findDefinition('shop')) as Manifest];
  expect(states.map(fileOf)).toEqual(files);
  const secretsOf = ({ containers }: Manifest) =>
    containers.flatMap(({ copiedFiles }) => copiedFiles.map(({ base64 }) => atob(base64)));
  expect(states.map(secretsOf)).toEqual([['key 0'], ['key 1'], ['key 2'], ['key 3']]);
  const valuesOf = ({ containers }: Manifest) =>
    containers.map(({ service, spec }) => `${service} ${String(spec['Env'])}`).toSorted();
  expect(states.map(valuesOf)).toEqual([
    ['db ', 'web '],
    ['db ', 'web VALUE=1'],
    ['db VALUE=2', 'web VALUE=2'],
    ['db VALUE=2', 'web VALUE=3'],
  ]);
});

describe('an update', () => {
  it.for<[string, (shop: UpdatedShop) => Promise<void>]>([
    ['an image', (shop) => (shop.pull(web.image, 'new'), shop.replace('shop-web-1'))],
    ['a variable', (shop) => shop.replace('shop-web-1', { Env: ['NEW=1'] })],
    ['the command', (shop) => shop.replace('shop-web-1', { Cmd: ['other'] })],
    ['a mount', (shop) => shop.replace('shop-web-1', { HostConfig: { Binds: ['files:/other'] } })],
  ])('is noticed if a manager changes %s and copies the labels', async ([, change]) => {
    const shop = await UpdatedShop.open();
    await change(shop);
    const manifests = await shop.updates();
    expect(manifests).toMatchObject([{ update: { services: ['web'], isLate: false } }]);
    expect(shop.dataOf(manifests[0]!)).toEqual(['first', 'first']);
  });

  it('is also a new service without a volume', async () => {
    const shop = await UpdatedShop.open();
    shop.edit({ worker: { image: web.image } });
    await shop.composeUp();
    expect(await servicesOf(shop)).toEqual([['worker']]);
  });

  furtherTest('keeps a job and a service that the user has stopped as stopped', async () => {
    const waiting = { ...web, dependsOn: 'job:service_completed_successfully:false' };
    const shop = await UpdatedShop.open({
      db,
      job: { image: web.image },
      web: waiting,
      mail: { image: 'db:1' },
    });
    for (const name of ['shop-job-1', 'shop-mail-1']) await shop.engine.stopContainer(ctx, name);
    await shop.inspect();
    shop.isSlow = true;
    shop.pull(web.image, 'new');
    await shop.composeUp({ only: ['job', 'web'] });
    expect((await shop.updates()).map(runningIn)).toEqual([['db', 'web']]);
  });

  it('counts a container as running that the updater has stopped before it', async () => {
    const shop = await UpdatedShop.open();
    await shop.engine.stopContainer(ctx, 'shop-web-1');
    shop.isSlow = true;
    shop.pull(db.image, 'new');
    await shop.composeUp();
    expect((await shop.updates()).map(runningIn)).toEqual([['db', 'web']]);
  });

  it('is undone by a rollback, whose containers are no update, but the same update again is one', async () => {
    const shop = await UpdatedShop.open();
    const old = shop.engine.tags.get(web.image);
    shop.pull(web.image, 'new');
    await shop.composeUp();
    shop.engine.prune();
    expect(await shop.rollBack((await shop.updates())[0]!.name)).toBe('');
    expect(shop.engine.containers.get('shop-web-1')).toMatchObject({ imageId: old, isRunning: true });
    expect([shop.contents.get('files'), shop.urgentCount]).toEqual(['first', 1]);
    expect(await servicesOf(shop)).toEqual([['web']]);
    shop.pull(web.image, 'new');
    await shop.composeUp();
    expect(await servicesOf(shop)).toEqual([['web'], ['web']]);
  });

  furtherTest('after "down -v" is undone with the volume from the trash', async () => {
    const shop = await UpdatedShop.open();
    await shop.takeSnapshot('protected');
    shop.contents.set('files', 'last');
    await shop.composeDown();
    await shop.removeVolume('files');
    await shop.inspect();
    await shop.createVolume('files', '');
    shop.pull(web.image, 'new');
    await shop.composeUp();
    expect(await shop.rollBack((await shop.updates())[0]!.name)).toBe('');
    expect([shop.contents.get('data'), shop.contents.get('files')]).toEqual(['first', 'last']);
  });

  furtherTest('does not follow from the containers of a rollback that has failed', async () => {
    const shop = await UpdatedShop.open();
    for (const { image } of [db, web]) shop.pull(image, 'new');
    await shop.composeUp();
    shop.engine.failing = 'create shop-web-1';
    expect(await shop.rollBack((await shop.updates())[0]!.name)).toContain('repeat the command');
    expect(await servicesOf(shop)).toEqual([['db', 'web']]);
  });
});

describe('replicas that are removed one by one', () => {
  async function removeInTurn(...numbers: number[]): Promise<UpdatedShop> {
    const shop = await UpdatedShop.open({ db, web: { ...web, scale: 3 } });
    for (const number of numbers) await remove(shop, number).then(() => shop.inspect());
    return shop;
  }

  async function remove(shop: UpdatedShop, number: number): Promise<void> {
    await shop.engine.stopContainer(ctx, `shop-web-${String(number)}`);
    await shop.engine.remove(ctx, 'containers', `shop-web-${String(number)}`);
  }

  /** Returns the replicas that the rollback of an update would start. */
  async function update(shop: UpdatedShop, scale: number): Promise<string[]> {
    shop.edit({ web: { ...web, ...edited('new'), scale } });
    await shop.composeUp();
    const { containers } = (await shop.updates()).at(-1)!;
    return containers
      .flatMap(({ name, service, wasRunning }) => (service === 'web' && wasRunning ? name : []))
      .toSorted();
  }

  const all = ['shop-web-1', 'shop-web-2', 'shop-web-3'];

  it.for(sampleOf([1, 3]))('are all in the snapshot of an update to %i of them', async (scale) => {
    const shop = await removeInTurn(2, 1, 3);
    shop.wait(HOUR_MS);
    expect(await update(shop, scale)).toEqual(all);
  });

  it('are all in it if the update follows the last removal at once', async () => {
    const shop = await removeInTurn(1, 2);
    await remove(shop, 3);
    expect(await update(shop, 3)).toEqual(all);
  });

  it('are not in it if the service was scaled down', async () => {
    expect(await update(await removeInTurn(3, 2), 1)).toEqual(['shop-web-1']);
  });

  it('are not in it if the service was scaled down long before a "down"', async () => {
    const shop = await removeInTurn(3, 2);
    shop.wait(HOUR_MS);
    await shop.composeDown();
    await shop.inspect();
    expect(await update(shop, 3)).toEqual(['shop-web-1']);
  });
});

describe('no writer is held', () => {
  it('for a restart, or an "up" that changes nothing', async () => {
    const shop = await UpdatedShop.open();
    await shop.engine.restartContainer(ctx, 'shop-db-1');
    await shop.restart();
    await shop.composeUp();
    expect([shop.urgentCount, await shop.updates()]).toEqual([0, []]);
  });

  it.for([
    ['with updates=none', { updates: 'none' }],
    ['after the end of the protection', null],
  ] as const)('%s, and a new protection makes no past update one', async ([, options]) => {
    const shop = await UpdatedShop.open();
    await shop.protect(options);
    shop.pull(web.image, 'new');
    await shop.composeUp();
    await shop.inspect();
    await shop.protect({});
    expect([shop.urgentCount, await shop.updates()]).toEqual([0, []]);
  });

  furtherTest('for a run of the present image that has come before', async () => {
    const shop = await UpdatedShop.open();
    for (let night = 1; night <= 3; night += 1) await shop.composeRun('web');
    expect([shop.urgentCount, await shop.updates()]).toEqual([1, []]);
  });
});

describe('"compose run"', () => {
  it('with a new image and the "up" after it are one update, with the data from before both', async () => {
    const shop = await UpdatedShop.open();
    shop.pull(web.image, 'new');
    await shop.composeRun('web');
    shop.wait(HOUR_MS / 2);
    await shop.composeUp();
    const manifests = await shop.updates();
    expect(manifests).toMatchObject([{ update: { services: ['web'], isLate: false } }]);
    expect(shop.dataOf(manifests[0]!)).toEqual(['first', 'first']);
    await untilTrue(() => shop.urgent.size === 0);
  });

  furtherTest('of a service without a container is an update once for each image', async () => {
    const shop = await UpdatedShop.open({ db, web, job: { image: 'job', profiles: ['jobs'] } }, {}, ['job']);
    const counts: number[] = [];
    for (const version of ['first', 'first', 'first', 'second', 'second']) {
      shop.wait(24 * HOUR_MS);
      shop.pull('job', version);
      await shop.composeRun('job');
      counts.push((await shop.updates()).length);
    }
    expect(counts).toEqual([1, 1, 1, 2, 2]);
  });

  it('with other variables each night is an update once for each edit', async () => {
    const shop = await UpdatedShop.open();
    const counts: number[] = [];
    for (const night of [1, 2, 3, 4]) {
      shop.wait(24 * HOUR_MS);
      if (night === 3) shop.edit({ web: { ...web, ...edited('new') } });
      await shop.composeRun('web', [`NIGHT=${String(night)}`]);
      counts.push((await shop.updates()).length);
    }
    expect(counts).toEqual([0, 0, 1, 1]);
  });

  furtherTest('of a job is no second update in the night after that of its image', async () => {
    const shop = await UpdatedShop.open({ db, web, job: { ...web, profiles: ['jobs'] } }, {}, ['job']);
    shop.pull(web.image, 'new');
    await shop.composeUp();
    shop.wait(12 * HOUR_MS);
    await shop.composeRun('job');
    expect(await servicesOf(shop)).toEqual([['web']]);
  });

  it('makes the snapshot of an up with its image late, if that follows hours later', async () => {
    const shop = await UpdatedShop.open();
    shop.pull(web.image, 'new');
    await shop.composeRun('web');
    shop.wait(2 * HOUR_MS);
    await shop.composeUp();
    expect((await shop.updates()).map(({ update }) => update?.isLate)).toEqual([false, true]);
  });

  furtherTest('is an update again after a rollback', async () => {
    const shop = await UpdatedShop.open();
    shop.pull(web.image, 'new');
    for (let count = 1; count <= 2; count += 1) await shop.composeRun('web');
    expect(await shop.rollBack((await shop.updates())[0]!.name)).toBe('');
    shop.pull(web.image, 'new');
    await shop.composeRun('web');
    expect((await shop.updates()).map((one) => shop.dataOf(one)[0])).toEqual(['first', 'first']);
  });
});

describe('after the update of one service, that of another one', () => {
  it.for<[string, number, (shop: UpdatedShop) => unknown]>([
    ['belongs to it if nothing is in between', 1, () => undefined],
    ['belongs to it after a restart of the plugin', 1, (shop) => shop.restart()],
    [
      'is a new one after a pause',
      2,
      (shop) => {
        shop.wait(HOUR_MS / 6);
      },
    ],
    [
      'is a new one if the clock was set back',
      2,
      (shop) => {
        shop.wait(-HOUR_MS);
      },
    ],
    ['is a new one after a pull', 2, (shop) => shop.pull(web.image, 'newer')],
    [
      'is a new one after an edit',
      2,
      (shop) => {
        shop.edit({ web: { ...web, ...edited('new') } });
      },
    ],
    ['is a new one after a snapshot by hand', 2, (shop) => shop.takeSnapshot('between')],
  ])('%s', async ([, count, between]) => {
    const shop = await UpdatedShop.open();
    const [newDb] = [db, web].map(({ image }) => shop.pull(image, 'new'));
    await shop.composeUp({ only: ['db'] });
    await between(shop);
    await shop.composeUp();
    const manifests = await shop.updates();
    expect(manifests.map((one) => shop.dataOf(one)[0])).toEqual(['first', newDb].slice(0, count));
    expect(manifests.flatMap(({ update }) => update?.services)).toEqual(['db', 'web']);
  });
});

it('reads each container of an update at its start, but inspects the project only after the last one', async () => {
  const shop = await UpdatedShop.open({ db, one: web, two: web });
  shop.isSlow = true;
  const { definitions, tracker } = shop.tracking;
  const former = [...shop.engine.containers.values()].map(({ id }) => id);
  const started = { capture: new Set<number>(), inspect: new Set<number>() };
  const note = (call: keyof typeof started) => {
    const containers = [...shop.engine.containers.values()];
    const count = containers.filter(({ id, isRunning }) => isRunning && !former.includes(id)).length;
    if (count > 0) started[call].add(count);
  };
  const [capture, inspect] = [definitions.capture.bind(definitions), tracker.inspect.bind(tracker)];
  using _capture = vi.spyOn(definitions, 'capture').mockImplementation((...given) => {
    note('capture');
    return capture(...given);
  });
  using _inspect = vi.spyOn(tracker, 'inspect').mockImplementation((...given) => {
    note('inspect');
    return inspect(...given);
  });
  await shop.composeUp({ recreates: true });
  expect(started).toEqual({ capture: new Set([1, 2, 3]), inspect: new Set([3]) });
});
