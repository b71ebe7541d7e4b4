/**
 * Runs random histories of one to three hosts on one shared state, and compares the result with a simple
 * model. Containers, volumes and policies change, events come late or get lost, and registrators stop, crash
 * and restart.
 *
 * HISTORY_SEED=N repeats one history, HISTORY_RUNS=N sets the number of histories.
 */
import { describe, expect, it } from 'vitest';
import type { ObjectKind } from '../../../src/docker/objects.js';
import { AppError } from '../../../src/errors.js';
import { createLog } from '../../../src/log.js';
import type { CloseMode, RegistryBackend } from '../../../src/registrator/backends/backend.js';
import type { MergeRule } from '../../../src/registrator/backends/common.js';
import { EtcdBackend } from '../../../src/registrator/backends/etcd/etcd-backend.js';
import { Evaluation } from '../../../src/registrator/evaluation.js';
import { ObservedObjects } from '../../../src/registrator/observed-objects.js';
import type { Policy } from '../../../src/registrator/policies/policy.js';
import { parseSource, Registry } from '../../../src/registrator/registry.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../fakes/memory-state.js';
import { records } from '../../../src/cluster/state/records.js';
import type { State } from '../../../src/cluster/state/state.js';
import { split, type Thing, tick, UnreliableEngine } from '../../fakes/untold-engine.js';
import { createRandom, type Random } from '../../support/random.js';
import { runsOf } from '../../support/exhaustive.js';

const log = createLog('silent');
const ctx = { log, signal: new AbortController().signal, requestId: 'test' };
const runs = Number(process.env['HISTORY_RUNS'] ?? runsOf(80));
const onlySeed = process.env['HISTORY_SEED'];

const objects = ['container c1', 'container c2', 'container c3', 'volume v1', 'volume v2'];
const names = ['n1', 'n2', 'n3', 'n4'];

interface Rule {
  readonly merge: MergeRule;
  readonly keys: (
    thing: Thing,
    where: { host: string; id: string; version: number },
  ) => Record<string, string>;
}
/** The keys that each policy returns for an object, by version of the policy. */
const rules: Record<string, Rule> = {
  state: {
    merge: 'min',
    keys: ({ name, running }, { version }) =>
      running ? { [`/state/${name}`]: `up${String(version)}`, '/any/up': String(version) } : {},
  },
  roll: { merge: 'union', keys: ({ name, running }) => ({ [running ? '/roll/up' : '/roll/down']: name }) },
  who: { merge: 'first', keys: ({ name }, { host, id }) => ({ [`/who/${id}`]: `${host} ${name}` }) },
  own: {
    merge: 'min',
    keys: ({ name }, { host, id }) => ({ [`/own/${host}/${id}`]: name, [`/own/${name}`]: id }),
  },
};
const policyNames = Object.keys(rules);
/** A new version of a policy may drop the function for a kind. */
const kindsOf = (version: number): ObjectKind[] =>
  version % 2 === 1 ? ['container'] : ['container', 'volume'];

interface Registrator {
  readonly observed: ObservedObjects;
  readonly evaluation: Evaluation;
  readonly backend: RegistryBackend;
  /** The leases that it renews. */
  readonly leases: Set<string>;
  complete(): void;
}

/** A host whose Docker engine and policies stay, while its registrator may stop and restart. */
class Host {
  readonly name: string;
  readonly engine: UnreliableEngine;
  readonly policies = new Map<string, { readonly version: number; readonly policy: Policy }>();
  registrator: Registrator | null = null;
  readonly #state: State;

  constructor(name: string, state: State, random: Random) {
    this.name = name;
    this.#state = state;
    this.engine = new UnreliableEngine(random.next);
  }

  /** @param refusals number of failing calls, below the limit at which a policy is skipped */
  add(name: string, version: number, refusals = 0): void {
    const { merge, keys: give } = rules[name]!;
    let left = refusals;
    const policy: Policy = {
      name: `${name}/${name}`,
      merge,
      overwrite: false,
      kinds: new Set(kindsOf(version)),
      run: async ({ id, name: called, inspect }) => {
        await tick();
        if ((left -= 1) >= 0) throw new AppError('unavailable', 'the sandbox is unavailable');
        const { Running: running } = inspect['State'] as { Running: boolean };
        return give({ name: called, running }, { host: this.name, id, version });
      },
    };
    this.policies.set(name, { version, policy });
    this.registrator?.evaluation.add(policy);
    this.registrator?.observed.reportAllAgain();
  }

