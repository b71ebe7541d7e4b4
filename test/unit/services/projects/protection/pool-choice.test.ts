/** Where `project protect` puts a project whose default pool copies snapshots. */
import { expect, it } from 'vitest';
import { AppError } from '../../../../../src/errors.js';
import type { ImportHost } from '../../../../fakes/services/imports/import-host.js';
import {
  addService,
  planOf,
  protect,
  startWiki,
} from '../../../../fakes/services/projects/protected-host.js';

/** The project also has a volume in the default pool. The host could create the pool `instant`. */
async function start(): Promise<ImportHost> {
  const host = await startWiki();
  await host.create('one', 'db', 'db');
  await addService(host, 'store', ['db:/db']);
  host.hosts.one.plane.world.sharesBlocks = false;
  host.instantPool.state = { exists: false };
  return host;
}

const importOf = async (host: ImportHost) => (await host.operations()).find(({ kind }) => kind === 'import');
const STAYS = { pool: null, createsPool: false, moved: [] };

it('plans the pool "instant" with its schedule, and creates it only after consent', async () => {
  const host = await start();
  expect(await planOf(host)).toMatchObject({
    pool: 'instant',
    createsPool: true,
    moved: ['db'],
    protection: { options: { snapshots: 'hourly:24,daily:7' } },
  });
  expect(host.instantPool.askedHosts).toEqual([]);
  await protect(host);
  expect(host.instantPool.askedHosts).toEqual(['one']);
  expect(await importOf(host)).toMatchObject({ parameters: { options: { pool: 'instant', fs: 'xfs' } } });
});

it('needs no pool if the default one shares blocks, or if the user names one', async () => {
  const host = await start();
  expect(await planOf(host, { pool: 'default' })).toMatchObject({ ...STAYS, pool: 'default' });
  expect(await planOf(host, { options: { pool: 'fast' } })).toMatchObject({ ...STAYS, pool: 'fast' });
  host.hosts.one.plane.world.sharesBlocks = true;
  expect(await planOf(host)).toMatchObject({ ...STAYS, poolBlocker: null });
});

it('leaves a protected project in the default pool, until the user names the other', async () => {
  const host = await start();
  await protect(host, { pool: 'default' });
  expect(await planOf(host)).toMatchObject({ ...STAYS, isNew: false });
  expect(await planOf(host, { pool: 'instant' })).toMatchObject({ createsPool: true, isNew: true });
});

it('says why the host cannot have the pool, and fails only if the user has named it', async () => {
  const host = await start();
  host.instantPool.state = { blocker: 'the disk is too small' };
  expect(await planOf(host)).toMatchObject({ ...STAYS, poolBlocker: 'the disk is too small' });
  await expect(planOf(host, { pool: 'instant' })).rejects.toThrow('the disk is too small');
});

it('goes on with volumes of ext4 in the default pool if the kernel has no XFS', async () => {
  const host = await start();
  host.instantPool.failure = new AppError('unavailable', 'cannot mount');
  host.instantPool.kernelHasXfs = false;
  await expect(protect(host, { pool: 'instant' })).rejects.toThrow('cannot mount');
  const { remarks, state } = (await protect(host))!;
  expect(state).toBe('succeeded');
  expect(remarks).toContain('the project is in the default pool, where snapshots are copies: cannot mount');
  expect((await importOf(host))?.parameters).toHaveProperty('options', { autogrow: 'disk', fs: 'ext4' });
});
