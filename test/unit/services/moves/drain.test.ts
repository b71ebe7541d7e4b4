/**
 * The drain of host one, in memory. In most tests its moves only change the record, so that a test can hold
 * or fail each one.
 */
import { once } from 'node:events';
import { expect, it, vi, onTestFinished } from 'vitest';
import { z } from 'zod';
import { createNodeRequests } from '../../../../src/cluster/requests/nodes.js';
import type { Ctx } from '../../../../src/context.js';
import { AppError } from '../../../../src/errors.js';
import { createDrains, type Drains } from '../../../../src/services/moves/drain.js';
import { MOVE, type MoveRequest } from '../../../../src/services/moves/moves.js';
import type { OperationKind } from '../../../../src/operations/operation.js';
import type { BuiltSnapshots } from '../../../../src/services/snapshots/build.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { OperationRecord } from '../../../../src/cluster/state/records.js';
import { withSwitchedReplicas } from '../../../../src/volumes/records/moving.js';
import { storingNode, withActiveReplica } from '../../../../src/volumes/records/volume.js';
import { Operations } from '../../../../src/operations/operations.js';
import { MoveCluster } from '../../../fakes/services/moves/move-cluster.js';
import type { PluginParts } from '../../../fakes/services/snapshots/snapshot-cluster.js';
import { UndoCluster } from '../../../fakes/services/snapshots/undo-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { untilTrue } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

const VOLUMES = ['db', 'mail', 'wiki'];

class DrainCluster extends UndoCluster {
  /** Can throw, to refuse a move. */
  beforeMove: (request: MoveRequest) => void = () => undefined;
  /** Can wait, or throw to fail a move. */
  whileMoving: (volume: string, ctx: Ctx) => Promise<unknown> = () => Promise.resolve();
  readonly #drains = new Map<string, Drains>();

  static override async start(): Promise<DrainCluster> {
    const cluster = await new DrainCluster().openWith();
    for (const name of VOLUMES) await cluster.create('one', name, 'data');
    await cluster.setDrained(true);
    return cluster;
  }

  async setDrained(drained: boolean): Promise<void> {
    await createNodeRequests(ctx, {
      extensions: [],
      node: 'two',
      state: this.memory,
      operations: this.plugin('two').operations,
    }).setNode('one', { drained });
  }

  drain(restart = false): Promise<OperationRecord> {
    return this.on('two', () => this.#drains.get('two')!.begin(ctx, { node: 'one', restart }));
  }

  /** Resolves when the move of this volume runs. That move ends only when it is aborted. */
  untilMoving(name: string): Promise<void> {
    return new Promise((reached) => {
      this.whileMoving = async (volume, { signal }) => {
        if (volume !== name) return;
        reached();
        await once(signal, 'abort');
        signal.throwIfAborted();
      };
    });
  }

  async left(): Promise<string[]> {
    const volumes = await Promise.all(VOLUMES.map((name) => this.read(name)));
    return volumes.flatMap((volume) => (volume && storingNode(volume) === 'one' ? volume.name : []));
  }

  async moves(): Promise<string[]> {
    const all = await this.operations();
    return all.filter(({ kind }) => kind === MOVE).map(({ subject, state }) => `${subject} ${state}`);
  }

  protected override kindsOf(life: Ctx, parts: PluginParts, built: BuiltSnapshots): OperationKind[] {
    const { operations, records } = parts;
    const move: OperationKind = {
      name: MOVE,
      isForAnyHost: true,
      parameters: z.null(),
      steps: [
        {
          name: 'moving',
          run: async (caller, { volumes: [volume] }) => {
            await this.whileMoving(volume!.name, caller);
            await records.change(caller, volume!, (now) => withActiveReplica(now, { node: 'three' }));
          },
        },
      ],
    };
    const begin = (caller: Ctx, request: MoveRequest) => {
      this.beforeMove(request);
      const { volume, parent } = request;
      return operations.begin(caller, move, {
        subject: volume,
        volumes: [volume],
        node: 'one',
        parameters: null,
        parent,
      });
    };
    const localVolumes = [{ name: 'cache' }];
    const read = () => Promise.resolve({ containers: [], localVolumes, isCurrent: () => true });
    const drains = createDrains({ ...parts, inventory: stub({ read }) }, { begin });
    this.#drains.set(parts.node, drains);
    return [...super.kindsOf(life, parts, built), move, drains.kind];
  }
}

class RealMovesCluster extends MoveCluster {
  static override start(): Promise<RealMovesCluster> {
    return new RealMovesCluster().openApart({});
  }

