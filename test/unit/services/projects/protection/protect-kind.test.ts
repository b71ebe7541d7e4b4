/** The operation of `project protect` finishes without its command, and tells the truth if it cannot. */
import { expect, it, vi } from 'vitest';
import { AppError } from '../../../../../src/errors.js';
import type { FailPoint } from '../../../../../src/lib/fail-points.js';
import type { ImportHost } from '../../../../fakes/services/imports/import-host.js';
import {
  addService,
  beginProtection,
  DIRECTORY,
  planOf,
  protect,
  startWiki,
} from '../../../../fakes/services/projects/protected-host.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { furtherTest, sampleOf } from '../../../../support/exhaustive.js';

const ONLY_DATA = { keep: ['cache', 'app:/index'] };
const WITH_POOL = { ...ONLY_DATA, pool: 'fast' };
const failure = new AppError('conflict', 'the disk has failed');

/** The project also has two volumes in the default pool. */
async function startWithVolumes(): Promise<ImportHost> {
  const host = await startWiki();
  for (const name of ['db', 'mail']) await host.create('one', name, name);
  await addService(host, 'store', ['db:/db', 'mail:/mail']);
  return host;
}

async function outcomeOf({ tracking: { store } }: ImportHost) {
  const { converted } = (await store.findState('wiki'))?.protection ?? {};
  const { manifests } = await store.list('wiki');
  return { converted, snapshots: manifests.map(({ state }) => state) };
}

const converted = { converted: [`${DIRECTORY}/data`], snapshots: [] };
const unprotected = { converted: undefined, snapshots: [] };

it.each<FailPoint>(
  sampleOf([
    'after project protect: converting the places',
    'after move: copying',
    'before project operation',
    'after project protect: taking the first snapshot',
  ]),
)('converts, moves and takes the snapshot, each once, after a crash %s', async (point) => {
  const host = await startWithVolumes();
  host.hosts.one.atPoint = (reached) => reached === point;
  const id = (await beginProtection(host, WITH_POOL))!;
  await host.restart('one');
  expect(await host.ended({ id })).toMatchObject({
    state: 'succeeded',
    remarks: [/project prune wiki/, /^took snapshot/].map((text): unknown => expect.stringMatching(text)),
  });
  expect((await host.operations()).filter(({ parent }) => parent?.id === id)).toMatchObject([
    { kind: 'import', parameters: { options: { pool: 'fast' } } },
    { kind: 'move', subject: 'db', parameters: 'fast' },
    { kind: 'move', subject: 'mail', parameters: 'fast' },
    { kind: 'project snapshot' },
  ]);
  expect(await outcomeOf(host)).toEqual({ ...converted, snapshots: ['complete'] });
});

it('locks the project except during the moves, and a repeated command follows it', async () => {
  const host = await startWithVolumes();
  const points = [
    'after import: finishing',
    'after move: copying',
    'after project snapshot: saving the snapshot',
  ];
  const seen: unknown[] = [];
  host.hosts.one.duringPoint = async (point) => {
    if (points.includes(point))
      seen.push([await beginProtection(host), (await host.projects.locks.running(ctx, 'wiki'))?.kind]);
  };
  const { id } = (await protect(host, WITH_POOL))!;
  const holders = ['project protect', undefined, undefined, 'project snapshot'];
  expect(seen).toEqual(holders.map((kind) => [id, kind]));
});

it.each([
  ['after import: comparing the files', unprotected],
  ['after a path is listed', converted],
])('knows where the data is after a cancellation %s', async (point, outcome) => {
  const host = await startWiki();
  const { operations } = host.plugin('one');
  host.hosts.one.duringPoint = async (reached) => {
    if (reached !== point) return;
    const { id } = await operations.cancel(ctx, (await beginProtection(host))!);
    await operations.cancelChildren(ctx, id);
  };
  expect(await protect(host, ONLY_DATA)).toMatchObject({ state: 'canceled' });
  expect(await outcomeOf(host)).toEqual(outcome);
});

furtherTest(
  'knows its conversions, and says that it is protected, if a container does not come back',
  async () => {
    const host = await startWiki();
    host.engine.failing = 'start app';
    expect(await protect(host, ONLY_DATA)).toMatchObject({
      state: 'failed',
      remarks: ['project wiki is protected all the same'],
    });
    expect(await outcomeOf(host)).toEqual(converted);
  },
);

