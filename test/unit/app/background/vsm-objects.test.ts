import { afterAll, afterEach, beforeAll, beforeEach, expect, it, vi } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import type { RoleStatus } from '../../../../src/dataplane/roles/role-client.js';
import type { RoleObservation } from '../../../../src/dataplane/roles/role-directory.js';
import type { EngineObjects, Inspected } from '../../../../src/docker/objects.js';
import { createLog } from '../../../../src/log.js';
import { VSM } from '../../../../src/registrator/policies/built-in/vsm.js';
import type {
  TargetFacts,
  withTargetFacts as WithVsms,
} from '../../../../src/app/background/target-facts.js';
import { eventually } from '../../../support/eventually.js';
import { imitation, ownContainer } from '../../../fakes/own-container.js';

/** Wakes the polling loop, so that tests decide when a round starts. */
const sleepers = vi.hoisted(() => new Set<() => void>());

vi.mock('../../../../src/lib/sleep.js', () => ({
  msToNextTick: () => 0,
  sleepToNextTick: (_ms: number, signal?: AbortSignal) =>
    new Promise<void>((wake) => {
      sleepers.add(wake);
      signal?.addEventListener('abort', () => {
        wake();
      });
    }),
}));

/** Objects of the engine, by kind and ID. */
let engine: Map<string, Inspected>;
/** Answers of the roles, by name. A missing role does not answer. */
let roles: Map<string, RoleObservation>;
let asked: string[];
let reported: string[];
let stopping: AbortController;
let ctx: Ctx;
let vsms: TargetFacts;
let withTargetFacts: typeof WithVsms;

const inner: EngineObjects = {
  list: (_ctx, kind) => Promise.resolve([`a ${kind}`]),
  inspect: (_ctx, kind, id) => Promise.resolve(engine.get(`${kind} ${id}`) ?? null),
};

// Another test file may have loaded the module in this process without the mock.
beforeAll(async () => {
  vi.resetModules();
  ({ withTargetFacts } = await import('../../../../src/app/background/target-facts.js'));
});

afterAll(() => {
  vi.resetModules();
});

beforeEach(() => {
  sleepers.clear();
  engine = new Map();
  roles = new Map();
  [asked, reported] = [[], []];
  stopping = new AbortController();
  ctx = { log: createLog('silent'), signal: stopping.signal, requestId: 'test' };
  vsms = withTargetFacts(inner, {
    isAsleep: () => Promise.resolve(false),
    observe(_ctx, name) {
      asked.push(name);
      const found = roles.get(name);
      return found ? Promise.resolve(found) : Promise.reject(new Error('it does not answer'));
    },
  });
});

afterEach(() => {
  stopping.abort();
  vi.useRealTimers();
});

const container = (name: string, labels: Record<string, string> | null): Inspected => ({
  Id: `id-${name}`,
  Name: `/${name}`,
  Config: { Labels: labels },
});
const TARGET = { 'openebs.role': 'target', 'openebs.volume': 'db' };

function target(name: string, make = ownContainer): Inspected {
  const { Labels, Mounts } = make(`openebs-${name}`, TARGET);
  return { ...container(`openebs-${name}`, Labels), Mounts };
}

function role(state: RoleStatus['state'] | null, initiators: readonly string[] = []): RoleObservation {
  const settings = { volume: 'v1', iqn: 'iqn.v1', address: '192.0.2.7', port: '13260', size: '1024' };
  const status = { role: 'target', error: '', specHash: 'g', image: 'i' };
  return {
    present: true,
    specHash: 'g',
    settings: new Map(Object.entries(settings)),
    status: state === null ? null : { ...status, state, initiators: [...initiators] },
  };
}

const inspect = (id: string) => vsms.objects.inspect(ctx, 'container', id);

/** Runs one round of polling, and returns the containers that it reported. */
async function round(): Promise<string[]> {
  reported = [];
  const [wake] = sleepers;
  sleepers.clear();
  wake?.();
  await untilItSleeps();
  return reported;
}

async function follow(): Promise<void> {
  void vsms.follow(ctx, (id) => reported.push(id));
  await untilItSleeps();
}

async function untilItSleeps(): Promise<void> {
  await new Promise((resolve) => setImmediate(resolve));
  if (stopping.signal.aborted) return;
  await eventually(() => {
    expect(sleepers.size).toBe(1);
  });
}

