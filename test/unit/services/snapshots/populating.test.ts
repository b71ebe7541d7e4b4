/**
 * An operation that populates a volume, on two hosts in memory. Host one stores the volumes, and host two
 * asks.
 */
import { basename, dirname } from 'node:path';
import { describe, expect, it, vi } from 'vitest';
import { z } from 'zod';
import type { Ctx } from '../../../../src/context.js';
import { parseInspection } from '../../../../src/docker/shapes.js';
import { AppError } from '../../../../src/errors.js';
import type { FailPoint } from '../../../../src/lib/fail-points.js';
import * as overload from '../../../../src/lib/overload.js';
import { unlessAborted } from '../../../../src/lib/sleep.js';
import type { OperationKind } from '../../../../src/operations/operation.js';
import type { BuiltSnapshots } from '../../../../src/services/snapshots/build.js';
import {
  type PopulatingKind,
  type PopulatingKindDeps,
  populatingKind,
} from '../../../../src/operations/populating/populating-kind.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { type OperationRecord, records } from '../../../../src/cluster/state/records.js';
import { VolumeWork } from '../../../../src/volumes/converge/volume-work.js';
import { NODES, type PluginParts } from '../../../fakes/services/snapshots/snapshot-cluster.js';
import { UndoCluster } from '../../../fakes/services/snapshots/undo-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import { sampleOf } from '../../../support/exhaustive.js';

const LABELS = { project: 'shop' };

class PopulatingCluster extends UndoCluster {
  /** Runs when a half of the files is written. */
  halfway: (ctx: Ctx) => Promise<unknown> = () => Promise.resolve();
  readonly registered: string[] = [];
  readonly #kinds = new Map<string, PopulatingKind<string>>();

  /** The volume `db` has the content `old`. */
  static override async start(): Promise<PopulatingCluster> {
    const cluster = await new PopulatingCluster().openWith();
    await cluster.create('one', 'db', 'old');
    return cluster;
  }

