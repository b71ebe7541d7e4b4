/** Operations on two hosts in memory, with a kind that only these tests have. */
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { z } from 'zod';
import type { Ctx } from '../../../src/context.js';
import { AppError } from '../../../src/errors.js';
import type { RunningOperation, OperationKind } from '../../../src/operations/operation.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { newOperationRecord } from '../../../src/cluster/state/operation-record.js';
import { records, type OperationRecord } from '../../../src/cluster/state/records.js';
import type { State } from '../../../src/cluster/state/state.js';
import type { VolumeRecords } from '../../../src/volumes/records/volume-records.js';
import { createMemoryState } from '../../fakes/memory-state.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../fakes/volume-host.js';
import { findMissingOperations } from '../../../src/operations/unreadable.js';

const checkpoint = z.object({ count: z.int().default(0), note: z.string().optional() });
type Checkpoint = z.infer<typeof checkpoint>;
type Kind = OperationKind<string, Checkpoint>;
type Work = (ctx: Ctx, operation: RunningOperation<string, Checkpoint>) => Promise<void>;

let memory: State;
let hosts: Record<'one' | 'two', VolumeHost>;
let one: VolumeProcess;
let two: VolumeProcess;
const recordsOf = new Map<string, VolumeRecords>();
/** The names of the steps that have begun. */
let ran: string[];
let work: Partial<Record<string, Work>>;

const run =
  (name: string): Work =>
  async (caller, operation) => {
    ran.push(name);
    await work[name]?.(caller, operation);
  };
const polish: Kind = {
  name: 'polish',
  isForAnyHost: true,
  parameters: z.string(),
  checkpoint,
  steps: [
    { name: 'first', run: run('first') },
    { name: 'second', run: run('second') },
    { name: 'last', run: run('last'), isPointOfNoReturn: true },
  ],
  undo: run('undo'),
};

const queued: Kind = { ...polish, name: 'queued', queuesWhenBusy: true };

/** Only the host that runs it may ask for it. */
const local: Kind = {
  name: 'local',
  parameters: z.string(),
  steps: polish.steps,
  undo: run('undo'),
};

const limited: Kind = {
  ...polish,
  name: 'limited',
  steps: [
    {
      name: 'first',
      retry: { attempts: 3, on: () => true, describeGivingUp: ({ message }) => `gave up: ${message}` },
      run: run('first'),
    },
  ],
  undoRetry: { on: ({ code }) => code === 'in_use' },
};

/** Runs on host two, as a child of `polish`. */
const helper: Kind = {
  ...polish,
  name: 'helper',
  steps: [{ name: 'helping', run: run('helping') }],
  undo: run('undo of the child'),
};

/** Like `polish`, but its second step runs on host two. `ran` also gets the host of each step. */
function relayOn(node: string): Kind {
  const here = (name: string) => run(`${name} on ${node}`);
  return {
    name: 'relay',
    isForAnyHost: true,
    parameters: z.string(),
    checkpoint,
    steps: [
      { name: 'first', run: here('first') },
      { name: 'second', run: here('second'), runsOn: () => 'two' },
      { name: 'last', run: here('last'), runsOn: () => 'one' },
    ],
    undo: here('undo'),
  };
}

beforeEach(async () => {
  [ran, work, memory] = [[], {}, createMemoryState()];
  const hostOf = (node: string) => {
    const host = createVolumeHost('auto', { node, memory, unavailableMs: () => 0 });
    host.kinds = (deps) => {
      recordsOf.set(node, deps.records);
      return [polish, queued, local, limited, helper, relayOn(node)];
    };
    return host;
  };
  hosts = { one: hostOf('one'), two: hostOf('two') };
  for (const id of ['one', 'two']) {
    const facts = { hostname: id, address: '127.0.0.1', engineVersion: '', pluginVersion: '' };
    const value = records.node.encode({ schema: 1, id, ...facts, pools: {}, labels: {} });
    await memory.transact(ctx, { if: [], then: [{ put: keys.node(id), value }] });
  }
  [one, two] = [await hosts.one.start(), await hosts.two.start()];
  await one.service.create(ctx, 'db', {});
});

afterEach(async () => {
  for (const host of Object.values(hosts)) await host.close();
  await memory.close();
});

