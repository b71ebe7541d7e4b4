/**
 * Shared setup for tests of the stand-alone registrator: a Docker engine, etcds, registrators, and
 * comparisons.
 */
import { afterAll, beforeAll, expect, type TestContext } from 'vitest';
import type { Random } from './random.js';
import { type EtcdOptions, startMembers, type TestEtcd } from './etcd.js';
import { sleep, waitFor } from './exec.js';
import { type LabHost, startLabHost } from './lab.js';
import {
  askEngine,
  createRegistrator,
  type EngineAnswer,
  keyIn,
  keysIn,
  type Registrator,
  type RegistratorProcess,
  type Settings,
  waitForMatch,
} from './registrator.js';

export interface EtcdAndRegistrators {
  /** The first member. */
  readonly etcd: TestEtcd;
  readonly members: readonly TestEtcd[];
  readonly registrator: (settings?: Settings, env?: Readonly<Record<string, string>>) => Registrator;
}

export interface RegistratorLab {
  readonly host: LabHost;
  readonly engineId: string;
  /** Starts a new etcd for the test, so that no test sees keys of another. */
  readonly begin: (
    context: TestContext,
    options?: EtcdOptions & { readonly members?: number },
  ) => Promise<EtcdAndRegistrators>;
  readonly ownerOf: (instance?: string) => string;
  /** Waits until etcd contains exactly what runs on the engine. */
  readonly waitUntilRegistered: (etcd: TestEtcd, process?: RegistratorProcess) => Promise<void>;
  readonly up: (name: string, ...options: string[]) => Promise<string>;
  readonly createVolume: (name: string) => Promise<EngineAnswer>;
  readonly removeVolume: (name: string) => Promise<EngineAnswer>;
  /** Removes all containers, volumes and networks. */
  readonly removeAll: () => Promise<void>;
  readonly churn: (random: Random) => Churn;
}

/** Starts, changes and removes a few containers at random until `stop`. Many of its commands fail. */
export interface Churn {
  readonly carriedOut: number;
  stop(): Promise<void>;
}

/** Starts an engine for all tests of the file. `context`, for example a seed, is added to error messages. */
export function registratorLab(name: string, context = ''): RegistratorLab {
  let host: LabHost;
  let engineId: string;

  beforeAll(async () => {
    host = await startLabHost({ name });
    engineId = await host.ok('info', '--format', '{{.ID}}');
  });

  afterAll(async () => {
    await host.close();
  });

  const ownerOf = (instance = 'registrator') => `${engineId}.${instance}`;
  const removeVolume = (volume: string) => askEngine(host.socket, 'DELETE', `/volumes/${volume}`);
  return {
    get host() {
      return host;
    },
    get engineId() {
      return engineId;
    },
    async begin({ onTestFinished }, { members: count = 1, ...options } = {}) {
      const members = await startMembers(count, options);
      const all: Registrator[] = [];
      onTestFinished(async () => {
        await Promise.all(all.map((one) => one.end()));
        await Promise.all(members.map((member) => member[Symbol.asyncDispose]()));
      });
      return {
        etcd: members[0]!,
        members,
        registrator(settings = {}, env = {}) {
          const endpoints = members.map(({ endpoint }) => endpoint).join(',');
          const defaults = { DOCKER_SOCKET: host.socket, ETCD_ENDPOINTS: endpoints };
          const one = createRegistrator({ ...defaults, ...settings }, env);
          all.push(one);
          return one;
        },
      };
    },
    ownerOf,
    async waitUntilRegistered(etcd, process) {
      await waitForMatch(host.socket, etcd, ownerOf(), {
        details: () =>
          `${context}, end of the registrator's output:\n${process?.output().slice(-3000) ?? ''}`,
      });
    },
    up: (container, ...options) => host.ok('run', '-d', '--name', container, ...options, 'lab'),
    createVolume: (volume) =>
      askEngine(host.socket, 'POST', '/volumes/create', { Name: volume, Driver: 'local' }),
    removeVolume,
    async removeAll() {
      const ids = await host.ok('ps', '-aq');
      if (ids !== '') await host.ok('rm', '-f', '-v', ...ids.split('\n'));
      for (const volume of (await host.ok('volume', 'ls', '-q')).split('\n').filter((line) => line !== ''))
        await removeVolume(volume);
      await host.ok('network', 'prune', '-f');
    },
    churn: (random) => startChurn(host, random),
  };
}

