/** The commands ask before they delete a copy, and remove no host that the pool needs. */
import { describe, expect, it } from 'vitest';
import { adminClientOf } from '../../../../src/admin/client.js';
import { type Call, type CommandContext, exitCodes, Failure, type Run } from '../../../../src/cli/command.js';
import {
  afterLeavingPool,
  withRebootAdvice,
  withRemovalFromPool,
} from '../../../../src/services/replication/cli/hosts.js';
import { addHost, orRemoveReplicated, repairPool } from '../../../../src/services/replication/cli/pools.js';
import type { MemberView } from '../../../../src/services/replication/health.js';
import { stub } from '../../../support/stub.js';

const HOSTS = ['one', 'two', 'three', 'four'];

interface Plan {
  readonly blocker?: string;
  readonly warning?: string;
}

/** The command runs on host two, without a terminal. */
interface Situation {
  readonly two?: Partial<MemberView>;
  readonly three?: Partial<MemberView>;
  readonly copies?: number | null;
  readonly plan?: Plan;
}

/** Returns the requests that change something, `core` for the command of the core, and the exit code. */
async function run<Options>(
  wrap: (core: Run) => Run<Options, unknown>,
  names: string[],
  options: object,
  { copies = 3, plan, three, two }: Situation = {},
): Promise<unknown[]> {
  const seen: unknown[] = [];
  const members = HOSTS.map((host) => ({
    node: host,
    host,
    isServing: true,
    mayStop: true,
    ...(host === 'two' && two),
    ...(host === 'three' && three),
  }));
  const answers: Record<string, unknown> = {
    '/v1/cluster': { node: 'two' },
    '/v1/nodes': { nodes: HOSTS.map((id) => ({ id, hostname: id })) },
    '/v1/operations': { operations: [{ id: 'op', state: 'succeeded', remarks: [], progress: null }] },
    '/v1/replicated-pool': { pool: { name: 'safe', copies, members } },
    '/v1/replicated-pool/name': { name: 'safe' },
    '/v1/replicated-pool/repair-plan': { actions: ['something'], blocker: null, warning: null, ...plan },
  };
  const admin = adminClientOf(({ input, path }) => {
    if (!(path in answers)) seen.push({ [path.split('/').at(-1)!]: input });
    return Promise.resolve(answers[path] ?? { id: 'op' });
  });
  const input = stub<CommandContext['input']>({ isTerminal: false });
  const context = stub<CommandContext>({ admin, input, printError: () => undefined });
  const core: Run = () => {
    seen.push('core');
    return Promise.resolve({ document: {} as never, text: '' });
  };
  try {
    const { exitCode = exitCodes.ok } = await wrap(core)(
      stub<Call<Options>>({ names, options: options as Call<Options>['options'] }),
      context,
    );
    return [...seen, exitCode];
  } catch (reason) {
    if (reason instanceof Failure) return [...seen, reason.exitCode];
    throw reason;
  }
}

const { failed, ok, usage } = exitCodes;
const BROKEN = { isServing: false };

describe('pool rm', () => {
  it.each([
    [['safe'], { force: false }, [{ remove: { name: 'safe', force: false } }, ok]],
    [['safe'], { force: true }, [usage]],
    [['safe'], { force: true, yes: true }, [{ remove: { name: 'safe', force: true } }, ok]],
    [['safe'], { force: false, oldCopy: true }, [{ 'remove-old-copy': { name: 'safe', force: false } }, ok]],
    [['fast'], { force: true, yes: true }, ['core', ok]],
    [['fast', 'safe'], { force: true, yes: true }, [usage]],
  ])('%j with %j', async (names, options, expected) => {
    expect(await run(orRemoveReplicated, names, options)).toEqual(expected);
  });
});

it('pool add asks before it replaces a copy', async () => {
  const add = (yes: boolean, situation: Situation) =>
    run(() => addHost, ['safe', 'two'], { yes, force: false }, situation);
  expect(await add(true, { three: BROKEN })).toEqual([ok]);
  expect(await add(false, { two: BROKEN })).toEqual([usage]);
  expect(await add(true, { two: BROKEN })).toEqual([
    { add: { name: 'safe', node: 'two', force: false } },
    ok,
  ]);
});

it('pool repair asks before it can lose writes', async () => {
  const repair = (options: object, plan: Plan) => run(() => repairPool, ['safe'], options, { plan });
  expect(await repair({ yes: true }, { blocker: 'no' })).toEqual([failed]);
  expect(await repair({}, { warning: 'lost' })).toEqual([usage]);
  expect(await repair({ yes: true, dryRun: true }, { warning: 'lost' })).toEqual([ok]);
  expect(await repair({ yes: true }, { warning: 'lost' })).toEqual([
    { repair: { name: 'safe', agreed: 'lost' } },
    ok,
  ]);
});

describe('host rm', () => {
  const repaired = ['core', { repair: { name: 'safe', agreed: null } }, ok];

  it.each<[string, boolean, Situation, unknown[]]>([
    ['refuses a host whose copy works', false, { three: BROKEN }, [failed]],
    ['refuses if only one other copy exists', false, { two: BROKEN, copies: 1 }, [failed]],
    ['refuses if the pool is down', false, { two: BROKEN, copies: null }, [failed]],
    ['gives up a broken copy if two others exist', false, { two: BROKEN, copies: 2 }, repaired],
    ['with force, keeps a copy that works', true, {}, ['core', ok]],
    ['with force, leaves a pool that is down to the user', true, { two: BROKEN, copies: null }, ['core', ok]],
  ])('%s', async (_name, force, situation, expected) => {
    expect(await run(withRemovalFromPool, ['two'], { force }, situation)).toEqual(expected);
  });
});

it('cluster leave moves the copy of the host first, unless it is forced', async () => {
  expect(await run(afterLeavingPool, [], { yes: true })).toEqual([{ leave: { name: 'safe' } }, 'core', ok]);
  expect(await run(afterLeavingPool, [], { yes: true, force: true })).toEqual(['core', ok]);
});

it('host drain fails if the pool needs the host', async () => {
  const situation = { two: { mayStop: false }, three: BROKEN };
  expect(await run(withRebootAdvice, ['two'], {}, situation)).toEqual(['core', failed]);
  expect(await run(withRebootAdvice, ['three'], {}, situation)).toEqual(['core', ok]);
});