/** Host two asks, and host one does the work. */
async function begin(kind = polish): Promise<string> {
  const request = { subject: 'db', volumes: ['db'], node: 'one', parameters: 'shiny' };
  return (await two.operations.begin(ctx, kind, request)).id;
}

const until = (id: string, expected: Partial<OperationRecord>) =>
  expect.poll(() => two.operations.get(ctx, id), { timeout: 20_000 }).toMatchObject(expected);

/** Makes the step do `before`, and then wait until the test lets it go on, or until it is canceled. */
function pauseIn(step: string, before?: Work) {
  const [reached, gate] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
  work[step] = async (caller, operation) => {
    await before?.(caller, operation);
    const aborted = once(caller.signal, 'abort');
    reached.resolve(undefined);
    await Promise.race([gate.promise, aborted]);
    caller.signal.throwIfAborted();
  };
  return {
    reached: reached.promise,
    goOn: () => {
      gate.resolve(undefined);
    },
  };
}

async function expectFree(): Promise<void> {
  const { key, value } = (await memory.get(ctx, keys.volume('db')))!;
  expect(records.volume.decode(key, value).reservation).toBeUndefined();
}

it('runs the steps in order, and shows progress and remark on other hosts', async () => {
  work['first'] = (caller, operation) => operation.remark(caller, `now ${operation.parameters}`);
  const second = pauseIn('second', (_caller, operation) => {
    operation.reportProgress(1, 4);
    return Promise.resolve();
  });
  const id = await begin();
  await until(id, { state: 'running', step: 'second', progress: { doneBytes: 1, totalBytes: 4 } });
  second.goOn();
  await until(id, { state: 'succeeded', remarks: ['now shiny'], error: '' });
  expect(ran).toEqual(['first', 'second', 'last']);
  await expectFree();
});

it('lets other hosts check a volume only for a reservation that holds it', async () => {
  const [writer, reader] = [recordsOf.get('one')!, recordsOf.get('two')!];
  await expect.poll(() => reader.volume('db')?.status).toBe('ready');
  const volume = reader.volume('db')!;
  const requested: string[] = [];
  reader.onRequest((names) => requested.push(...names));
  const reserve = async (hold: 'none' | 'exclusive') => {
    await writer.reservations.reserve(ctx, [volume], { operation: 'a', kind: 'polish', node: 'one', hold });
    await expect.poll(() => reader.volume('db')?.reservation?.hold).toBe(hold);
    return requested.splice(0);
  };
  expect(await reserve('none')).toEqual([]);
  expect(await reserve('exclusive')).toEqual(['db']);
  expect(await reserve('none')).toEqual(['db']);
});

it.each([
  ['before record write', 'first second last'],
  ['after record write', 'first second last'],
  ['before polish: first', 'first second last'],
  ['after polish: first', 'first first second last'],
  ['after polish: second', 'first second second last'],
  ['before polish: last', 'first second last'],
  ['after polish: last', 'first second last last'],
  ['before operation end', 'first second last'],
])('continues in the next process after a kill %s', async (point, expected) => {
  hosts.one.atPoint = (reached) => reached === point;
  const id = await begin();
  await one.died;
  hosts.one.atPoint = null;
  await hosts.one.start();
  await until(id, { state: 'succeeded' });
  expect(ran.join(' ')).toBe(expected);
  await expectFree();
});

it('continues on another host and comes back, with its checkpoint, which stays as its result', async () => {
  for (const step of ['first on one', 'second on two', 'last on one'])
    work[step] = (caller, operation) =>
      operation.saveCheckpoint(caller, { count: operation.checkpoint().count + 1 });
  await until(await begin(relayOn('one')), { state: 'succeeded', checkpoint: { count: 3 } });
  expect(ran).toEqual(['first on one', 'second on two', 'last on one']);
  await expectFree();
});

it('gives the checkpoint to the next step, and to the same step after a kill', async () => {
  const seen: unknown[] = [];
  work['first'] = work['second'] = (caller, operation) => {
    seen.push(operation.checkpoint());
    return operation.saveCheckpoint(caller, seen.length === 1 ? { note: 'stays' } : { count: 1 });
  };
  hosts.one.atPoint = (reached) => reached === 'after polish: second';
  const id = await begin();
  await one.died;
  hosts.one.atPoint = null;
  await hosts.one.start();
  await until(id, { state: 'succeeded' });
  expect(seen).toEqual([{ count: 0 }, { count: 0, note: 'stays' }, { count: 1, note: 'stays' }]);
});