export const published = (name: string) => ['-p', '80', '-e', `SERVICE_NAME=${name}`];

/**
 * `stop` waits until at least this many commands have succeeded, even on a slow engine. Most commands fail
 * because their container does not exist.
 */
const MIN_CHANGES = 3;

function startChurn(host: LabHost, random: Random): Churn {
  let carriedOut = 0;
  const over = new AbortController();
  const change = async () => {
    // Not hexadecimal: Docker takes an unknown name for the start of an ID.
    const name = `churn${String(random.below(6))}`;
    const other = `churn${String(random.below(6))}`;
    const choices: string[][] = [
      ['run', '-d', '--name', name, ...published(name), 'lab'],
      ['run', '-d', '--name', name, ...published(name), 'lab'],
      ['stop', '-t', '1', name],
      ['start', name],
      ['kill', name],
      ['rm', '-f', name],
      ['rename', name, other],
      ['network', 'connect', 'net1', name],
      ['network', 'disconnect', 'net1', name],
      ['pause', name],
      ['unpause', name],
    ];
    const { code, stderr } = await host.docker(...choices[random.below(choices.length)]!);
    if (code === 0) carriedOut += 1;
    else if (stderr.includes('Cannot connect')) await sleep(100);
  };
  const changing = (async () => {
    while (!over.signal.aborted || carriedOut < MIN_CHANGES) await change();
  })();
  return {
    get carriedOut() {
      return carriedOut;
    },
    async stop() {
      over.abort();
      await changing;
    },
  };
}

export async function waitUntilEmpty(etcd: TestEtcd): Promise<void> {
  let left: string[] = [];
  await waitFor(
    'etcd is empty',
    async () => {
      left = [...(await keysIn(etcd)).keys()];
      return left.length === 0;
    },
    { ignoreErrors: true },
  ).catch((reason: unknown) => {
    throw new Error(`${String(reason)}\nremaining keys: ${left.slice(0, 20).join('\n')}`);
  });
}

export async function waitForValue(etcd: TestEtcd, key: string, value: string | undefined): Promise<void> {
  let now: string | undefined;
  await waitFor(
    `${key} is ${String(value)}`,
    async () => {
      now = (await keyIn(etcd, key))?.value;
      return now === value;
    },
    { everyMs: 50, ignoreErrors: true },
  ).catch((reason: unknown) => {
    throw new Error(`${String(reason)}: the current value is ${String(now)}`);
  });
}

/** Keys that must not be deleted, each with the revision at which it was created. */
export type PermanentKeys = ReadonlyMap<string, number>;

/** Finds the keys of all services and objects with this name. */
export async function findPermanentKeys(etcd: TestEtcd, name: string): Promise<PermanentKeys> {
  const found = [...(await keysIn(etcd))].filter(
    ([key, { value }]) => !key.includes('/registry/') && value.includes(`"${name}"`),
  );
  expect(found.length).toBeGreaterThanOrEqual(1);
  return new Map(found.map(([key, { created }]) => [key, created]));
}

/**
 * Checks that none of the keys was ever deleted, not even briefly: a key that is created again has another
 * `created`. Unlike a key's history, this value survives a compaction.
 */
export async function expectNeverDeleted(etcd: TestEtcd, staying: PermanentKeys): Promise<void> {
  const now = await keysIn(etcd);
  expect(new Map([...staying.keys()].map((key) => [key, now.get(key)?.created]))).toEqual(staying);
}

/** Calls `one` for each index below `count`, at most `many` calls in parallel. */
export async function sideBySide(
  count: number,
  many: number,
  one: (index: number) => Promise<void>,
): Promise<void> {
  let next = 0;
  const worker = async () => {
    while (next < count) await one(next++);
  };
  await Promise.all(Array.from({ length: many }, worker));
}
