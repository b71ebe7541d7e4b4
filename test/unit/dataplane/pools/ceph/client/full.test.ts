/** What a Ceph pool does in a Ceph that holds back writes. */
import { once } from 'node:events';
import { beforeEach, expect, it } from 'vitest';
import type { Ceph, CephPool } from '../../../../../../src/dataplane/pools/ceph/client/ceph.js';
import { RbdPools } from '../../../../../../src/dataplane/pools/ceph/rbd-pools.js';
import {
  RbdSnapshots,
  type RbdSnapshotParts,
} from '../../../../../../src/dataplane/pools/ceph/rbd-snapshots.js';
import { RbdTrash } from '../../../../../../src/dataplane/pools/ceph/trash.js';
import type { Replica } from '../../../../../../src/dataplane/pools/pool.js';
import { ctx } from '../../../../../fakes/volume-host.js';
import { stub } from '../../../../../support/stub.js';

const replica = stub<Replica>({ pool: 'ceph', volumeId: 'v123456789', sizeBytes: 8, generation: 1 });
const IMAGE = `openebs-${replica.volumeId}`;
const SNAPSHOT = 'old,kind=manual,sequence=1,createdAt=now,operation=1,allocatedBytes=0';

let flags: string;
let isMounted: boolean;
/** Whether Ceph holds back changes. */
let isHolding: boolean;
/** The changes that Ceph has got. */
let changes: { readonly command: string; readonly signal: AbortSignal }[];

beforeEach(() => {
  [flags, isMounted, isHolding, changes] = ['full,full_quota', true, false, []];
});

const queries = () => ({
  ls: [IMAGE],
  info: { size: 8 },
  'image-meta list': {},
  'snap ls': [{ name: SNAPSHOT, size: 8 }],
  'lock ls': isMounted ? [{ id: 'auto 1', locker: 'client.1', address: '10.0.0.1:0/1' }] : [],
  status: { watchers: [{ client: 1 }] },
});

const ceph = stub<Ceph>({
  find: () => stub<CephPool>({ name: 'ceph', rbdPool: 'docker', namespace: '' }),
  // The figures of the space know nothing of it, as with a quota of objects.
  ask: (_ctx, _pool, { prefix }) =>
    Promise.resolve(prefix === 'df' ? null : [{ pool_name: 'docker', flags_names: flags }]),
  async rbd({ signal }, _pool, args) {
    const command = args.join(' ');
    const [, answer] = Object.entries(queries()).find(([start]) => command.startsWith(start)) ?? [];
    if (answer) return JSON.stringify(answer);
    changes.push({ command, signal });
    if (isHolding) await once(signal, 'abort');
    signal.throwIfAborted();
    return '';
  },
});
const pools = new RbdPools(ctx, {
  ceph,
  isAttached: () => isMounted,
  requireOwned: () => Promise.resolve(),
  slowMs: 1,
});
const snapshots = new RbdSnapshots(stub<RbdSnapshotParts>({ pools }));

it.each(
  Object.entries({
    'the removal of a snapshot': () => snapshots.delete(ctx, replica, 'old'),
    'a snapshot': () => snapshots.estimate(ctx, replica),
    'a rollback': () => snapshots.exchangeClaim(ctx, replica),
    'the first read of a resize': () => pools.open('ceph').readHead(IMAGE, 16),
    'the way into the trash': () => new RbdTrash(pools).put(replica, ''),
  }),
)('refuses %s before Ceph has got it, and names the remedy', async (_what, work) => {
  await expect(work()).rejects.toThrow('"ceph osd pool set-quota docker max_bytes SIZE"');
  flags = 'full';
  await expect(work()).rejects.toThrow('"ceph osd set-full-ratio 0.96"');
  await expect(work()).rejects.toMatchObject({ code: 'no_space' });
  expect(changes).toEqual([]);
});

it.each([
  { what: 'a volume that is not mounted, also in a full pool', mounted: false, set: 'full' },
  { what: 'a mounted volume in a nearly full pool', mounted: true, set: 'nearfull' },
])('removes a snapshot of $what', async ({ mounted, set }) => {
  [isMounted, flags] = [mounted, set];
  await snapshots.delete(ctx, replica, 'old');
  expect(changes.map(({ command }) => command)).toEqual([expect.stringMatching(/^snap rm .*@old,/)]);
});

it.each(
  Object.entries({
    'the removal of a snapshot': () => snapshots.delete(ctx, replica, 'old'),
    'a rename': () => pools.open('ceph').rename(IMAGE, 'other'),
    'a resize': () => pools.open('ceph').resize(IMAGE, 16),
    'a new image': () => pools.open('ceph').create(IMAGE, 8),
  }),
)('ends %s if the pool becomes full while it waits', async (_what, work) => {
  [flags, isHolding] = ['', true];
  const ended = work().catch((reason: unknown) => reason);
  await expect.poll(() => changes).toHaveLength(1);
  expect(changes[0]?.signal.aborted).toBe(false);
  flags = 'full';
  expect(String(await ended)).toContain('Ceph pool ceph is full');
  expect(changes[0]?.signal.aborted).toBe(true);
});