it('comes back to a host that has restarted meanwhile', async () => {
  const second = pauseIn('second on two');
  const id = await begin(relayOn('one'));
  await second.reached;
  one.die();
  await hosts.one.start();
  second.goOn();
  await until(id, { state: 'succeeded' });
  expect(ran).toEqual(['first on one', 'second on two', 'last on one']);
});

it('is undone only by the host that has it when it is canceled', async () => {
  const second = pauseIn('second on two');
  const id = await begin(relayOn('one'));
  await second.reached;
  await one.operations.cancel(ctx, id);
  await until(id, { state: 'canceled' });
  expect(ran).toEqual(['first on one', 'second on two', 'undo on two']);
  await expectFree();
});

it('retries a step whose dependency is unavailable, and shows why', async () => {
  work['second'] = () => Promise.reject(new AppError('unavailable', 'the disk is gone'));
  const id = await begin();
  await until(id, { state: 'running', step: 'second', error: 'the disk is gone' });
  work = {};
  await until(id, { state: 'succeeded', error: '' });
  expect(ran.filter((step) => step !== 'second')).toEqual(['first', 'last']);
});

it('cleans up after any other error, and frees the volume even if that fails too', async () => {
  work['second'] = () => Promise.reject(new AppError('no_space', 'the pool is full'));
  work['undo'] = () => Promise.reject(new Error('broken'));
  await until(await begin(), {
    state: 'failed',
    error: 'the pool is full',
    remarks: ['cannot clean up: broken'],
  });
  expect(ran).toEqual(['first', 'second', 'undo']);
  await expectFree();
});

it('is canceled in the middle of a step, from another host', async () => {
  const second = pauseIn('second');
  const id = await begin();
  await second.reached;
  await two.operations.cancel(ctx, id);
  await until(id, { state: 'canceled', error: '' });
  expect(ran).toEqual(['first', 'second', 'undo']);
  await expectFree();
  await expect(two.operations.cancel(ctx, id)).rejects.toThrow(
    'the polish of db has already ended (canceled)',
  );
});

it('is not canceled after its point of no return', async () => {
  const last = pauseIn('last');
  const id = await begin();
  await last.reached;
  await expect(two.operations.cancel(ctx, id)).rejects.toThrow('cannot be canceled');
  last.goOn();
  await until(id, { state: 'succeeded' });
});

it('is canceled at once if its host was removed from the cluster', async () => {
  const last = pauseIn('last');
  const id = await begin();
  await last.reached;
  one.die();
  await memory.transact(ctx, { if: [], then: [{ delete: keys.node('one') }] });
  await expect.poll(() => two.operations.cancel(ctx, id)).toMatchObject({ state: 'canceled' });
  await expectFree();
});

it.each(['its runner', 'a cancellation'])(
  'the volume of an operation whose record is lost is freed by %s',
  async (who) => {
    const first = pauseIn('first');
    const id = await begin();
    await first.reached;
    await memory.transact(ctx, { if: [], then: [{ delete: keys.operation(id) }] });
    if (who === 'its runner') first.goOn();
    else await two.operations.cancel(ctx, id);
    await vi.waitFor(expectFree, { timeout: 20_000 });
  },
);

it('of two operations at once, one gets the volume, and nobody can remove it meanwhile', async () => {
  const first = pauseIn('first');
  await Promise.allSettled([begin(), begin()]);
  await first.reached;
  const running = async () => (await two.operations.list(ctx)).filter(({ state }) => state === 'running');
  await expect.poll(running, { timeout: 20_000 }).toHaveLength(1);
  const busy = /volume db is busy with a polish on host one.*operation cancel [0-9a-f]{8}/;
  await expect(begin()).rejects.toThrow(busy);
  await expect(one.service.remove(ctx, 'db')).rejects.toThrow(busy);
  first.goOn();
  await expect.poll(running, { timeout: 20_000 }).toHaveLength(0);
  expect(ran).toEqual(['first', 'second', 'last']);
});

