/** How long the snapshots of updates and their images stay. */
import { describe, expect, it, vi } from 'vitest';
import { AppError } from '../../../../../src/errors.js';
import { UpdateImages } from '../../../../../src/services/projects/updates/images.js';
import { db, HOUR_MS, UpdatedShop, web } from '../../../../fakes/services/projects/updated-shop.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { eventually } from '../../../../support/eventually.js';
import { furtherTest, sampleOf } from '../../../../support/exhaustive.js';

const listed = async (shop: UpdatedShop) => (await shop.service.list(ctx, 'shop'))!.snapshots;

/** Applies an update, waits for the removal of older snapshots, and returns the name of its own. */
async function update(shop: UpdatedShop, pauseMs = 24 * HOUR_MS): Promise<string> {
  shop.wait(pauseMs);
  shop.edit({ db: { ...db, environment: [`TIME=${String(Date.now())}`] } });
  await shop.composeUp();
  await shop.service.locks.run(ctx, 'shop', () => Promise.resolve());
  return (await shop.updates()).at(-1)!.name;
}

describe('the snapshots of updates', () => {
  const open = () => UpdatedShop.open({ db, web }, { updates: '1' });
  const namesOf = async (shop: UpdatedShop) => (await listed(shop)).map(({ name }) => name);

  it('expire by their number, but not the first of the last series', async () => {
    const shop = await open();
    await shop.takeSnapshot('manual');
    const [first, , third] = [await update(shop), await update(shop, HOUR_MS), await update(shop, HOUR_MS)];
    expect((await listed(shop)).map(({ name, whyKept }) => [name, ...whyKept])).toEqual([
      ['manual', 'never expires'],
      [first, 'before the last series of updates'],
      [third, 'update 1 of 1', 'newest usable'],
    ]);
    const next = await update(shop);
    expect(await namesOf(shop)).toEqual(['manual', next]);
    expect(shop.snapshots.get('data')?.map(({ snapshot }) => snapshot.name)).toEqual(['manual', next]);
  });

  it('that cannot be used do not push out the last usable one', async () => {
    const shop = await open();
    const usable = await update(shop);
    const built = shop.pull(web.image, 'built');
    await shop.composeUp();
    shop.pull(web.image, 'built again');
    shop.engine.images.delete(built);
    await update(shop);
    const snapshots = await listed(shop);
    expect(snapshots).toMatchObject([{ usable: 'yes' }, { usable: 'no' }]);
    expect(snapshots[0]?.name).not.toBe(usable);
  });

  it('that have no data do not push out the last one with data', async () => {
    const shop = await open();
    const whole = await update(shop);
    shop.beforeCommit = () => Promise.reject(new AppError('no_space', 'pool default is full'));
    await update(shop);
    const last = await update(shop);
    expect(await namesOf(shop)).toEqual([whole, last]);
  });

  it('keep the last one before a volume was emptied', async () => {
    const shop = await open();
    const full = await update(shop);
    shop.usedBytes = 2 ** 20;
    for (let count = 1; count <= 3; count += 1) await update(shop);
    expect(await namesOf(shop)).toContain(full);
    expect(await namesOf(shop)).toHaveLength(3);
  });

  it('keep the last one of a volume that was replaced, as long as that volume exists', async () => {
    const shop = await open();
    const former = await update(shop);
    await shop.downWithVolumes();
    await shop.engine.create(ctx, 'networks', 'shop_default', {});
    for (const name of ['data', 'files']) await shop.createVolume(name, 'new');
    await shop.composeUp();
    await update(shop);
    expect(await namesOf(shop)).toContain(former);
    const { trashService } = shop.process;
    for (const { id } of trashService.list()) await trashService.remove(ctx, id, { now: true });
    await update(shop);
    expect(await namesOf(shop)).not.toContain(former);
  });

  it('all stay after updates=none', async () => {
    const shop = await UpdatedShop.open();
    const names = [await update(shop), await update(shop)];
    await shop.protect({ updates: 'none' });
    await update(shop);
    expect(await namesOf(shop)).toEqual(names);
  });
});

