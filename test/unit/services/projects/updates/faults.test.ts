/** The snapshot of an update is true, or it says so: under delays, failures and crashes. */
import { describe, expect, it, vi } from 'vitest';
import { findFailedUpdate } from '../../../../../src/services/projects/health/failed-updates.js';
import { describeFailedUpdate } from '../../../../../src/services/projects/health/finding.js';
import { AppError } from '../../../../../src/errors.js';
import type { FailPoint } from '../../../../../src/lib/fail-points.js';
import {
  COMPOSE_FILE,
  db,
  HOUR_MS,
  UpdatedShop,
  web,
} from '../../../../fakes/services/projects/updated-shop.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { untilTrue } from '../../../../support/eventually.js';
import { furtherTest, isInSample, sampleOf } from '../../../../support/exhaustive.js';

const problemsOf = async (shop: UpdatedShop) =>
  [
    ...describeFailedUpdate('shop', await findFailedUpdate(shop.tracking.store, 'shop')),
    ...(await shop.service.problems.all(ctx)),
  ].map(({ what }) => what);
const failFully = () => Promise.reject(new AppError('no_space', 'pool default is full'));

/** Whatever waits for `passed` goes on after `open`. */
function createGate() {
  const [reached, opened] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
  return {
    reached: reached.promise,
    pass() {
      reached.resolve(undefined);
      return opened.promise;
    },
    open() {
      opened.resolve(undefined);
    },
  };
}

describe('a snapshot is late', () => {
  /** Runs an update whose containers all start before the writers are held. */
  async function overtake(shop: UpdatedShop, update: () => Promise<void>): Promise<void> {
    const gate = createGate();
    shop.beforeHold = () => gate.pass();
    [shop.awaitsHolds, shop.awaitsJudge] = [false, false];
    shop.pull(web.image, 'new');
    await update();
    gate.open();
    await shop.judged();
  }

  it.for(['composeUp', 'composeRun'] as const)('if a container of %s has started first', async (command) => {
    const shop = await UpdatedShop.open();
    await overtake(shop, () => (command === 'composeUp' ? shop.composeUp() : shop.composeRun('web')));
    const manifests = await shop.updates();
    expect(manifests).toMatchObject([{ state: 'complete', update: { isLate: true } }]);
    expect(shop.dataOf(manifests[0]!)).toEqual([...shop.contents.values()]);
    expect(await problemsOf(shop)).toEqual([]);
  });

  it('if a container has a process, although the engine has not noted its start', async () => {
    const shop = await UpdatedShop.open();
    shop.beforeHold = () => {
      shop.beginProcess([...shop.engine.containers.values()].at(-1)!.id);
    };
    shop.pull(web.image, 'new');
    await shop.composeUp();
    expect(await shop.updates()).toMatchObject([{ update: { isLate: true } }]);
  });

  it('if an earlier container of the update has started without events', async () => {
    const shop = await UpdatedShop.open();
    for (const { image } of [db, web]) shop.pull(image, 'new');
    shop.reports = false;
    await shop.composeUp({ only: ['db'] });
    shop.reports = true;
    await shop.composeUp();
    expect(await shop.updates()).toMatchObject([{ update: { services: ['db', 'web'], isLate: true } }]);
  });
});