it('keeps a volume mounted as a container does, also across a restart of the plugin', async () => {
  const { mounts, devices } = hosts.one.plane.world;
  work['first'] = (caller, operation) => operation.hold(caller, 'mounted');
  const second = pauseIn('second');
  const id = await begin();
  await second.reached;
  await one.service.mount(ctx, 'db', 'container');
  await one.service.unmount(ctx, 'db', 'container');
  expect(mounts.size).toBe(1);
  one.die();
  one = await hosts.one.start();
  await one.upkeep.reconcile(ctx);
  expect(mounts.size).toBe(1);
  second.goOn();
  await until(id, { state: 'succeeded' });
  await one.upkeep.reconcile(ctx);
  expect(mounts.size).toBe(0);
  expect(devices.size).toBe(0);
});

it('an exclusive hold keeps containers out, and is refused while one has the volume', async () => {
  const first = pauseIn('first', (caller, operation) => operation.hold(caller, 'exclusive'));
  const id = await begin();
  await first.reached;
  await expect(one.service.mount(ctx, 'db', 'container')).rejects.toThrow('busy with a polish');
  first.goOn();
  await until(id, { state: 'succeeded' });
  await one.service.mount(ctx, 'db', 'container');
  await until(await begin(), {
    state: 'failed',
    error: expect.stringContaining('in use on host one') as string,
  });
});

it('fails with the remedy on a host that does not know its kind', async () => {
  await until(await begin({ ...polish, name: 'wax' }), {
    state: 'failed',
    error: expect.stringContaining('upgrade') as string,
  });
});

it('lists only the newest results if asked, and still has the others', async () => {
  const ids: string[] = [];
  for (let count = 0; count < 3; count++) ids.push((await two.operations.awaitEnd(ctx, await begin())).id);
  expect((await two.operations.list(ctx, 2)).map(({ id }) => id)).toEqual(ids.slice(1));
  expect(await two.operations.get(ctx, ids[0]!)).toMatchObject({ state: 'succeeded' });
  expect(await two.operations.running(ctx)).toEqual([]);
});

it('runs no step with a checkpoint of another shape', async () => {
  const second = pauseIn('second');
  const id = await begin();
  await second.reached;
  one.die();
  await two.operations.change(ctx, id, (now) => ({ ...now, checkpoint: { count: '../etc' } }));
  await hosts.one.start();
  await until(id, { state: 'failed' });
  expect(ran).toEqual(['first', 'second']);
});

describe('a record that cannot be read', () => {
  async function rewrite(id: string, change: (stored: object) => string): Promise<void> {
    const { key, value } = (await memory.get(ctx, keys.operation(id)))!;
    await memory.transact(ctx, { if: [], then: [{ put: key, value: change(JSON.parse(value) as object) }] });
  }
  const newer = (stored: object) => JSON.stringify({ ...stored, schema: 99 });

  it.each([
    ['lacks a field', (stored: object) => JSON.stringify({ ...stored, attempts: undefined })],
    ['is no JSON', () => '{"schema":1,"id'],
    ['is empty', () => ''],
  ])(
    'and %s is canceled from any host, but frees the volume only after its step has ended',
    async (_, change) => {
      const [reached, ending] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
      work['second'] = async ({ signal }) => {
        reached.resolve(undefined);
        await once(signal, 'abort');
        ran.push('interrupted');
        await ending.promise;
        signal.throwIfAborted();
      };
      const id = await begin();
      await reached.promise;
      await rewrite(id, change);
      await two.operations.cancel(ctx, id);
      await expect.poll(() => ran).toContain('interrupted');
      expect((await recordsOf.get('two')!.fetchRecord(ctx, 'db'))?.reservation?.operation).toBe(id);
      ending.resolve(undefined);
      await until(id, { state: 'canceled', kind: 'polish', subject: 'db' });
      expect(ran).toEqual(['first', 'second', 'interrupted']);
      await expectFree();
      work = {};
      await until(await begin(), { state: 'succeeded' });
    },
  );

  it('frees the volume at once if its host was removed', async () => {
    const second = pauseIn('second');
    const id = await begin();
    await second.reached;
    await rewrite(id, (stored) => JSON.stringify({ ...stored, node: 'removed', state: 7 }));
    expect(await two.operations.cancel(ctx, id)).toMatchObject({ state: 'canceled' });
    await expectFree();
  });

  it.each([null, '{"schema":1,"id'])(
    'with the result %j is found by its reservation, and canceled',
    async (result) => {
      const known = recordsOf.get('two')!;
      const volume = (await known.fetchRecord(ctx, 'db'))!;
      const second = pauseIn('second');
      const running = await begin();
      await second.reached;
      await expect.poll(() => known.volume('db')?.reservation?.operation).toBe(running);
      expect(await findMissingOperations(ctx, memory, known)).toEqual([]);
      second.goOn();
      await until(running, { state: 'succeeded' });
      await known.reservations.reserve(ctx, [volume], {
        operation: 'lost',
        kind: 'polish',
        node: 'one',
        hold: 'none',
      });
      if (result !== null)
        await memory.transact(ctx, { if: [], then: [{ put: keys.operationResult('lost'), value: result }] });
      expect(await findMissingOperations(ctx, memory, known)).toMatchObject([
        { key: keys.operation('lost') },
      ]);
      await two.operations.cancel(ctx, 'lost');
      await until('lost', { state: 'canceled', subject: 'db' });
      await expectFree();
    },
  );

  it('of a newer version is canceled only by its own host', async () => {
    const second = pauseIn('second');
    const id = await begin();
    await second.reached;
    await rewrite(id, newer);
    await expect(two.operations.cancel(ctx, id)).rejects.toThrow('on host one: cancel it there');
    await one.operations.cancel(ctx, id);
    await until(id, { state: 'canceled' });
    await expectFree();
  });
});