it('ends with the error and the remarks of a move that fails', async () => {
  const host = await startWithVolumes();
  host.duringMove = async (move) => {
    await move.remark(ctx, move.volumes[0]!.name);
    throw failure;
  };
  const { error, remarks } = (await protect(host, WITH_POOL))!;
  expect([error, remarks.at(-2)]).toEqual([failure.message, 'db']);
  expect(await outcomeOf(host)).toEqual(converted);
  expect(await planOf(host, WITH_POOL)).toMatchObject({ isNew: true, moved: ['db', 'mail'] });
  expect(await planOf(host, { ...WITH_POOL, exclude: ['mail'] })).toMatchObject({ moved: ['db'] });
});

it('succeeds without a snapshot for which writers would wait, and says so', async () => {
  const host = await startWiki();
  vi.spyOn(host.projects, 'estimate').mockResolvedValue({ isInstant: false, copyBytes: 1, holdMs: 5001 });
  const { remarks, state } = (await protect(host, ONLY_DATA))!;
  expect([state, remarks.at(-1)]).toEqual(['succeeded', expect.stringContaining('no snapshot was taken')]);
  expect(await outcomeOf(host)).toEqual(converted);
});

furtherTest(
  'takes no snapshot without a volume, and adds later conversions to the earlier ones',
  async () => {
    const host = await startWiki();
    expect(await protect(host, { keep: [...ONLY_DATA.keep, 'data'] })).toMatchObject({
      state: 'succeeded',
      remarks: [],
    });
    expect(await outcomeOf(host)).toEqual({ converted: [], snapshots: [] });
    await protect(host, { convert: ['data'] });
    await protect(host, { convert: ['cache'] });
    expect((await outcomeOf(host)).converted).toEqual([`${DIRECTORY}/data`, 'wiki_cache']);
    expect(await protect(host)).toBeNull();
  },
);

furtherTest('takes the snapshot after a temporary error', async () => {
  const host = await startWiki();
  vi.spyOn(host.projects, 'estimate').mockRejectedValueOnce(new AppError('unavailable', 'the engine starts'));
  await protect(host, ONLY_DATA);
  expect(await outcomeOf(host)).toEqual({ ...converted, snapshots: ['complete'] });
});

furtherTest('lets a request that waits for the import go before the snapshot', async () => {
  const host = await startWiki();
  let waiting: Promise<unknown> | undefined;
  host.hosts.one.duringPoint = (point) => {
    if (point === 'after import: finishing')
      waiting = host.projects.locks.run(ctx, 'wiki', () => outcomeOf(host));
    return Promise.resolve();
  };
  await protect(host, ONLY_DATA);
  expect(await waiting).toEqual(converted);
});

it('saves its conversions before containers can write, also after a full disk', async () => {
  const host = await startWiki();
  let saved: unknown;
  host.hosts.one.duringPoint = async (point) => {
    if (point === 'after import: setting the originals aside')
      vi.spyOn(host.tracking.tracker, 'change').mockRejectedValueOnce(failure);
    if (point === 'before import: opening the volumes') saved = await outcomeOf(host);
  };
  expect(await protect(host, ONLY_DATA)).toMatchObject({ state: 'succeeded' });
  expect(saved).toEqual(converted);
});

furtherTest('fails if the host of a move is lost', async () => {
  const host = await startWithVolumes();
  const { deps } = host.projects;
  const begin = deps.operations.begin.bind(deps.operations);
  vi.spyOn(deps.operations, 'begin').mockImplementation((caller, kind, request) =>
    begin(caller, kind, kind.name === 'move' ? { ...request, node: 'lost' } : request),
  );
  vi.spyOn(deps.records, 'isOfCluster').mockReturnValue(true);
  Object.assign(deps, { failoverAfterMs: 1000, liveness: { unavailableMs: () => 1000 } });
  expect((await protect(host, WITH_POOL))!.error).toContain('which is unavailable');
});

it('says how to leave out a place that cannot be copied', async () => {
  const host = await startWiki();
  host.afterJob = (job) => (job === 'copy' ? Promise.reject(failure) : undefined);
  expect((await protect(host, ONLY_DATA))?.error).toContain(`add --keep ${DIRECTORY}/data`);
});

it('fails if its first backup does, and says that the project is protected', async () => {
  const host = await startWiki();
  host.projects.deps.reports.extensions.push({ beginFirstBackup: () => Promise.reject(failure) });
  const { error, remarks, state } = (await protect(host, ONLY_DATA))!;
  expect([state, remarks.at(-1)]).toEqual(['failed', 'project wiki is protected all the same']);
  expect(error).toMatch(/^the first backup has failed: the disk has failed.*backup create --project wiki$/);
});