describe('the former image', () => {
  /** Waits until exactly these images have pins, and these the tags of the plugin. */
  const expectKept = (shop: UpdatedShop, pinned: readonly string[], tagged: readonly string[]) =>
    eventually(async () => {
      const { pins, tags } = shop.engine;
      expect([...pins.values()].flatMap((one) => [...one])).toEqual(pinned);
      const own = await shop.engine.tagsOf(ctx, '0.openebs/kept');
      expect(new Set(own.map((tag) => tags.get(tag)))).toEqual(new Set(tagged));
    });

  async function open() {
    const shop = await UpdatedShop.open();
    const [ofDb = '', first = ''] = [db, web].map(({ image }) => shop.engine.tags.get(image));
    await expectKept(shop, [], [ofDb, first]);
    return { shop, ofDb, first };
  }

  it('gets its tag only once', async () => {
    const { shop } = await open();
    const tag = vi.spyOn(shop.engine, 'tag');
    await shop.takeSnapshot('manual');
    expect(tag).not.toHaveBeenCalled();
  });

  it('has a pin from the pull on, and survives a prune of everything', async () => {
    const { first, ofDb, shop } = await open();
    const second = shop.pull(web.image, 'second');
    await expectKept(shop, [first], [ofDb, first, second]);
    await shop.replace('shop-web-1');
    shop.engine.pruneAll();
    await expectKept(shop, [first], [ofDb, first, second]);
    expect(await listed(shop)).toMatchObject([{ usable: 'yes' }]);
  });

  it('has a pin while the snapshot is still being taken, if the file names another tag', async () => {
    const { first, ofDb, shop } = await open();
    const held = Promise.withResolvers<undefined>();
    shop.beforeHold = () => held.promise;
    shop.pull('web:2', '');
    shop.edit({ web: { ...web, image: 'web:2' } });
    const updating = shop.composeUp();
    await expectKept(shop, [first], [ofDb, first]);
    held.resolve(undefined);
    await updating;
  });

  it('has a pin from the stop signal on, and survives a prune between "down" and the update', async () => {
    const { first, ofDb, shop } = await open();
    const signal = (name: string, number: string) => {
      const { id: actorId, spec } = shop.engine.containers.get(name)!;
      shop.report({
        type: 'container',
        action: 'kill',
        actorId,
        attributes: { ...spec.Labels, name, signal: number },
      });
    };
    signal('shop-db-1', '1');
    signal('shop-web-1', '15');
    await expectKept(shop, [first], [ofDb, first]);
    signal('shop-db-1', '9');
    await expectKept(shop, [first, ofDb], [ofDb, first]);
    await shop.composeDown();
    await shop.protect({ updates: '3' });
    shop.engine.pruneAll();
    await shop.engine.create(ctx, 'networks', 'shop_default', {});
    shop.pull(db.image, 'first');
    const second = shop.pull(web.image, 'second');
    await shop.composeUp();
    await expectKept(shop, [first], [ofDb, first, second]);
    expect(await listed(shop)).toMatchObject([{ usable: 'yes' }]);
  });

  it('can be pulled again if a prune was quicker than its pin', async () => {
    const { first, shop } = await open();
    await shop.composeDown();
    shop.engine.images.delete(first);
    shop.pull(web.image, 'second');
    await shop.composeUp();
    const [snapshot] = await listed(shop);
    expect(snapshot?.blockers.join()).toMatch(new RegExp(`"docker pull \\S+@${first}"`));
    expect(snapshot?.pullable).toContain(`web@${first}`);
    shop.engine.images.set(first, {});
    expect(await listed(shop)).toMatchObject([{ usable: 'yes' }]);
  });

  it.for(
    sampleOf([
      ['has no digest', () => ({})],
      ['was loaded into the containerd store', (id: string) => ({ RepoDigests: [`web@${id}`] })],
      [
        'was built there',
        (id: string) => ({ RepoDigests: [`web@${id}`], Identity: { Build: [{ Ref: 'a' }] } }),
      ],
    ] as const),
  )('has a pin while it runs if it is one that %s', async ([, factsOf]) => {
    const { first, ofDb, shop } = await open();
    const built = shop.pull(web.image, 'built');
    shop.engine.imageFacts.set(built, factsOf(built));
    await shop.composeUp();
    await shop.service.remove(ctx, 'shop', (await shop.updates())[0]!.name);
    await expectKept(shop, [built], [ofDb, built]);
    for (const name of [...shop.engine.containers.keys()]) shop.engine.containers.delete(name);
    shop.engine.pruneAll();
    expect([built, first].map((id) => shop.engine.images.has(id))).toEqual([true, false]);
  });

  it('has no pin while it runs if the classic image store has pulled it', async () => {
    const { ofDb, shop } = await open();
    const pulled = shop.pull(web.image, 'pulled');
    shop.engine.imageFacts.set(pulled, { RepoDigests: ['web@sha256:1'] });
    await shop.composeUp();
    await shop.service.remove(ctx, 'shop', (await shop.updates())[0]!.name);
    await expectKept(shop, [], [ofDb, pulled]);
  });

  furtherTest('gets its pin back after a user has stopped that', async () => {
    const { first, ofDb, shop } = await open();
    const second = shop.pull(web.image, 'second');
    await shop.composeUp();
    await expectKept(shop, [first], [ofDb, first, second]);
    const [name = ''] = shop.engine.pins.keys();
    shop.engine.pins.delete(name);
    // A check that is left from the update would bring it back too.
    const check = vi.spyOn(UpdateImages.prototype, 'check');
    shop.report({ type: 'container', action: 'die', actorId: 'pin', attributes: { name } });
    expect(check).toHaveBeenCalledWith('shop');
    await expectKept(shop, [first], [ofDb, first, second]);
  });

  furtherTest(
    'loses its pin with the next update, also if the pin of another image cannot start',
    async () => {
      const { first, ofDb, shop } = await open();
      const second = shop.pull(web.image, 'second');
      await shop.composeUp();
      await expectKept(shop, [first], [ofDb, first, second]);
      vi.spyOn(shop.engine, 'startPin').mockRejectedValue(new AppError('internal', 'duplicate mount point'));
      const third = shop.pull(web.image, 'third');
      await shop.composeUp();
      await expectKept(shop, [], [ofDb, first, second, third]);
    },
  );

  it('loses its pin with the next update, and its tag with its snapshot', async () => {
    const { first, ofDb, shop } = await open();
    const second = shop.pull(web.image, 'second');
    await shop.composeUp();
    const third = shop.pull(web.image, 'third');
    await shop.composeUp();
    await expectKept(shop, [second], [ofDb, first, second, third]);
    const [older, newer] = await shop.updates();
    await shop.service.remove(ctx, 'shop', newer!.name);
    await expectKept(shop, [first], [ofDb, first, third]);
    await shop.service.remove(ctx, 'shop', older!.name);
    await expectKept(shop, [], [ofDb, third]);
  });

  furtherTest('gives its pin to the newer one after a rollback', async () => {
    const { first, ofDb, shop } = await open();
    const second = shop.pull(web.image, 'second');
    await shop.composeUp();
    await shop.rollBack((await shop.updates())[0]!.name);
    await expectKept(shop, [second], [ofDb, first, second]);
  });

  it.for(sampleOf(['runs', 'does not run']))(
    'loses its pin if the protection ends while the plugin %s',
    async (state) => {
      const { first, ofDb, shop } = await open();
      const second = shop.pull(web.image, 'second');
      await shop.composeUp();
      await expectKept(shop, [first], [ofDb, first, second]);
      const { store } = shop.tracking;
      const unprotected = { ...(await store.findState('shop'))!, protection: undefined };
      await (state === 'runs'
        ? shop.protect(null)
        : shop.restart(() => store.saveState('shop', unprotected)));
      await expectKept(shop, [], [ofDb, first]);
    },
  );
});