describe('a step with a limit of attempts', () => {
  it('retries the errors that it declares until the last attempt, and so does its undo', async () => {
    const areLast: boolean[] = [];
    work['first'] = (_caller, operation) => {
      areLast.push(operation.isLastAttempt());
      return Promise.reject(new AppError('not_found', 'no wax'));
    };
    work['undo'] = () => {
      work['undo'] = (caller, operation) => operation.remark(caller, `after ${String(operation.failure)}`);
      return Promise.reject(new AppError('in_use', 'busy'));
    };
    const expected = {
      state: 'failed',
      error: 'gave up: no wax',
      remarks: ['after gave up: no wax'],
    } as const;
    await until(await begin(limited), expected);
    expect(areLast).toEqual([false, false, true]);
  });

  it('counts the attempts that a crash has ended', async () => {
    hosts.one.atPoint = (point) => point === 'after limited: first';
    const id = await begin(limited);
    for (let crashes = 0; crashes < 3; crashes++) {
      await one.died;
      one = await hosts.one.start();
    }
    await until(id, { state: 'failed', error: expect.stringContaining('interrupted 3 times') as string });
    expect(ran).toEqual(['first', 'first', 'first', 'undo']);
  });
});

describe('a child', () => {
  const request = { subject: 'wax', volumes: [], node: 'two', parameters: '' };
  const beginChild: Work = async (caller, { children }) => {
    await children.begin(caller, 'wax', (parent) =>
      one.operations.begin(caller, helper, { ...request, parent }),
    );
  };
  const children = async () => (await two.operations.list(ctx)).filter(({ kind }) => kind === helper.name);

  beforeEach(() => {
    work['first'] = beginChild;
    work['second'] = (caller, operation) => operation.children.awaitSuccess(caller, ['wax']);
  });

  it('is found again, also after its end, by a parent that was killed when it had begun it', async () => {
    hosts.one.atPoint = (point) => point === 'after child has begun';
    const id = await begin();
    await one.died;
    hosts.one.atPoint = null;
    await expect.poll(children).toMatchObject([{ state: 'succeeded' }]);
    one = await hosts.one.start();
    await until(id, { state: 'succeeded' });
    expect(await children()).toMatchObject([{ parent: { id, child: 'wax' } }]);
    expect(ran.filter((step) => step === 'helping')).toHaveLength(1);
  });

  it('gives its progress and its error to the parent', async () => {
    const failing = Promise.withResolvers<undefined>();
    work['helping'] = (_caller, operation) => {
      operation.reportProgress(1, 4);
      return failing.promise;
    };
    const id = await begin();
    await until(id, { progress: { doneBytes: 1, totalBytes: 4 } });
    failing.reject(new AppError('no_space', 'the pool is full'));
    await until(id, { state: 'failed', error: 'the pool is full' });
  });

  it.each(['failed', 'canceled'] as const)(
    'has ended before the undo of a parent that has %s',
    async (state) => {
      const helping = pauseIn('helping');
      if (state === 'failed')
        work['second'] = () => helping.reached.then(() => Promise.reject(new Error('no')));
      work['undo of the child'] = () => setTimeout(50);
      let seenByUndo: OperationRecord[] = [];
      work['undo'] = async () => {
        seenByUndo = await children();
      };
      const id = await begin();
      await helping.reached;
      if (state === 'canceled') await two.operations.cancel(ctx, id);
      await until(id, { state });
      expect(seenByUndo).toMatchObject([{ state: 'canceled' }]);
    },
  );

  it('cannot begin when its parent has been canceled', async () => {
    one.die();
    const id = await begin();
    await two.operations.cancel(ctx, id);
    const late = two.operations.begin(ctx, helper, { ...request, parent: { id, child: 'wax' } });
    await expect(late).rejects.toMatchObject({ code: 'conflict' });
  });

  it('is canceled when the host of its parent is removed', async () => {
    const helping = pauseIn('helping');
    await begin();
    await helping.reached;
    one.die();
    await two.operations.endAllOf(ctx, 'one');
    await expect.poll(children).toMatchObject([{ state: 'canceled' }]);
  });
});