  async drain(restart: boolean): Promise<OperationRecord> {
    await createNodeRequests(ctx, {
      extensions: [],
      node: 'two',
      state: this.memory,
      operations: this.plugin('two').operations,
    }).setNode('one', { drained: true });
    return this.ended(await this.on('one', () => this.drains('one').begin(ctx, { node: 'one', restart })));
  }
}

it('moves a volume in use only with --restart, and names its containers as what is left', async () => {
  const cluster = await RealMovesCluster.start();
  for (const name of ['db', 'wiki']) await cluster.create('one', name, `data of ${name}`);
  await cluster.run('one', 'app', 'db');
  expect((await cluster.drain(false)).error).toMatch(/:\n {2}db: .*app.*--restart[^\n]*$/);
  expect(await cluster.drain(true)).toMatchObject({
    state: 'succeeded',
    remarks: ['host one: its containers still use db. Run them on another host, or move their projects'],
  });
  expect(cluster.worldOf('one').backing.size).toBe(0);
  expect(cluster.running()).toEqual(['app']);
  expect(await cluster.contentOf('db')).toBe('data of db');
});

it('ends if the new host of a volume was removed before it had accepted the data', async () => {
  const cluster = await RealMovesCluster.start();
  await cluster.create('one', 'db', 'data');
  cluster.hosts.two.atPoint = (point) => point === 'before acceptReplica';
  const { id } = await cluster.beginMove({}, 'one');
  await cluster.plugin('two').died;
  const { operations, deps } = cluster.plugin('one');
  const polling = { timeout: 20_000, interval: 5 };
  await vi.waitUntil(async () => (await operations.get(ctx, id)).node === 'two', polling);
  await cluster.memory.transact(ctx, { if: [], then: [{ delete: keys.node('two') }] });
  await vi.waitUntil(() => !deps.records.isOfCluster('two'), polling);
  expect((await cluster.drain(false)).error).toContain('db: its move was canceled');
});

it('does not wait for a new host that is lost after the switch', async () => {
  const cluster = await RealMovesCluster.start();
  await cluster.create('one', 'db', 'data');
  cluster.hosts.two.atPoint = (point) => point === 'before acceptReplica';
  await cluster.beginMove({}, 'one');
  await cluster.plugin('two').died;
  cluster.away.add('two');
  expect((await cluster.drain(false)).error).toContain(
    'db: its move waits for host two, which is unavailable',
  );
});

it('does not wait for its own move either if the new host is lost after the switch', async () => {
  const cluster = await RealMovesCluster.start();
  await cluster.create('one', 'db', 'data');
  cluster.hosts.two.atPoint = (point) => point === 'before acceptReplica';
  void cluster.plugin('two').died.then(() => cluster.away.add('two'));
  expect((await cluster.drain(false)).error).toContain('db: its move waits for host two');
});

it('moves all volumes of the host, and names what else it has', async () => {
  const cluster = await DrainCluster.start();
  await cluster.on('one', ({ service }) => service.remove(ctx, 'mail'));
  const { state, remarks } = await cluster.ended(await cluster.drain());
  expect(state).toBe('succeeded');
  expect(await cluster.moves()).toEqual(['db succeeded', 'wiki succeeded']);
  expect(remarks.join('; ')).toContain("volumes of Docker's own driver: cache");
});

it('says which volumes are left and why, and goes on with them when it is repeated', async () => {
  const cluster = await DrainCluster.start();
  cluster.beforeMove = ({ volume, restart }) => {
    if (volume === 'db' && !restart) throw new AppError('in_use', 'container app uses it');
  };
  cluster.whileMoving = (volume) =>
    volume === 'mail' ? Promise.reject(new AppError('no_space', 'the pool is full')) : Promise.resolve();
  const { error } = await cluster.ended(await cluster.drain());
  expect(error.split('\n').slice(1)).toEqual(['  db: container app uses it', '  mail: the pool is full']);
  expect(await cluster.moves()).toEqual(['mail failed', 'wiki succeeded']);
  cluster.whileMoving = () => Promise.resolve();
  expect((await cluster.ended(await cluster.drain(true))).state).toBe('succeeded');
  expect(await cluster.left()).toEqual([]);
});

it('does not succeed while the new host of a volume has not accepted its data', async () => {
  const cluster = await DrainCluster.start();
  const [db, place] = [(await cluster.read('db'))!, { node: 'three', pool: 'default' }];
  await cluster.on('one', ({ deps }) =>
    deps.records.change(ctx, db, (now) => withSwitchedReplicas(now, place, 2)),
  );
  const { error } = await cluster.ended(await cluster.drain());
  expect(error.split('\n').slice(1)).toEqual(['  db: its new host has not accepted the data']);
});

it('asks again for a move that was refused for a moment', async () => {
  const cluster = await DrainCluster.start();
  cluster.beforeMove = () => {
    cluster.beforeMove = () => undefined;
    throw new AppError('unavailable', 'etcd does not answer');
  };
  expect((await cluster.ended(await cluster.drain())).state).toBe('succeeded');
});

it('waits after a crash for a move whose volume has left already', async () => {
  const cluster = await DrainCluster.start();
  const moving = cluster.untilMoving('wiki');
  const begun = await cluster.drain();
  await moving;
  cluster.plugin('one').die();
  const wiki = (await cluster.read('wiki'))!;
  await cluster.on('two', ({ deps }) =>
    deps.records.change(ctx, wiki, (now) => withActiveReplica(now, { node: 'three' })),
  );
  const start = Promise.withResolvers<undefined>();
  cluster.whileMoving = () => start.promise;
  const waits = vi.spyOn(Operations.prototype, 'awaitStep');
  onTestFinished(() => {
    waits.mockRestore();
  });
  await cluster.restart('one');
  const { operations } = cluster.plugin('two');
  await untilTrue(async () => {
    const { state } = await operations.get(ctx, begun.id);
    return state !== 'running' || waits.mock.calls.length > 0;
  });
  start.reject(new AppError('conflict', 'app does not run'));
  expect(await cluster.ended(begun)).toMatchObject({ state: 'failed', error: 'app does not run' });
});

it('goes on after a crash, with the move that was running', async () => {
  const cluster = await DrainCluster.start();
  const moving = cluster.untilMoving('mail');
  const begun = await cluster.drain();
  await moving;
  cluster.plugin('one').die();
  expect((await cluster.drain()).id).toBe(begun.id);
  await expect(cluster.drain(true)).rejects.toThrow('already being moved, without --restart');
  cluster.whileMoving = () => Promise.resolve();
  await cluster.restart('one');
  expect((await cluster.ended(begun)).state).toBe('succeeded');
  expect(await cluster.moves()).toEqual(['db succeeded', 'mail succeeded', 'wiki succeeded']);
});

it('cancels its move when it is canceled', async () => {
  const cluster = await DrainCluster.start();
  const moving = cluster.untilMoving('mail');
  const { id } = await cluster.drain();
  await moving;
  await cluster.on('two', ({ operations }) => operations.cancel(ctx, id));
  expect((await cluster.ended({ id })).state).toBe('canceled');
  expect(await cluster.moves()).toEqual(['db succeeded', 'mail canceled']);
});

it('begins no further move when the host is no longer drained', async () => {
  const cluster = await DrainCluster.start();
  cluster.whileMoving = () => cluster.setDrained(false);
  expect((await cluster.ended(await cluster.drain())).error).toContain('host one is not drained');
  expect(await cluster.left()).toEqual(['mail', 'wiki']);
  await expect(cluster.drain()).rejects.toThrow('host one is not drained');
});