it.for([
  ['is kept if it has not changed', -HOUR_MS, 1, 'settings'],
  ['is left out if it is new, and the snapshot is late', 0, 0, 'settings'],
  ['is kept if only a log is new', 0, 1, 'app.log'],
  ['is left out if the journal of a store is new', 0, 0, '000003.log'],
] as const)(
  'a small directory that is copied after the start of the update %s',
  async ([, offsetMs, count, name]) => {
    const file = `/srv/shop/${name}`;
    const shop = await UpdatedShop.open({ db, web: { ...web, volumes: [`${file}:/settings`] } });
    shop.disk.files.set(file, 'text');
    await shop.inspect();
    const gate = createGate();
    const read = shop.disk.readTree.bind(shop.disk);
    vi.spyOn(shop.disk, 'readTree').mockImplementationOnce(async (...args) => {
      await gate.pass();
      const { items, realPath } = await read(...args);
      const mtime = new Date(Date.now() + offsetMs);
      return { realPath, items: items!.map((item) => ({ ...item, entry: { ...item.entry, mtime } })) };
    });
    shop.awaitsJudge = false;
    shop.pull(web.image, 'new');
    await shop.composeUp();
    gate.open();
    await shop.judged();
    const [manifest] = await shop.updates();
    expect(manifest?.directories).toHaveLength(count);
    expect(manifest?.update?.isLate).toBe(count === 0);
    expect(manifest?.notes.filter((note) => note.includes('may have changed it'))).toHaveLength(1 - count);
  },
);

describe('while the plugin is too busy to judge containers', () => {
  it.for<[string, (shop: UpdatedShop) => Promise<unknown>]>([
    ['a migration', (shop) => shop.composeRun('web')],
    [
      'a container that is replaced again',
      (shop) => shop.composeUp().then(() => shop.pull(web.image, 'third')),
    ],
  ])('the snapshot is still from before %s', async ([, first]) => {
    const shop = await UpdatedShop.open();
    const gate = createGate();
    const { tracker } = shop.tracking;
    const inspect = tracker.inspect.bind(tracker);
    vi.spyOn(tracker, 'inspect').mockImplementation((...args) => gate.pass().then(() => inspect(...args)));
    shop.awaitsJudge = false;
    await shop.replace('shop-db-1');
    await gate.reached;
    shop.contents.set('data', 'first');
    shop.pull(web.image, 'second');
    await first(shop);
    await shop.composeUp();
    gate.open();
    await shop.judged();
    const [manifest] = await shop.updates();
    expect(manifest?.update).toMatchObject({ services: ['web'], isLate: false });
    expect(shop.dataOf(manifest!)[1]).toBe('first');
    expect(shop.dataOf(manifest!)[0]).not.toBe('migrated');
    await untilTrue(() => shop.urgent.size === 0);
  });

  it('the snapshot is from before a new database, although the migration after it is judged first', async () => {
    const shop = await UpdatedShop.open();
    const gate = createGate();
    const { store } = shop.tracking;
    const list = store.list.bind(store);
    vi.spyOn(store, 'list').mockImplementationOnce((project) => gate.pass().then(() => list(project)));
    shop.awaitsJudge = false;
    await shop.composeRun('web');
    await gate.reached;
    for (const { image } of [db, web]) shop.pull(image, 'new');
    // The reading at its start comes too early to see the database.
    vi.spyOn(shop.tracking.definitions, 'capture').mockResolvedValueOnce(null);
    await shop.composeUp({ only: ['db'] });
    const newDb = shop.contents.get('data');
    await shop.composeRun('web');
    // The run that waits must not see the database either.
    vi.spyOn(shop.tracking.tracker, 'inspect').mockResolvedValueOnce(null);
    gate.open();
    await shop.judged();
    const manifests = await shop.updates();
    expect(manifests).toMatchObject([{ update: { services: ['web', 'db'], isLate: false } }]);
    expect(shop.dataOf(manifests[0]!)[0]).not.toBe(newDb);
  });
});

