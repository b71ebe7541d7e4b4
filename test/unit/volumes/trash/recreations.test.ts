/** The volume `db` is removed, and created again. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { activeReplica } from '../../../../src/volumes/records/volume.js';
import { createVolumeHost, ctx } from '../../../fakes/volume-host.js';

type Options = Record<string, string>;
const FIRST = { size: '1G', fs: 'ext4' };

async function removed(composeOptions: Options | null = FIRST) {
  const host = createVolumeHost('auto');
  host.changed = { trashKeepMs: 3_600_000, targetAddress: '0.0.0.0' };
  const plugin = await host.start();
  onTestFinished(async () => {
    vi.restoreAllMocks();
    plugin.die();
    await host.close();
  });
  const { deps, service } = plugin;
  service.recreations.useComposeOptions(() => Promise.resolve(composeOptions));
  const create = async (options: Options) => {
    await service.create(ctx, 'db', options);
    await service.mount(ctx, 'db', 'app');
    const volume = deps.records.volume('db')!;
    await service.unmount(ctx, 'db', 'app');
    return volume;
  };
  const remove = () => service.remove(ctx, 'db');
  const { id } = await create(FIRST);
  await remove();
  return { create, id, remove, trash: plugin.trashService };
}

it('is the same volume, resized, if Compose has changed nothing but a larger size', async () => {
  const { create, id, trash } = await removed();
  const volume = await create({ ...FIRST, size: '2G' });
  expect(volume.id).toBe(id);
  expect(volume.replaces).toBeUndefined();
  expect(activeReplica(volume).sizeBytes).toBe(2 * 2 ** 30);
  expect(trash.list()).toEqual([]);
});

it.each<[string, Options]>([
  ['the same size, as after "down -v"', FIRST],
  ['the same size in other words', { ...FIRST, size: '1024M' }],
  ['a smaller size', { ...FIRST, size: '512M' }],
  ['a larger size and another file system', { size: '2G', fs: 'xfs' }],
])('is a new volume that names its predecessor with %s', async (_what, options) => {
  const { create, id } = await removed();
  expect((await create(options)).replaces).toBe(id);
});

it('compares with the last create, although the service still reports the first', async () => {
  const { create, id, remove } = await removed();
  await create({ ...FIRST, size: '2G' });
  await remove();
  expect((await create({ ...FIRST, size: '2G' })).replaces).toBe(id);
});

it('is a new volume if Compose has not created the first', async () => {
  const { create, id } = await removed(null);
  expect((await create({ ...FIRST, size: '2G' })).replaces).toBe(id);
});

it('is a new volume if the create comes later', async () => {
  const { create, id } = await removed();
  const now = performance.now.bind(performance);
  vi.spyOn(performance, 'now').mockImplementation(() => now() + 60_000);
  expect((await create({ ...FIRST, size: '2G' })).replaces).toBe(id);
});

it('names the volume with the data after a second removal', async () => {
  const { create, id, remove } = await removed();
  await create(FIRST);
  await remove();
  expect((await create(FIRST)).replaces).toBe(id);
});