  begin(volume: string, restart = true): Promise<OperationRecord> {
    const created = {
      isNew: true,
      options: { size: '1G' },
      docker: { labels: LABELS, options: {} },
    } as const;
    const target = volume === 'db' ? ({ isNew: false, restart } as const) : created;
    const node = volume === 'db' ? 'two' : 'one';
    return this.on(node, () => this.#kinds.get(node)!.begin(ctx, { volume, target, source: 'new' }));
  }

  /** Resolves when the next operation has written half of its files, to the function that lets it go on. */
  hold(): Promise<() => void> {
    return new Promise((reached) => {
      const end = Promise.withResolvers<undefined>();
      this.halfway = ({ signal }) => {
        reached(() => {
          end.resolve(undefined);
        });
        return unlessAborted(end.promise, signal);
      };
    });
  }

  async expectIncomplete(volume: string): Promise<void> {
    for (const node of NODES) {
      const mounting = this.on(node, async ({ deps, service }) => {
        await deps.records.fetch(ctx, volume);
        return service.mount(ctx, volume, 'intruder');
      });
      await expect(mounting).rejects.toThrow(`volume ${volume} is incomplete: its refill has not finished`);
    }
  }

  protected override kindsOf(life: Ctx, parts: PluginParts, built: BuiltSnapshots): OperationKind[] {
    const kinds = super.kindsOf(life, parts, built);
    // Something has inspected each volume, so the engine takes its labels only after a denial.
    const register = (_ctx: Ctx, name: string) => Promise.resolve(void this.registered.push(name));
    let labels = {};
    const engine = stub<PopulatingKindDeps['engine']>({
      registerVolume: register,
      inspect: (_ctx, collection) => Promise.resolve(parseInspection(collection, { Labels: labels })),
      volumeUsers: () => Promise.resolve([]),
    });
    const denyVolumeOnce = async (_name: string, call: () => Promise<void>) => {
      await call();
      labels = LABELS;
    };
    const { populator, users } = this.undo(parts.node === 'one' ? 'one' : 'two');
    const kind = populatingKind(
      { ...parts, populator, users, engine, denyVolumeOnce },
      {
        name: 'refill',
        source: z.string(),
        step: 'writing',
        adapt: (volume) => ({ ...volume, updated: ['adapted'] }),
        populate: async (caller, { parameters }, directory) => {
          const id = basename(dirname(directory));
          expect(this.world.mounts.has(dirname(directory))).toBe(true);
          this.world.contents.set(id, 'half');
          await this.halfway(caller);
          this.world.contents.set(id, parameters.source);
        },
      },
    );
    this.#kinds.set(parts.node, kind);
    return [...kinds, kind];
  }
}

const fail = () => Promise.reject(new AppError('no_space', 'the disk is full'));

it('creates a volume that nobody can use until it is complete', async () => {
  const cluster = await PopulatingCluster.start();
  const holding = cluster.hold();
  const operation = await cluster.begin('copy');
  const goOn = await holding;
  await cluster.expectIncomplete('copy');
  await expect(cluster.snapshot('early', 'copy')).rejects.toThrow('volume copy is incomplete');
  expect((await cluster.begin('copy')).id).toBe(operation.id);
  goOn();
  expect(await cluster.ended(operation)).toMatchObject({ state: 'succeeded' });
  const volume = await cluster.read('copy');
  expect(volume?.updated).toEqual(['adapted']);
  expect(volume?.reservation).toBeUndefined();
  expect(cluster.registered).toEqual(['copy', 'copy']);
  await cluster.on('two', ({ deps }) => deps.records.fetch(ctx, 'copy'));
  await cluster.run('two', 'app', 'copy');
  expect(await cluster.contentOf('copy')).toBe('new');
  await expect(cluster.begin('copy')).rejects.toThrow('volume copy already exists');
});

it('the regular check leaves the volume of an operation alone while that fills it, or keeps the process busy', async () => {
  const cluster = await PopulatingCluster.start();
  const holding = cluster.hold();
  const operation = await cluster.begin('copy');
  const goOn = await holding;
  const { deps, work } = cluster.plugin('one');
  const findChecked = () =>
    cluster.on('one', async ({ upkeep }) => {
      using converge = vi.spyOn(VolumeWork.prototype, 'converge');
      await upkeep.reconcile(ctx, 'changed');
      return converge.mock.calls.map(([, name]) => name);
    });
  const reservation = { operation: operation.id, kind: 'snapshot', node: 'one', hold: 'none' } as const;
  await deps.records.reservations.reserve(ctx, [deps.records.existing('db')], reservation);
  expect(await findChecked()).toEqual(['db']);
  using _busy = vi.spyOn(overload, 'isBusy').mockReturnValue(true);
  expect(await findChecked()).toEqual([]);
  work.problems.set('copy', { text: 'its mount has failed' });
  expect(await findChecked(), 'with a problem').toEqual(['copy']);
  await deps.records.reservations.release(ctx, ['db'], operation.id);
  goOn();
  await cluster.ended(operation);
  expect(await findChecked()).toContain('copy');
});

it('keeps the former data as a snapshot, and restarts the containers only if it may', async () => {
  const cluster = await PopulatingCluster.start();
  await cluster.run('two', 'app', 'db');
  await expect(cluster.begin('db', false)).rejects.toThrow('volume db is in use by app on host two');
  const holding = cluster.hold();
  const operation = await cluster.begin('db');
  const goOn = await holding;
  await cluster.expectIncomplete('db');
  goOn();
  const { state, remarks } = await cluster.ended(operation);
  const [kept = ''] = await cluster.snapshotsOf('db');
  expect(state).toBe('succeeded');
  expect(remarks).toEqual([`the replaced data is kept as db@${kept}`]);
  expect(await cluster.contentOf('db')).toBe('new');
  expect(cluster.running()).toEqual(['app']);
  const request = { volumes: ['db'], subject: 'db', snapshot: kept, restart: true };
  await cluster.ended(await cluster.on('one', () => cluster.undo('one').rollbacks.begin(ctx, request)));
  expect(await cluster.contentOf('db')).toBe('old');
});

it.each(['db', 'copy'])('leaves nothing of a canceled operation that populates %s', async (volume) => {
  const cluster = await PopulatingCluster.start();
  const before = await cluster.read('db');
  const holding = cluster.hold();
  const { id } = await cluster.begin(volume);
  await holding;
  await cluster.on('two', ({ operations }) => operations.cancel(ctx, id));
  expect(await cluster.ended({ id })).toMatchObject({ state: 'canceled', remarks: [] });
  expect(await cluster.contentOf('db')).toBe('old');
  expect(await cluster.snapshotsOf('db')).toEqual([]);
  expect(await cluster.read('copy')).toBeNull();
  expect([...cluster.world.backing.keys()]).toEqual([before?.id]);
});

it('gets the former data back if the incomplete files have filled the pool', async () => {
  const cluster = await PopulatingCluster.start();
  await cluster.run('two', 'app', 'db');
  const { snapshotSpace } = cluster.plugin('one').deps;
  const reserve = snapshotSpace.reserve.bind(snapshotSpace);
  vi.spyOn(snapshotSpace, 'reserve').mockImplementation((caller, need) =>
    cluster.world.contents.get(need.volume.id) === 'half' ? fail() : reserve(caller, need),
  );
  cluster.halfway = fail;
  expect(await cluster.ended(await cluster.begin('db'))).toMatchObject({ state: 'failed', remarks: [] });
  expect(await cluster.contentOf('db')).toBe('old');
  expect(cluster.running()).toEqual(['app']);
  expect(await cluster.snapshotsOf('db')).toEqual([]);
});

it('keeps containers away when the operation is lost, until a rollback', async () => {
  const cluster = await PopulatingCluster.start();
  const holding = cluster.hold();
  const operation = await cluster.begin('db');
  await holding;
  cluster.plugin('one').die();
  await cluster.on('two', ({ operations }) => operations.end(ctx, operation, 'canceled'));
  await cluster.restart('one');
  await cluster.expectIncomplete('db');
  const [snapshot = ''] = await cluster.snapshotsOf('db');
  const request = { volumes: ['db'], subject: 'db', snapshot, restart: false };
  await cluster.ended(await cluster.on('one', () => cluster.undo('one').rollbacks.begin(ctx, request)));
  await cluster.run('one', 'app', 'db');
  expect(await cluster.contentOf('db')).toBe('old');
});

it.each(['db', 'copy'])('does not touch %s when restored records bring its mark back', async (name) => {
  const cluster = await PopulatingCluster.start();
  const holding = cluster.hold();
  const { id } = await cluster.begin(name);
  const goOn = await holding;
  const { populating, reservation } = (await cluster.read(name))!;
  const running = (await cluster.operations()).find((one) => one.id === id)!;
  goOn();
  await cluster.ended({ id });
  await cluster.write(name, 'newest');
  cluster.plugin('one').die();
  const volume = { ...(await cluster.read(name))!, populating, reservation };
  const then = [
    { put: keys.volume(name), value: records.volume.encode(volume) },
    { put: keys.operation(id), value: records.operation.encode(running) },
  ];
  await cluster.memory.transact(ctx, { if: [], then });
  await cluster.restart('one');
  await cluster.ended({ id });
  await cluster.run('one', 'app', name);
  expect(await cluster.contentOf(name)).toBe('newest');
});

const STEPS = ['getting the volume', 'preparing the volume', 'writing', 'finishing'];
const common: FailPoint[] = [
  ...STEPS.map((step) => `after refill: ${step}` as const),
  'before populating opens its volume',
];

describe.each([
  { volume: 'copy', own: 'after populating has created its volume', undoing: [] },
  { volume: 'db', own: 'after populating has taken its snapshot', undoing: ['before rollback record'] },
] as const)('a plugin that dies while it populates $volume', ({ volume, own, undoing }) => {
  async function dieAt(cluster: PopulatingCluster, point: FailPoint): Promise<OperationRecord> {
    await cluster.run('two', 'app', 'db');
    cluster.hosts.one.atPoint = (reached) => reached === point;
    const operation = await cluster.begin(volume);
    await cluster.restart('one');
    return cluster.ended(operation);
  }

  it.each(sampleOf([...common, own]))('finishes after a crash %s', async (point) => {
    const cluster = await PopulatingCluster.start();
    expect(await dieAt(cluster, point)).toMatchObject({ state: 'succeeded' });
    expect(await cluster.contentOf(volume)).toBe('new');
    expect(cluster.running()).toEqual(['app']);
    expect(await cluster.snapshotsOf(volume)).toHaveLength(volume === 'db' ? 1 : 0);
    expect((await cluster.read(volume))?.populating).toBeUndefined();
    expect(cluster.hosts.one.leftFiles()).toEqual([]);
  });

  it.each<FailPoint>(['after populating was undone', ...undoing])(
    'undoes a failure after a crash %s',
    async (point) => {
      const cluster = await PopulatingCluster.start();
      cluster.halfway = fail;
      expect(await dieAt(cluster, point)).toMatchObject({
        state: 'failed',
        error: 'the disk is full',
        remarks: [],
      });
      expect(await cluster.contentOf('db')).toBe('old');
      expect(cluster.running()).toEqual(['app']);
      expect(await cluster.read('copy')).toBeNull();
      expect(await cluster.snapshotsOf('db')).toEqual([]);
      expect(cluster.hosts.one.leftFiles()).toEqual([]);
    },
  );
});