describe('two pieces of work at the same time', () => {
  it('do not take a manifest that is being written for one whose captures are lost', async () => {
    const shop = await UpdatedShop.open();
    const { definitions, store, tracker } = shop.tracking;
    const [inspected, saved] = [createGate(), createGate()];
    const [inspect, save, list] = [
      tracker.inspect.bind(tracker),
      store.save.bind(store),
      store.list.bind(store),
    ];
    vi.spyOn(tracker, 'inspect').mockImplementationOnce((...args) =>
      inspect(...args).finally(() => inspected.pass()),
    );
    vi.spyOn(store, 'save').mockImplementationOnce((manifest) => save(manifest).then(() => saved.pass()));
    shop.awaitsJudge = false;
    await shop.replace('shop-db-1');
    await inspected.reached;
    shop.pull(web.image, 'new');
    await shop.composeUp();
    const capturing = definitions.capture(ctx, 'shop');
    await saved.reached;
    inspected.open();
    // The plugin has had the time for the same reads.
    for (let count = 1; count <= 3; count += 1) await list('shop');
    saved.open();
    await capturing;
    await shop.judged();
    expect(await shop.updates()).toMatchObject([{ state: 'complete', update: { isLate: false } }]);
  });

  it('do not bring back a snapshot that is removed while its update goes on', async () => {
    const shop = await UpdatedShop.open();
    const [newDb] = [db, web].map(({ image }) => shop.pull(image, 'new'));
    await shop.composeUp({ only: ['db'] });
    const [first] = await shop.updates();
    const { locks } = shop.service;
    await locks.run(ctx, 'shop', () => Promise.resolve());
    const gate = createGate();
    const { store } = shop.service.deps;
    const save = store.saveIfStill.bind(store);
    vi.spyOn(store, 'saveIfStill').mockImplementationOnce((...args) => gate.pass().then(() => save(...args)));
    shop.awaitsJudge = false;
    shop.wait(5000);
    await shop.composeUp();
    await gate.reached;
    await shop.service.remove(ctx, 'shop', first!.name);
    gate.open();
    await shop.judged();
    const manifests = await shop.updates();
    expect(manifests).toMatchObject([{ state: 'complete', update: { services: ['web'], isLate: false } }]);
    expect(shop.dataOf(manifests[0]!)).toEqual([newDb, 'first']);
  });

  it('do not block each other if a one-off comes with a file that cannot be parsed', async () => {
    const shop = await UpdatedShop.open();
    const { definitions } = shop.tracking;
    const gate = createGate();
    const read = definitions.withPresentFiles.bind(definitions);
    const spy = vi.spyOn(definitions, 'withPresentFiles');
    spy.mockImplementationOnce(async (caller, definition) => {
      await gate.pass();
      const contents = {
        ...definition.deployment.contents!,
        unparsed: [{ path: COMPOSE_FILE, reason: 'large' }],
      };
      return read(caller, { ...definition, deployment: { ...definition.deployment, contents } });
    });
    shop.awaitsJudge = false;
    shop.pull(web.image, 'new');
    await shop.composeRun('web');
    await gate.reached;
    await shop.composeUp();
    const capturing = definitions.capture(ctx, 'shop');
    gate.open();
    await capturing;
    await shop.judged();
    expect(await shop.updates()).toMatchObject([{ state: 'complete', update: { isLate: false } }]);
  });
});