  remove(name: string): void {
    this.policies.delete(name);
    this.registrator?.evaluation.remove(`${name}/${name}`);
    this.registrator?.observed.reportAllAgain();
  }

  begin(): void {
    const leases = new Set<string>();
    const all = this.#state;
    const state: State = {
      get: (...args) => all.get(...args),
      range: (...args) => all.range(...args),
      transact: (...args) => all.transact(...args),
      watch: (...args) => all.watch(...args),
      lease(...[given, ttlMs, id]) {
        if (id !== undefined) leases.add(id);
        return all.lease(given, ttlMs, id);
      },
      close: () => Promise.resolve(),
    };
    const backend = new EtcdBackend({ state, owner: this.name, log, retryMinMs: 1 });
    const node = { id: this.name, hostname: this.name, address: '192.0.2.7' };
    const evaluation = new Evaluation({ registry: new Registry(backend, log), node, log });
    for (const { policy } of this.policies.values()) evaluation.add(policy);
    const observed = new ObservedObjects({
      stream: this.engine.stream,
      objects: this.engine,
      log,
      onChange: (kind, id, object) => evaluation.onChange(kind, id, object),
      limits: { debounceMs: 0, retryMinMs: 1, retryMaxMs: 2 },
    });
    observed.start();
    const complete = () => {
      backend.complete((source) => observed.isUnknown(parseSource(source).kind, parseSource(source).id));
    };
    const registrator: Registrator = { observed, evaluation, backend, leases, complete };
    this.registrator = registrator;
    void observed.complete.then(() => {
      if (this.registrator === registrator) complete();
    });
  }

  async end(how: CloseMode): Promise<void> {
    const ended = this.registrator;
    this.registrator = null;
    await ended?.observed.close();
    await ended?.backend.close(how);
  }

  get isBusy(): boolean {
    if (!this.registrator) return false;
    const { observed, backend } = this.registrator;
    if (this.engine.isAsked || observed.stats().pending > 0 || backend.stats().pending > 0) return true;
    if (observed.failing().length > 0) return true;
    return objects.some((key) => observed.isUnknown(...split(key)));
  }
}

/** The expected keys, each with its allowed values. */
function reference(hosts: readonly Host[]): Map<string, string[]> {
  const all = new Map<string, { values: string[]; merge: MergeRule }>();
  for (const { name: host, engine, policies } of hosts.filter(({ registrator }) => registrator))
    for (const [policy, { version }] of policies)
      for (const [key, thing] of engine.things) {
        const [kind, id] = split(key);
        const { merge, keys: give } = rules[policy]!;
        const given = kindsOf(version).includes(kind) ? give(thing, { host, id, version }) : {};
        for (const [name, value] of Object.entries(given))
          all.set(name, { merge, values: [...(all.get(name)?.values ?? []), value].sort() });
      }
  const may: Record<MergeRule, (values: string[]) => string[]> = {
    min: (values) => values.slice(0, 1),
    union: (values) => [JSON.stringify([...new Set(values)])],
    first: (values) => values,
  };
  return new Map([...all].map(([name, { merge, values }]) => [name, may[merge](values)]));
}

class World {
  readonly state = createMemoryState();
  readonly told: string[] = [];
  readonly hosts: Host[];
  /** Leases that registrators renewed before they stopped. */
  readonly #left = new Set<string>();

  constructor(count: number, random: Random) {
    this.hosts = ['one', 'two', 'three'].slice(0, count).map((name) => new Host(name, this.state, random));
  }

  async end(host: Host, how: CloseMode): Promise<void> {
    const leases = host.registrator?.leases ?? [];
    await host.end(how);
    for (const id of leases) this.#left.add(id);
  }

  /** Lets all leases expire that nobody renews. */
  async expire(): Promise<void> {
    for (const id of this.#left) {
      const isKept = this.hosts.some(({ registrator }) => registrator?.leases.has(id));
      if (!isKept) await (await this.state.lease(ctx, 5_000, id)).revoke(ctx);
    }
    this.#left.clear();
  }

  async settle(): Promise<void> {
    const until = performance.now() + 10_000;
    for (const { engine, registrator } of this.hosts) {
      engine.failuresOfTen = 0;
      if (registrator) engine.deliverAll();
    }
    for (let quiet = 0; quiet < 10; quiet += 1) {
      await tick();
      if (this.hosts.some(({ isBusy }) => isBusy)) quiet = 0;
      // As each minute: sources that were unknown may be known now.
      else if (quiet === 5) for (const { registrator } of this.hosts) registrator?.complete();
      if (performance.now() > until) throw new Error('the registrators do not settle within 10 s');
    }
  }