it('an operation that waits for one volume leaves its other volumes free', async () => {
  await one.service.create(ctx, 'cache', {});
  const paused = pauseIn('first');
  await begin();
  await paused.reached;
  const request = { subject: 'both', volumes: ['cache', 'db'], node: 'one', parameters: 'shiny' };
  const { id } = await two.operations.begin(ctx, queued, request);
  await until(id, { error: expect.stringContaining('db') as string });
  expect((await recordsOf.get('one')!.fetch(ctx, 'cache'))?.reservation).toBeUndefined();
  paused.goOn();
  await until(id, { state: 'succeeded', error: '' });
});

describe('a kind that is not for any host', () => {
  const request = { subject: 'db', volumes: [], node: 'one', parameters: '/srv/mine' };
  const REFUSED = {
    state: 'failed',
    error: expect.stringContaining('no command on that host') as string,
  } as const;
  const beginHere = () => one.operations.begin(ctx, local, request);
  const savedRequests = () => readdirSync(join(hosts.one.directory, 'var/lib/openebs/operations'));
  const forge = (record: OperationRecord) =>
    memory.transact(ctx, {
      if: [],
      then: [{ put: keys.operation(record.id), value: records.operation.encode(record) }],
    });

  it('does not run for another host', async () => {
    await until((await two.operations.begin(ctx, local, request)).id, REFUSED);
    expect(ran).toEqual([]);
  });

  it('runs neither a later step nor its undo for a forged record', async () => {
    const record = newOperationRecord({ ...request, kind: local.name });
    await forge({ ...record, id: 'later', step: 'last' });
    await forge({ ...record, id: 'undone', step: 'first', ending: 'canceled' });
    await until('later', REFUSED);
    await until('undone', { state: 'canceled' });
    expect(ran).toEqual([]);
  });

  it('keeps its parameters if somebody changes the record, also after a restart', async () => {
    const second = pauseIn('second');
    const { id } = await beginHere();
    await second.reached;
    one.die();
    await forge({ ...(await two.operations.get(ctx, id)), parameters: '/etc/cron.d' });
    work = { last: (caller, operation) => operation.remark(caller, operation.parameters) };
    await hosts.one.start();
    await until(id, { state: 'succeeded', remarks: ['/srv/mine'] });
  });

  it.each(['has ended', 'was deleted', 'was deleted while its host was down'])(
    'does not run again for a record that %s',
    async (fate) => {
      const second = pauseIn('second');
      const record = await beginHere();
      await second.reached;
      if (fate.endsWith('down')) one.die();
      if (fate !== 'has ended')
        await memory.transact(ctx, { if: [], then: [{ delete: keys.operation(record.id) }] });
      if (fate.endsWith('down')) one = await hosts.one.start();
      else second.goOn();
      await expect.poll(savedRequests, { timeout: 20_000 }).toEqual([]);
      one.die();
      ran = [];
      await forge(record);
      await hosts.one.start();
      await until(record.id, REFUSED);
      expect(ran).toEqual([]);
    },
  );
});