describe('an update without a snapshot of its data', () => {
  async function failUpdate(): Promise<UpdatedShop> {
    const shop = await UpdatedShop.open();
    shop.beforeCommit = (volume) => (volume === 'files' ? failFully() : undefined);
    shop.pull(web.image, 'new');
    await shop.composeUp();
    shop.beforeCommit = () => undefined;
    return shop;
  }

  it('keeps the former containers, leaves no part of the data, and is a problem', async () => {
    const shop = await failUpdate();
    expect(await shop.updates()).toMatchObject([
      {
        state: 'complete',
        update: { isLate: true, failure: 'pool default is full' },
        containers: [{ service: 'db' }, { image: { id: shop.pull(web.image, 'first') } }],
        volumes: [{ lacksSnapshot: true }, { lacksSnapshot: true }],
      },
    ]);
    expect([...shop.snapshots.values()].flat()).toEqual([]);
    expect(await problemsOf(shop)).toEqual([
      expect.stringMatching(/^the update of web at .* has no snapshot of its data: pool default is full$/),
    ]);
    await untilTrue(() => shop.urgent.size === 0);
  });

  it.for<[string, (shop: UpdatedShop) => unknown]>(
    sampleOf([
      ['a snapshot by hand', (shop) => shop.takeSnapshot('fine')],
      ['a failover to another host', (shop) => shop.tracking.store.forget('shop')],
      ['the next update', (shop) => shop.replace('shop-web-1', { Env: ['NEW=1'] })],
      ['a rollback', async (shop) => shop.rollBack((await shop.updates())[0]!.name, true)],
      [
        'a day',
        (shop) => {
          shop.wait(25 * HOUR_MS);
        },
      ],
    ]),
  )('is no problem after %s', async ([, end]) => {
    const shop = await failUpdate();
    await end(shop);
    expect(await problemsOf(shop)).toEqual([]);
  });

  it('is also one whose writers cannot be held', async () => {
    const shop = await UpdatedShop.open();
    shop.beforeHold = failFully;
    shop.pull(web.image, 'new');
    await shop.composeUp();
    expect(await problemsOf(shop)).toEqual([expect.stringContaining('pool default is full')]);
  });

  it.for(['the plugin does not run', 'the events are lost'])('is also one while %s', async (fault) => {
    const shop = await UpdatedShop.open();
    const file = btoa(shop.disk.files.get(COMPOSE_FILE)!);
    shop.edit({ web: { ...web, environment: ['NEW=1'] } });
    shop.reports = false;
    if (fault === 'the events are lost') await shop.composeUp().then(() => shop.inspect());
    else await shop.restart(() => shop.composeUp());
    const manifests = await shop.updates();
    expect(manifests).toMatchObject([{ update: { services: ['web'], isLate: true } }]);
    expect(manifests[0]?.deployment.files.map(({ copy }) => copy?.base64)).toContain(file);
    expect(await problemsOf(shop)).toEqual([expect.stringContaining('noticed it too late')]);
  });
});

describe('a one-off that has run while the plugin was down', () => {
  it('begins an update without data, which the following "up" joins', async () => {
    const shop = await UpdatedShop.open();
    shop.pull(web.image, 'new');
    shop.reports = false;
    await shop.restart(() => shop.composeRun('web'));
    shop.reports = true;
    await shop.composeUp();
    const manifests = await shop.updates();
    expect(manifests).toMatchObject([{ update: { services: ['web'], isLate: true } }]);
    expect(shop.dataOf(manifests[0]!)).toEqual([undefined, undefined]);
  });

  it('is no update if Compose names its image by the digest for one platform', async () => {
    const shop = await UpdatedShop.open();
    shop.labelOfImage = (id) => `digest of ${id}`;
    await shop.composeUp({ recreates: true });
    shop.reports = false;
    await shop.restart(() => shop.composeRun('web'));
    expect(await shop.updates()).toEqual([]);
  });

  it('is no update if it is a job, also one from before the last update', async () => {
    const shop = await UpdatedShop.open();
    await shop.composeRun('web');
    shop.pull(web.image, 'new');
    await shop.composeUp();
    const before = await shop.updates();
    shop.wait(HOUR_MS);
    shop.reports = false;
    await shop.restart(() => shop.composeRun('web'));
    expect(await shop.updates()).toEqual(before);
  });
});

it('reports that the snapshot of an update cannot be used, although a scheduled one has followed', async () => {
  const shop = await UpdatedShop.open();
  shop.pull(web.image, 'new');
  await shop.composeUp();
  const { name } = (await shop.updates())[0]!;
  shop.wait(HOUR_MS);
  await shop.service.snapshot(ctx, { project: 'shop', periods: ['hourly'] });
  await shop.settled();
  shop.snapshots.get('data')!.shift();
  expect(await problemsOf(shop)).toEqual([expect.stringContaining(`data@${name} was removed`)]);
});

