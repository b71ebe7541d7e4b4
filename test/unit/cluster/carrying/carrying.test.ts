/** What a host carries to another cluster, and when the cluster refuses it. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { keepCarried, withCarriedRecords } from '../../../../src/cluster/carrying/insertion.js';
import { ClusterRecords, reviewJoin } from '../../../../src/cluster/carrying/conflicts.js';
import { findDepartureBlockers } from '../../../../src/cluster/carrying/departure.js';
import {
  bundlesOf,
  carriedKindsOf,
  listerOf,
  namesOf,
  recordsOf,
  selectCarried,
  type StoredRecord,
} from '../../../../src/cluster/carrying/selection.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { readCachedEntries } from '../../../../src/cluster/state/record-cache.js';
import { records, type VolumeRecord } from '../../../../src/cluster/state/records.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import { AppError } from '../../../../src/errors.js';
import { newAttachmentRecord, withActiveReplica } from '../../../../src/volumes/records/volume.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { ctx } from '../../../fakes/volume-host.js';
import { readyVolumeWith } from '../../../fakes/volume.js';

const DB = readyVolumeWith({ node: 'new' });
const kinds = carriedKindsOf(
  [
    {
      carriedKinds: () => [
        { key: '/repos/', identify: ({ value }) => value, conflict: (name) => `another ${name}` },
      ],
    },
  ],
  'new',
);

const stored = (
  changes: Partial<VolumeRecord> = {},
  node: string | null = 'new',
  user?: string,
  generation = 1,
) => {
  const volume = { ...withActiveReplica(DB, { node, generation }), ...changes };
  const attachment = user === undefined ? null : newAttachmentRecord(volume, user);
  return recordsOf({ volume, target: null, attachment });
};
const host = (node: string) => ({ key: keys.node(node), value: '{}' });
const notification = (secretUrl: string) => ({
  key: keys.notification('ntfy'),
  value: records.notification.encode({ schema: 1, kind: 'ntfy', secretUrl, isForFailuresOnly: false }),
});
const clusterOf = (all: readonly StoredRecord[]) =>
  new ClusterRecords(all.map((one) => ({ ...one, createRevision: 1, modRevision: 1 })));
const OTHER = { id: 'vother0000', name: 'other' };
const reservation = { operation: 'o1', kind: 'snapshot', node: 'new', hold: 'none' } as const;

it.each<[string, StoredRecord[], RegExp | null]>([
  ['other volumes', stored(OTHER, 'old'), null],
  ['another volume of that name', stored({ id: OTHER.id }, 'old'), /another volume db/],
  ['an unreadable volume of that name', [{ key: keys.volume('db'), value: '{}' }], /another volume db/],
  ['a Ceph pool with the name of its pool', [{ key: keys.cephPool('default'), value: '{}' }], /Ceph pool/],
  ['its records from before this host left', [host('new'), ...stored({}, 'new', 'new')], null],
  ['these records under an earlier name', stored({ name: 'earlier' }), null],
  ['these records, and a host that still uses it', stored({}, 'new', 'old'), /host old still uses/],
  ['it on another host', [host('old'), ...stored({}, 'old')], /host rm --force old/],
  ['it on a removed host', stored({}, 'old', 'old'), null],
  ['a newer copy on a removed host', stored({}, 'old', undefined, 2), /newer copy/],
  ['it in Ceph', stored({}, null), /newer copy/],
  ['the same repository', [{ key: '/repos/nas', value: 'id' }], null],
  ['another repository of that name', [{ key: '/repos/nas', value: 'other' }], /^another nas$/],
])('a join into a cluster that has %s', (_what, present, conflict) => {
  const brought = namesOf([...stored(), { key: '/repos/nas', value: 'id' }], kinds);
  const { conflicts } = reviewJoin(brought, 'new', kinds, clusterOf(present));
  expect(conflicts).toEqual(conflict === null ? [] : [expect.stringMatching(conflict)]);
});

it('says that the URL of the cluster stays, and sends no URL', () => {
  const brought = namesOf([notification('https://ntfy.example/mine')], kinds);
  const notesWith = (url: string) => reviewJoin(brought, 'new', kinds, clusterOf([notification(url)])).notes;
  expect(notesWith('https://ntfy.example/mine')).toEqual([]);
  expect(notesWith('https://ntfy.example/theirs')).toEqual([
    expect.stringContaining('that of the cluster stays'),
  ]);
  expect(JSON.stringify(brought)).not.toContain('ntfy.example');
});

it('carries only its own volumes, without other hosts and operations', () => {
  const all = [...stored({ reservation }, 'new', 'old'), ...stored(OTHER, 'old', 'new'), host('new')];
  const [only, ...others] = bundlesOf(listerOf(selectCarried(listerOf(all), 'new', kinds)));
  expect([only?.volume.name, only?.volume.reservation, only?.attachment, others]).toEqual([
    'db',
    undefined,
    null,
    [],
  ]);
});

it.each<[string, StoredRecord[], RegExp | null]>([
  ['uses its own volume', [...stored({}, 'new', 'new'), ...stored(OTHER, 'old', 'old')], null],
  ['serves another host', stored({}, 'new', 'old'), /other hosts use db/],
  ['uses a volume of another host', stored({}, 'old', 'new'), /does not store/],
  ['uses a volume in Ceph', stored({}, null, 'new'), /does not store/],
  ['has a volume in an operation', stored({ reservation }), /operations are changing db/],
  ['is creating a volume', stored({ status: 'creating' }), /operations are changing db/],
  ['may have an unreadable volume', [{ key: keys.volume('db'), value: '"new"' }], /unreadable/],
])('the departure of a host that %s', (_what, present, blocker) => {
  const expected: unknown[] = blocker === null ? [] : [expect.stringMatching(blocker)];
  expect(findDepartureBlockers(clusterOf(present), 'new')).toEqual(expected);
});

it('shows shared state only with the carried records, and writes them only once', async () => {
  const root = mkdtempSync(join(tmpdir(), 'carrying-'));
  const paths = createHostPaths(root, '/mnt');
  const memory = createMemoryState();
  onTestFinished(async () => {
    await memory.close();
    rmSync(root, { recursive: true });
  });
  mkdirSync(paths.view(paths.state), { recursive: true });
  const theirs = notification('https://ntfy.example/theirs');
  await memory.transact(ctx, { if: [], then: [{ put: theirs.key, value: theirs.value }] });
  await keepCarried(paths, [...stored({}, 'new', 'new'), notification('https://ntfy.example/mine')]);
  expect(await readCachedEntries(paths.view(paths.recordCache), keys.volumes)).toHaveLength(1);

  vi.spyOn(memory, 'transact').mockRejectedValueOnce(new AppError('unavailable', 'etcd is down'));
  const open = () => withCarriedRecords(ctx, memory, { paths, kinds, node: 'new' });
  const state = await open();
  await expect(state.get(ctx, keys.volume('db'))).rejects.toThrow('etcd is down');
  const first = await new Promise((resolve) => state.watch(keys.volumes, resolve));
  expect(first).toMatchObject({ snapshot: { entries: [{ key: keys.volume('db') }] } });
  expect(await state.get(ctx, keys.attachment(DB.id))).not.toBeNull();
  expect(await state.get(ctx, theirs.key)).toMatchObject(theirs);
  expect(await open()).toBe(memory);
});
