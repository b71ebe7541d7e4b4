/** What a service can add to volumes, shown with one that gives each volume a color. */
import { expect, it, onTestFinished } from 'vitest';
import { z } from 'zod';
import { option } from '../../../src/config/volume-options/volume-option.js';
import { AppError } from '../../../src/errors.js';
import type { VolumeExtension } from '../../../src/volumes/extensions.js';
import type { VolumeDeps } from '../../../src/volumes/deps.js';
import { volumeFields } from '../../../src/volumes/records/volume-fields.js';
import { isBookkeeping } from '../../../src/volumes/records/volume.js';
import { updateVolume } from '../../../src/volumes/requests/update.js';
import { createVolumeHost, ctx } from '../../fakes/volume-host.js';
import { readyVolume } from '../../fakes/volume.js';

const color = option({
  name: 'color',
  meaning: 'color',
  allowed: 'a word',
  record: z.string().regex(/^[a-z]+$/),
  fallback: 'grey',
  isInspected: true,
  isChangeable: true,
});
const shape = z.object({ color: color.record.default('grey'), coats: z.int().default(1) });
const fields = volumeFields(shape, { color: 'none', coats: 0 });

const extension: VolumeExtension<z.infer<typeof shape>> = {
  options: { color },
  fields,
  checkOptions(_host, options) {
    if (options.color === 'pink') throw new AppError('invalid_argument', 'no pink');
  },
  afterUpdate: (volume) => fields.with(volume, { coats: fields.of(volume).coats + 1 }),
  checkMount({ records }, name) {
    if (fields.of(records.volume(name)!).color === 'red') throw new AppError('conflict', 'still wet');
  },
  status: (_host, volume) => ({ files: fields.of(volume).coats }),
};

async function start() {
  const host = createVolumeHost();
  onTestFinished(() => host.close());
  const started = Promise.withResolvers<VolumeDeps>();
  host.extensions = [{ volumes: extension }];
  host.kinds = (deps) => {
    started.resolve(deps);
    return [];
  };
  const { service } = await host.start();
  await service.create(ctx, 'db', { color: 'blue' });
  return { service, deps: await started.promise, status: async () => (await service.get(ctx, 'db')).status };
}

it('treats its option like one of the core', async () => {
  const { service, status } = await start();
  expect(await status()).toMatchObject({ color: 'blue', files: 1 });
  await expect(service.create(ctx, 'db', {})).rejects.toThrow('color is blue, requested grey');
  await expect(service.create(ctx, 'logs', { color: '7' })).rejects.toThrow(
    'option color: "7" is not allowed',
  );
  await expect(service.create(ctx, 'logs', { help: '' })).rejects.toThrow(/^color +grey/m);
});

it('lets it refuse options and mounts, and follow an update', async () => {
  const { deps, service, status } = await start();
  await expect(service.create(ctx, 'logs', { color: 'pink' })).rejects.toThrow('no pink');
  await expect(service.create(ctx, 'copy', { from: 'db', color: 'pink' })).rejects.toThrow('no pink');
  await expect(updateVolume(ctx, deps, 'db', { color: 'pink' })).rejects.toThrow('no pink');
  await updateVolume(ctx, deps, 'db', { color: 'red' });
  expect(await status()).toMatchObject({ color: 'red', files: 2 });
  await expect(service.mount(ctx, 'db', 'app')).rejects.toThrow('still wet');
});

it('reports damaged fields, and lets the service neither use nor replace them', async () => {
  const { deps, service, status } = await start();
  await deps.records.change(ctx, deps.records.volume('db')!, (now) => ({ ...now, coats: 'many' }));
  const damaged = deps.records.volume('db')!;
  expect(await status()).toMatchObject({
    state: 'unhealthy',
    error: expect.stringContaining('damaged') as string,
  });
  expect(fields.of(damaged)).toEqual({ color: 'none', coats: 0 });
  expect(() => fields.with(damaged, { coats: 1 })).toThrow('the record of volume db is damaged');
  await service.mount(ctx, 'db', 'app');
});

it('asks nothing of any host if only its fields change', () => {
  const painted = fields.with(readyVolume, { coats: 2 });
  expect(isBookkeeping(readyVolume, painted)).toBe(true);
  expect(isBookkeeping(readyVolume, { ...painted, wantedBytes: 2 ** 31 })).toBe(false);
  expect(isBookkeeping(readyVolume, { ...readyVolume })).toBe(false);
});
