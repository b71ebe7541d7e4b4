/**
 * What the search for leftovers must keep, above all the files of a volume that this host did not create in
 * time.
 */
import { beforeEach, expect, it, vi } from 'vitest';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import { removeLeftovers } from '../../../../src/volumes/upkeep/leftovers.js';
import { attachmentOf, BareHost } from '../../../fakes/bare-host.js';
import { ctx } from '../../../fakes/volume-host.js';

const ABANDONED = 'v222222222';
const eviction = { schema: 1, volume: 'late', volumeId: ABANDONED, epoch: 0 } as const;

let host: BareHost;

const evict = (more: { incompleteIn?: string; isLost?: boolean }) =>
  host.write({ [keys.eviction('one', ABANDONED)]: records.eviction.encode({ ...eviction, ...more }) });

async function tidy() {
  await removeLeftovers(ctx, host.deps, new Set());
  const evictions = await host.records.evictedFrom(ctx, 'one');
  return { hasFiles: host.world.backing.has(ABANDONED), isDue: evictions.has(ABANDONED) };
}

beforeEach(async () => {
  host = await BareHost.start();
  host.world.backing.set(ABANDONED, 2 ** 30);
  await evict({ incompleteIn: 'default' });
});

it('deletes such files, and then the record that asks for it', async () => {
  expect(await tidy()).toEqual({ hasFiles: false, isDue: false });
});

it.each<[string, () => unknown]>([
  [
    'a host was attached to the volume',
    () => (host.plane.targets.readAdmission = () => Promise.resolve(attachmentOf('two'))),
  ],
  ['the disk of the pool is missing', () => (host.world.emptyPool = true)],
  ['the cache is incomplete', () => vi.spyOn(host.records, 'complete', 'get').mockReturnValue(false)],
])('keeps both if %s', async (_why, cause) => {
  cause();
  expect(await tidy()).toEqual({ hasFiles: true, isDue: true });
});

it.each([{}, { isLost: true }])('keeps the files after the eviction %j', async (more) => {
  await evict(more);
  expect(await tidy()).toEqual({ hasFiles: true, isDue: false });
});

it('keeps the mount count of a volume that only the cache lacks', async () => {
  const id = 'v333333333';
  await host.deps.counts.add(id, 'container');
  await host.writeUnseen({ [keys.target(id)]: '{}' });
  await tidy();
  expect(host.deps.counts.total(id)).toBe(1);
});