it('the inspection data of a target container includes the facts of the target', async () => {
  engine.set('container t', target('t'));
  roles.set('openebs-t', role('ready', ['iqn.b', 'iqn.a']));
  expect(await inspect('t')).toEqual({
    ...target('t'),
    [VSM]: {
      volumeId: 'v1',
      iqn: 'iqn.v1',
      portal: '192.0.2.7:13260',
      sizeBytes: 1024,
      state: 'ready',
      error: '',
      initiators: ['iqn.a', 'iqn.b'],
    },
  });
  roles.set('openebs-t', role(null));
  expect(await inspect('t')).toMatchObject({ [VSM]: { state: 'down', initiators: [] } });
});

it('writes an IPv6 address in brackets in the portal', async () => {
  engine.set('container t', target('t'));
  const settings = new Map([...role('ready').settings, ['address', 'fd00::7']]);
  roles.set('openebs-t', { ...role('ready'), settings });
  expect(await inspect('t')).toMatchObject({ [VSM]: { portal: '[fd00::7]:13260' } });
});

it('does not change or poll objects that are not targets', async () => {
  const others: [string, Inspected][] = [
    ['container plain', container('plain', {})],
    ['container unlabelled', container('unlabelled', null)],
    ['container initiator', container('initiator', { 'openebs.role': 'initiator' })],
    ['container imitation', target('t', imitation)],
    ['container nameless', { Id: 'x', Config: { Labels: { 'openebs.role': 'target' } } }],
    ['volume v', { Name: '/v', Config: { Labels: { 'openebs.role': 'target' } } }],
  ];
  for (const [key, inspected] of others) engine.set(key, inspected);
  for (const [key, inspected] of others) {
    const [kind, id] = key.split(' ') as ['container' | 'volume', string];
    expect(await vsms.objects.inspect(ctx, kind, id)).toBe(inspected);
  }
  expect(await vsms.objects.list(ctx, 'volume')).toEqual(['a volume']);
  await follow();
  expect(await round()).toEqual([]);
  expect(asked).toEqual([]);
});

it('reports a target only when its facts have changed', async () => {
  for (const name of ['t', 'u']) engine.set(`container ${name}`, target(name));
  for (const name of ['t', 'u']) roles.set(name, role('starting'));
  for (const id of ['t', 'u']) await inspect(id);
  await follow();
  expect(await round()).toEqual([]);
  roles.set('openebs-t', role('ready'));
  expect(await round()).toEqual(['t']);
  // Reported again until it is inspected.
  expect(await round()).toEqual(['t']);
  expect(await inspect('t')).toMatchObject({ [VSM]: { state: 'ready' } });
  expect(await round()).toEqual([]);
  roles.set('openebs-t', role('ready', ['iqn.a']));
  expect(await round()).toEqual(['t']);
  await inspect('t');
  roles.set('openebs-t', role(null));
  expect(await round()).toEqual(['t']);
});

it('does not report a target as changed after a single missing answer', async () => {
  engine.set('container t', target('t'));
  roles.set('openebs-t', role('ready'));
  await inspect('t');
  await follow();
  roles.delete('openebs-t');
  expect(await round()).toEqual([]);
});

it('adds no facts before the first answer of a target, and reports that answer', async () => {
  engine.set('container t', target('t'));
  expect(await inspect('t')).toEqual(target('t'));
  await follow();
  expect(await round()).toEqual([]);
  roles.set('openebs-t', role('ready'));
  expect(await round()).toEqual(['t']);
});

it('stops polling a removed target, and forgets its facts', async () => {
  engine.set('container t', target('t'));
  roles.set('openebs-t', role('ready'));
  await inspect('t');
  engine.delete('container t');
  expect(await inspect('t')).toBeNull();
  await follow();
  asked = [];
  expect(await round()).toEqual([]);
  expect(asked).toEqual([]);
  roles.delete('openebs-t');
  engine.set('container t2', target('t'));
  expect(await inspect('t2')).toEqual(target('t'));
});

it('stops polling when the signal aborts', async () => {
  engine.set('container t', target('t'));
  roles.set('openebs-t', role('starting'));
  await inspect('t');
  await follow();
  await round();
  stopping.abort();
  asked = [];
  roles.set('openebs-t', role('ready'));
  expect(await round()).toEqual([]);
  expect(asked).toEqual([]);
});

it('reports a target that does not answer for a long time, and no longer shows it as ready', async () => {
  vi.useFakeTimers({ toFake: ['performance', 'Date'] });
  engine.set('container t', target('t'));
  roles.set('openebs-t', role('ready'));
  await inspect('t');
  await follow();
  roles.delete('openebs-t');
  const all: string[] = [];
  for (let rounds = 0; rounds < 60 && all.length === 0; rounds += 1) {
    vi.advanceTimersByTime(5_000);
    all.push(...(await round()));
  }
  expect(all).toEqual(['t']);
  const now = (await inspect('t')) as { Vsm?: { state: string } };
  expect(now.Vsm?.state).not.toBe('ready');
});