  async check(): Promise<void> {
    await this.settle();
    await this.expire();
    await this.settle();
    const may = reference(this.hosts);
    const { entries } = await this.state.range(ctx, '/');
    const found = entries.filter(({ key }) => !key.startsWith(keys.registry));
    const allowed = found.map(({ key, value }) => [
      key,
      may.get(key)?.includes(value) ? value : may.get(key),
    ]);
    expect(Object.fromEntries(found.map(({ key, value }) => [key, value]))).toEqual({
      ...Object.fromEntries(may),
      ...Object.fromEntries(allowed),
    });
    const proposals = entries.filter(({ key }) => key.startsWith(keys.proposals));
    const owners = new Set(proposals.map(({ key, value }) => records.proposal.decode(key, value).owner));
    for (const { name, registrator } of this.hosts) if (registrator) owners.delete(name);
    expect([...owners], 'owners of proposals that have ended').toEqual([]);
  }
}

const shares = {
  create: 12,
  start: 8,
  stop: 6,
  rename: 8,
  remove: 10,
  deliver: 25,
  wait: 20,
  trouble: 5,
  policy: 12,
  'policy that is unavailable': 5,
  'no policy': 4,
  'hand-over': 3,
  withdraw: 3,
  crash: 3,
  check: 2,
};
type Action = keyof typeof shares;
const actions = Object.entries(shares).flatMap(([action, share]) =>
  Array<Action>(share).fill(action as Action),
);

async function ticks(count: number): Promise<void> {
  for (let left = count; left > 0; left -= 1) await tick();
}

async function history(seed: number): Promise<void> {
  const random = createRandom(seed);
  const { below, pick } = random;
  const world = new World(1 + below(3), random);

  async function act(action: Action, host: Host): Promise<void> {
    const { engine } = host;
    const [key, name, policy] = [pick(objects), pick(names), pick(policyNames)];
    const { running, name: called } = engine.things.get(key) ?? { running: false, name };
    world.told.push(`${host.name} ${action} ${key} ${name} ${policy}`);
    const changes: Partial<Record<Action, [Thing | null, ...string[]]>> = {
      create: [{ name, running: random.next() < 0.5 }, 'create'],
      start: [{ name: called, running: true }, 'start'],
      stop: [{ name: called, running: false }, 'kill', 'die', 'stop'],
      rename: [{ name, running }, 'rename'],
      remove: [null, 'destroy'],
    };
    const acts: Partial<Record<Action, () => unknown>> = {
      deliver: engine.deliver.bind(engine),
      wait: () => ticks(below(12)),
      trouble: () => (engine.failuresOfTen = engine.failuresOfTen > 0 ? 0 : 4),
      policy: host.add.bind(host, policy, below(6), 0),
      'policy that is unavailable': host.add.bind(host, policy, below(6), 1 + below(4)),
      'no policy': host.remove.bind(host, policy),
      'hand-over': () => world.end(host, 'hand-over'),
      withdraw: () => world.end(host, 'withdraw'),
      crash: () => world.end(host, 'hand-over').then(() => world.expire()),
      check: () => world.check(),
    };
    const change = changes[action];
    if (change) engine.change(key, ...change);
    await acts[action]?.();
  }

  try {
    for (const host of world.hosts) for (const name of policyNames) host.add(name, 2);
    for (let step = 0; step < 40; step += 1) {
      const [host, action] = [pick(world.hosts), pick(actions)];
      if (host.registrator || random.next() < 0.6) await act(action, host);
      else {
        world.told.push(`${host.name} begins`);
        host.begin();
      }
    }
    await world.check();
    for (const host of world.hosts) await world.end(host, 'withdraw');
    await world.expire();
    expect((await world.state.range(ctx, '/')).entries).toEqual([]);
  } catch (reason) {
    const what = `HISTORY_SEED=${String(seed)}: ${String(reason)}\n${world.told.join('; ')}`;
    throw new Error(what, { cause: reason });
  } finally {
    for (const host of world.hosts) await host.end('hand-over');
  }
}

describe('registrators of up to three hosts', () => {
  it(
    'register what the policies return for the objects, whatever happens to events, policies and processes',
    { timeout: 300_000 },
    async () => {
      if (onlySeed !== undefined) return history(Number(onlySeed));
      const first = Date.now() % 1_000_000;
      for (let run = 0; run < runs; run += 1) await history(first + run);
    },
  );
});