furtherTest('gives each update its snapshot while that of an earlier one is still being saved', async () => {
  const shop = await UpdatedShop.open();
  const gate = createGate();
  shop.beforeCommit = () => gate.pass();
  shop.awaitsJudge = false;
  // The tracker is busy with other projects.
  vi.spyOn(shop.tracking.tracker, 'onEvent').mockReturnValue();
  const images = [shop.engine.tags.get(web.image)];
  for (const version of ['second', 'third', 'fourth']) {
    images.push(shop.pull(web.image, version));
    await shop.composeUp();
    await gate.reached;
    await untilTrue(async () => (await shop.updates()).length === images.length - 1);
  }
  gate.open();
  await shop.judged();
  const found = (await shop.updates()).map((one) => [
    one.containers[1]?.image.id,
    shop.dataOf(one)[1],
    one.update?.isLate,
  ]);
  expect(found).toEqual([
    [images[0], 'first', false],
    [images[1], images[1], false],
    [images[2], images[2], false],
  ]);
});

it('completes the snapshot of an update after the engine has failed once', async () => {
  const shop = await UpdatedShop.open();
  const gate = createGate();
  shop.beforeCommit = () => gate.pass();
  shop.awaitsJudge = false;
  shop.pull(web.image, 'new');
  await shop.composeUp();
  await gate.reached;
  vi.spyOn(shop.tracking.tracker, 'placesOf').mockRejectedValueOnce(new AppError('unavailable', 'no engine'));
  gate.open();
  await untilTrue(async () => (await shop.updates())[0]?.state === 'complete');
  const manifests = await shop.updates();
  expect(manifests).toMatchObject([{ update: { isLate: false } }]);
  expect(shop.dataOf(manifests[0]!)).toEqual(['first', 'first']);
});

it('a plugin that is killed in an update leaves a true snapshot or a problem, with the former images', async () => {
  for (let count = 1; ; count += 1) {
    if (!isInSample(count)) continue;
    const shop = await UpdatedShop.open();
    const former = [db, web].map(({ image }) => ({ image: { id: shop.engine.tags.get(image) } }));
    const reached: FailPoint[] = [];
    shop.host.atPoint = (point) => reached.push(point) === count;
    shop.isSlow = true;
    for (const { image } of [db, web]) shop.pull(image, 'new');
    await shop.composeUp();
    if (reached.length < count) {
      expect(reached).toContain('after update was noticed');
      expect(reached).toContain('after update has committed its captures');
      return;
    }
    await shop.restart();
    const manifests = await shop.updates();
    const point = `${String(count)}: ${reached.at(-1)!}`;
    expect(manifests, point).toMatchObject([{ state: 'complete', containers: former }]);
    const isTrue = manifests[0]?.update?.isLate === false;
    expect(shop.dataOf(manifests[0]!), point).toEqual(isTrue ? ['first', 'first'] : [undefined, undefined]);
    expect(await problemsOf(shop), point).toHaveLength(isTrue ? 0 : 1);
  }
}, 120_000);

it('scans no directory while an update waits for its snapshot, also if that has begun after the inspection', async () => {
  const shop = await UpdatedShop.open();
  const capture = Promise.withResolvers<undefined>();
  const wait = vi.spyOn(shop.tracking.pauses, 'awaitAllUrgent');
  wait.mockResolvedValueOnce().mockReturnValue(capture.promise);
  const inspecting = shop.tracking.tracker.inspect(ctx, 'shop', { scans: true });
  const list = vi.spyOn(shop.engine, 'list');
  const hasBegunToScan = () =>
    list.mock.calls.some(([, , filters]) => filters?.['driver']?.includes('local'));
  await untilTrue(() => wait.mock.calls.length === 2);
  expect(hasBegunToScan()).toBe(false);
  capture.resolve(undefined);
  await inspecting;
  expect(hasBegunToScan()).toBe(true);
});
