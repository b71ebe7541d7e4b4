/** `--dry-run`: runs the registrator with stores that only record its changes. */
import { once } from 'node:events';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { CONSUL_SCHEME, consulKey, serviceIdOf } from '../backends/backend.js';
import { keys } from '../../cluster/state/keys.js';
import type { State } from '../../cluster/state/state.js';
import { operationKey } from '../../cluster/state/transaction.js';
import { connectStores, startRegistrator, type Stores } from './run.js';
import type { StandaloneSettings } from './settings.js';

/** What the registrator would change. */
export interface DryRun {
  readonly differences: readonly Difference[];
  /** Number of keys that already have the right value. */
  readonly unchanged: number;
  /** What cannot be registered. `name` is that of the policy. */
  readonly problems: readonly { readonly name: string; readonly object: string; readonly problem: string }[];
}

/** One key whose value differs from what the registrator wants. */
export interface Difference {
  readonly key: string;
  /** The current value. Null: the key does not exist. */
  readonly now: string | null;
  /** The value after the change. Null: the key would be removed. */
  readonly then: string | null;
  /** Another program has written the key, so it stays. */
  readonly isForeign: boolean;
}

/** By key: the value after the change, or null if the key would be removed. */
type Changes = Map<string, string | null>;
type Agent = NonNullable<Stores['agent']>;

const SETTLE_MS = 5_000;

/**
 * Returns what `run` would change in etcd and at Consul.
 * @throws AppError if one of them does not answer
 */
export async function dryRun(ctx: Ctx, settings: StandaloneSettings): Promise<DryRun> {
  const { state, agent } = await connectStores(settings, ctx.log);
  // Unlike `run`, a dry run does not wait until etcd and Consul are available: these calls fail if one does
  // not answer.
  await state?.range(ctx, keys.policies);
  await agent?.services(ctx);
  const changes: Changes = new Map();
  const stores = {
    state: state && recordingState(state, changes),
    agent: agent && recordingAgent(agent, changes),
  };
  const running = await startRegistrator(
    ctx,
    { ...settings, AT_STOP: 'hand-over' },
    { ...stores, isDryRun: true },
  );
  try {
    const { registrator } = running;
    const settled = registrator.ready.then(() => registrator.settle(AbortSignal.timeout(SETTLE_MS)));
    await Promise.race([settled, failAtDeadline(ctx)]);
    const { backends, problems } = registrator.stats();
    const services = await agent?.services(ctx);
    const read = async (key: string) => {
      if (!key.startsWith(CONSUL_SCHEME)) return (await state?.get(ctx, key))?.value ?? null;
      const there = services?.get(serviceIdOf(key) ?? '');
      if (!there) return null;
      return JSON.stringify({ Name: there.name, Tags: there.tags, Port: there.port, Address: there.address });
    };
    const foreign = Object.values(backends).flatMap((backend) => backend.foreign);
    const differences = await differencesOf(changes, foreign, read);
    const wanted = Object.values(backends).reduce((sum, backend) => sum + backend.wanted, 0);
    return {
      differences,
      unchanged: wanted - differences.filter(({ then }) => then !== null).length,
      problems: problems.flatMap(({ policy, object, problem, expected }) =>
        expected ? [] : [{ name: policy ?? 'all', object, problem }],
      ),
    };
  } finally {
    await running.close();
  }
}

/**
 * Compares the recorded changes with the current values, and lists those that differ, and the foreign keys.
 */
export async function differencesOf(
  changes: Changes,
  foreign: readonly string[],
  read: (key: string) => Promise<string | null>,
): Promise<Difference[]> {
  const found: Difference[] = [];
  for (const [key, then] of changes) {
    const now = await read(key);
    if (now !== then) found.push({ key, now, then, isForeign: false });
  }
  for (const key of foreign) {
    const now = await read(key);
    found.push({ key, now, then: now, isForeign: true });
  }
  return found.toSorted((a, b) => (a.key < b.key ? -1 : 1));
}

/** @throws AppError `deadline_exceeded` when the signal aborts */
async function failAtDeadline({ signal }: Ctx): Promise<never> {
  await once(signal, 'abort');
  throw new AppError(
    'deadline_exceeded',
    'the dry run timed out, because Docker, etcd or Consul does not answer. Run without --dry-run: the log names the one that does not answer',
  );
}

/** Reads from the given state, and records writes instead of carrying them out. */
export function recordingState(state: State, changes: Changes): State {
  return {
    get: (...args) => state.get(...args),
    range: (...args) => state.range(...args),
    watch: (...args) => state.watch(...args),
    close: () => state.close(),
    transact(_ctx, { then }) {
      for (const operation of then) {
        // The registrator's own records are not shown.
        if (operationKey(operation).startsWith(keys.registry)) continue;
        changes.set(operationKey(operation), 'put' in operation ? operation.value : null);
      }
      // With this revision, nobody waits for a watch to deliver the changes.
      return Promise.resolve({ ok: true, revision: 0 });
    },
    lease: (_ctx, _ttlMs, id = '') =>
      Promise.resolve({
        id,
        lost: new AbortController().signal,
        ageMs: () => 0,
        revoke: () => Promise.resolve(),
      }),
  };
}

function recordingAgent(agent: Agent, changes: Changes): Agent {
  const record = (id: string, then: string | null) => {
    changes.set(consulKey(id), then);
    return Promise.resolve(null);
  };
  return {
    tokenDigest: agent.tokenDigest,
    services: (ctx) => agent.services(ctx),
    register: (_ctx, { id, body }) => record(id, body),
    deregister: (_ctx, id) => record(id, null),
    close: () => {
      agent.close();
    },
  };
}
