/**
 * Starts, stops and queries stand-alone registrators as processes of this machine. Independently of the
 * product's code, it also reads the engine's API and etcd (content and history, through the JSON gateway),
 * and computes what should be in etcd.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { TestEtcd } from './etcd.js';
import { exec, type ExecOptions, type Result, waitFor } from './exec.js';
import { freePort } from './free-ports.js';

const program = resolve(import.meta.dirname, '../../src/registrator/standalone/main.ts');
const node = ['--import', 'tsx', program];
/**
 * Runs Node so that the process dies with the test run, even if that is killed. The memory limits are those
 * of the image.
 */
const nodeCommand = [
  '--pdeathsig',
  'KILL',
  process.execPath,
  '--max-semi-space-size=1',
  '--max-old-space-size=512',
  ...node,
];

/**
 * Names and values of settings, such as `LEASE` or `AT_STOP`. The defaults in tests do not depend on this
 * machine's policies, address and ports.
 */
export type Settings = Readonly<Record<string, string>>;

export interface RegistratorProcess {
  readonly port: number;
  /** Everything that it has written to standard output and standard error. */
  output(): string;
  readonly ended: Promise<{ code: number | null; signal: NodeJS.Signals | null }>;
  readonly isRunning: boolean;
  signal(signal: NodeJS.Signals): void;
  /** Sends SIGKILL and waits until the process has ended. */
  kill(): Promise<void>;
  /** Sends SIGTERM, waits until the process has ended, and returns its exit code. */
  stop(): Promise<{ code: number | null }>;
  /** Waits until everything that existed at its start is registered. */
  ready(): Promise<void>;
  stats(): Promise<RegistryStats>;
  /** The time by its own clock, from the date of an HTTP response. */
  clock(): Promise<Date>;
  rssMiB(): number;
}

/** The part of `/v1/registry` that tests use. */
export interface RegistryStats {
  readonly ready: boolean;
  readonly objects: { readonly pending: number; readonly reconciles: number; readonly inspections: number };
  readonly backends: Readonly<
    Record<string, { pending: number; writes: number; conflicts: string[]; foreign: string[] }>
  >;
}

/** A registrator with its settings. Each start is a new process with the same settings. */
export interface Registrator {
  readonly policies: {
    readonly directory: string;
    write(name: string, content: string): void;
    remove(name: string): void;
  };
  /** Settings with an empty value are left out. */
  start(more?: Settings): Promise<RegistratorProcess>;
  /** Runs another command of the program and waits for its end. */
  run(args: readonly string[], options?: ExecOptions): Promise<Result>;
  /** Kills its running processes and removes its files. */
  end(): Promise<void>;
}

export function createRegistrator(
  settings: Settings,
  env: Readonly<Record<string, string>> = {},
): Registrator {
  const directory = mkdtempSync(join(tmpdir(), 'openebs-registrator-'));
  const policies = join(directory, 'policies');
  mkdirSync(policies);
  const running = new Set<RegistratorProcess>();
  const flags = (more: Settings = {}) =>
    Object.entries({ POLICY_DIR: policies, ADDRESS: '192.0.2.7', LISTEN: 'none', ...settings, ...more })
      .filter(([, value]) => value !== '')
      .flatMap(([name, value]) => [`--${name.toLowerCase().replaceAll('_', '-')}`, value]);
  return {
    policies: {
      directory: policies,
      write(name, content) {
        mkdirSync(dirname(join(policies, name)), { recursive: true });
        writeFileSync(join(policies, name), content);
      },
      remove(name) {
        rmSync(join(policies, name));
      },
    },
    async start(more) {
      const port = await freePort();
      const args = ['run', ...flags({ LISTEN: `127.0.0.1:${String(port)}`, ...more })];
      const started = startProcess(args, port, env);
      running.add(started);
      void started.ended.then(() => running.delete(started));
      return started;
    },
    run: (args, options) => exec(process.execPath, [...node, ...args, ...flags()], options),
    async end() {
      for (const one of [...running]) await one.kill();
      rmSync(directory, { recursive: true, force: true });
    },
  };
}

const READY = '"initial registration complete';

function startProcess(
  args: readonly string[],
  port: number,
  env: Readonly<Record<string, string>>,
): RegistratorProcess {
  // The registrator must not get settings from the environment of the test run.
  const child: ChildProcess = spawn('setpriv', [...nodeCommand, ...args], {
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { PATH: process.env['PATH'] ?? '', ...env },
  });
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream?.setEncoding('utf8').on('data', (text: string) => (output += text));
  const ended = new Promise<{ code: number | null; signal: NodeJS.Signals | null }>((settle) => {
    child.on('error', (reason) => {
      output += reason.message;
      settle({ code: 127, signal: null });
    });
    child.on('close', (code, signal) => {
      settle({ code, signal });
    });
  });
  const isRunning = () => child.pid !== undefined && child.exitCode === null && child.signalCode === null;
  return {
    port,
    output: () => output,
    ended,
    get isRunning() {
      return isRunning();
    },
    signal(signal) {
      child.kill(signal);
    },
    async kill() {
      child.kill('SIGKILL');
      await ended;
    },
    async stop() {
      child.kill('SIGTERM');
      return ended;
    },
    async ready() {
      const options = { everyMs: 50, giveUp: () => !isRunning() };
      await waitFor('the registrator is ready', () => output.includes(READY), options).catch(
        (reason: unknown) => {
          throw new Error(`${String(reason)}\nits output:\n${output}`);
        },
      );
    },
    async stats() {
      const response = await fetch(`http://127.0.0.1:${String(port)}/v1/registry`);
      return (await response.json()) as RegistryStats;
    },
    async clock() {
      const { headers } = await fetch(`http://127.0.0.1:${String(port)}/healthz`);
      return new Date(headers.get('date') ?? '');
    },
    rssMiB() {
      const status = readFileSync(`/proc/${String(child.pid)}/status`, 'utf8');
      return Math.round(Number(/VmRSS:\s+(\d+) kB/.exec(status)?.[1]) / 1024);
    },
  };
}

/** A key in etcd. After a key was deleted and created again, it has another `created`. */
export interface StoredKey {
  readonly value: string;
  readonly lease: string | undefined;
  readonly created: number;
  /** Number of writes since the key was created, including the first. */
  readonly puts: number;
}

interface WireEntry {
  readonly key: string;
  readonly value?: string;
  readonly lease?: string;
  readonly create_revision?: string;
  readonly mod_revision: string;
  readonly version?: string;
}

const encoded = (text: string) => Buffer.from(text).toString('base64');
const decoded = (text = '') => Buffer.from(text, 'base64').toString('utf8');
const EVERYTHING = { key: 'AA==', range_end: 'AA==' };
/** `historyOf` writes this key to find the end of the history. Results never contain it. */
const MARK = '/history-mark';

export async function keysIn(etcd: TestEtcd): Promise<Map<string, StoredKey>> {
  const { kvs = [] } = (await etcd.admin('kv/range', EVERYTHING)) as { kvs?: WireEntry[] };
  return new Map(
    kvs
      .map(({ key, value, lease, create_revision: created, version }): [string, StoredKey] => [
        decoded(key),
        { value: decoded(value), lease, created: Number(created), puts: Number(version) },
      ])
      .filter(([key]) => key !== MARK),
  );
}

export async function keyIn(etcd: TestEtcd, key: string): Promise<StoredKey | undefined> {
  return (await keysIn(etcd)).get(key);
}

export async function revisionOf(etcd: TestEtcd): Promise<number> {
  const { header } = await etcd.admin('kv/range', { key: encoded('/none') });
  return Number((header as { revision: string }).revision);
}

/** Writes a key and returns its revision. */
export async function putKey(etcd: TestEtcd, key: string, value: string): Promise<number> {
  const { header } = await etcd.admin('kv/put', { key: encoded(key), value: encoded(value) });
  return Number((header as { revision: string }).revision);
}

export async function deleteKey(etcd: TestEtcd, key: string): Promise<void> {
  await etcd.admin('kv/deleterange', { key: encoded(key) });
}

export async function deletePrefix(etcd: TestEtcd, prefix: string): Promise<void> {
  await etcd.admin('kv/deleterange', { key: encoded(prefix), range_end: encoded(`${prefix}\xff`) });
}

export interface Change {
  /** Null: deleted. */
  readonly value: string | null;
  readonly revision: number;
}

/**
 * Lists every change of a key after a revision. It reads etcd's history, so it misses no change, unlike a
 * watch that breaks.
 */
export async function historyOf(etcd: TestEtcd, key: string, after: number): Promise<Change[]> {
  const until = await putKey(etcd, MARK, 'here');
  const response = await fetch(`${etcd.endpoint}/v3/watch`, {
    method: 'POST',
    body: JSON.stringify({ create_request: { ...EVERYTHING, start_revision: String(after + 1) } }),
    signal: AbortSignal.timeout(30_000),
  });
  const changes: Change[] = [];
  let rest = '';
  for await (const chunk of response.body!.pipeThrough(new TextDecoderStream())) {
    const lines = `${rest}${chunk}`.split('\n');
    rest = lines.pop() ?? '';
    for (const line of lines.filter((one) => one !== '')) {
      const { result } = JSON.parse(line) as { result: { events?: { type?: string; kv: WireEntry }[] } };
      for (const { type, kv } of result.events ?? []) {
        if (Number(kv.mod_revision) === until) return changes;
        if (decoded(kv.key) !== key) continue;
        const value = type === 'DELETE' ? null : decoded(kv.value);
        changes.push({ value, revision: Number(kv.mod_revision) });
      }
    }
  }
  throw new Error(`etcd ended the watch of its history:\n${rest}`);
}

export interface EngineAnswer {
  readonly status: number;
  readonly body: string;
}

/**
 * Calls an engine's API, which is faster than the `docker` command. Rejects if the engine is not reachable.
 */
export function askEngine(
  socketPath: string,
  method: 'GET' | 'POST' | 'DELETE',
  path: string,
  body?: object,
): Promise<EngineAnswer> {
  return new Promise((settle, reject) => {
    const headers = { host: 'docker', ...(body ? { 'content-type': 'application/json' } : {}) };
    const outgoing = request({ socketPath, path, method, headers, agent: false }, (response) => {
      let text = '';
      response.setEncoding('utf8').on('data', (chunk: string) => (text += chunk));
      response.on('error', reject).on('end', () => {
        settle({ status: response.statusCode ?? 0, body: text });
      });
    });
    outgoing.setTimeout(120_000, () => outgoing.destroy(new Error(`${method} ${path}: no answer in 120 s`)));
    outgoing.on('error', reject).end(body ? JSON.stringify(body) : undefined);
  });
}

type Json = Record<string, unknown>;

async function listed<T>(socketPath: string, path: string): Promise<T> {
  return bodyOf(path, await askEngine(socketPath, 'GET', path)) as T;
}

function bodyOf(path: string, { status, body }: EngineAnswer): unknown {
  if (status !== 200) throw new Error(`GET ${path}: ${String(status)} ${body}`);
  return JSON.parse(body);
}

interface InspectedContainer {
  readonly Id: string;
  readonly Name: string;
  readonly Config: {
    readonly Image: string;
    readonly Env: string[] | null;
    readonly Labels: Record<string, string> | null;
  };
  readonly State: { Running: boolean; Paused: boolean; Health?: { Status: string } };
  readonly NetworkSettings: {
    readonly Ports: Record<string, { HostIp: string; HostPort: string }[] | null> | null;
    readonly Networks: Record<
      string,
      { IPAddress: string; GlobalIPv6Address: string; Aliases: string[] | null }
    >;
  };
}

/**
 * Computes the keys and values that the policies `objects` and `services` register with their defaults. It
 * uses only the engine's API and no code of the product. For containers it supports what tests need:
 * SERVICE_NAME, SERVICE_TAGS, SERVICE_IGNORE and other SERVICE_* variables that apply to all published ports.
 */
export async function expectedRecords(
  socketPath: string,
  address = '192.0.2.7',
): Promise<Map<string, unknown>> {
  const info = await listed<{ ID: string; Name: string; ServerVersion: string }>(socketPath, '/info');
  const truth = new Map<string, unknown>();
  const inventory = (kind: string, id: string, name: string, details: Json) =>
    truth.set(`/openebs/objects/${info.ID}/${kind}/${encodeURIComponent(id)}`, {
      kind,
      id,
      name,
      ...details,
    });

  inventory('daemon', info.ID, info.Name, { version: info.ServerVersion });
  for await (const container of inspectContainers(socketPath)) {
    inventory('container', container.Id, container.Name.slice(1), containerDetails(container));
    for (const service of servicesOf(container, info.Name, address))
      truth.set(`/openebs/services/${String(service['name'])}/${String(service['id'])}`, service);
  }
  for (const { Id } of await listed<{ Id: string }[]>(socketPath, '/images/json')) {
    const { RepoTags: tags } = await listed<{ RepoTags: string[] }>(socketPath, `/images/${Id}/json`);
    inventory('image', Id, tags[0] ?? Id, { tags });
  }
  const { Volumes: volumes } = await listed<{ Volumes: { Name: string; Driver: string }[] | null }>(
    socketPath,
    '/volumes',
  );
  for (const { Name, Driver } of volumes ?? []) inventory('volume', Name, Name, { driver: Driver });
  type Network = Record<'Id' | 'Name' | 'Driver' | 'Scope', string>;
  for (const { Id, Name, Driver, Scope } of await listed<Network[]>(socketPath, '/networks'))
    inventory('network', Id, Name, { driver: Driver, scope: Scope });
  type Plugin = Record<'Id' | 'Name', string> & { Enabled: boolean };
  for (const { Id, Name, Enabled } of await listed<Plugin[]>(socketPath, '/plugins'))
    inventory('plugin', Id, Name, { enabled: Enabled });
  return truth;
}

async function* inspectContainers(socketPath: string): AsyncGenerator<InspectedContainer> {
  for (const { Id } of await listed<{ Id: string }[]>(socketPath, '/containers/json?all=1')) {
    const path = `/containers/${Id}/json`;
    const answer = await askEngine(socketPath, 'GET', path);
    // After it was killed, Docker 20.10 can keep listing a container that no longer exists.
    if (answer.status !== 404) yield bodyOf(path, answer) as InspectedContainer;
  }
}

function containerDetails({ Config, State, NetworkSettings }: InspectedContainer): Json {
  const networks = Object.entries(NetworkSettings.Networks)
    .filter(([, { IPAddress, GlobalIPv6Address }]) => `${IPAddress}${GlobalIPv6Address}` !== '')
    .map(([name, { IPAddress, GlobalIPv6Address, Aliases }]) => [
      name,
      { ip: IPAddress, ip6: GlobalIPv6Address, aliases: Aliases ?? [] },
    ]);
  return {
    image: Config.Image,
    running: State.Running,
    paused: State.Paused,
    health: State.Health?.Status ?? 'none',
    networks: Object.fromEntries(networks) as Json,
  };
}

function servicesOf(container: InspectedContainer, hostname: string, address: string): Json[] {
  const { NetworkSettings, Config } = container;
  const metadata = serviceMetadata(Config.Env ?? [], Config.Labels ?? {});
  if (!isServing(container) || 'ignore' in metadata) return [];
  const published = Object.entries(NetworkSettings.Ports ?? {}).filter(([, bindings]) => bindings?.length);
  const { name: base = Config.Image.replace(/:.*/, ''), tags = '' } = metadata;
  return published.flatMap(([exposed, bindings]) => {
    const [port = '', protocol = 'tcp'] = exposed.split('/');
    const udp = protocol === 'udp' ? ['udp'] : [];
    // If the engine chooses the port, IPv6 has another port number, which does not belong to this address.
    const ipv4 = (bindings ?? []).filter(({ HostIp }) => HostIp !== '::');
    const byPort = new Map(ipv4.map((binding) => [binding.HostPort, binding]));
    return [...byPort.values()].map(({ HostIp, HostPort }, index) => ({
      id: [hostname, container.Name.slice(1), port, ...udp, ...(index > 0 ? [HostPort] : [])].join(':'),
      name: published.length === 1 ? base : `${base}-${port}`,
      address: ['', '0.0.0.0', '::'].includes(HostIp) ? address : HostIp,
      port: Number(HostPort),
      protocol,
      tags: [...tags.split(',').filter((tag) => tag !== ''), ...udp],
      attributes: {},
    }));
  });
}

function isServing({ State }: InspectedContainer): boolean {
  const health = State.Health?.Status ?? 'none';
  return State.Running && !State.Paused && (health === 'none' || health === 'healthy');
}

function serviceMetadata(
  env: readonly string[],
  labels: Readonly<Record<string, string>>,
): Record<string, string> {
  const all = [...env.map((item) => item.split(/=(.*)/s)), ...Object.entries(labels)];
  return Object.fromEntries(
    all
      .filter(([name = '']) => name.startsWith('SERVICE_'))
      .map(([name = '', value = '']) => [name.slice('SERVICE_'.length).toLowerCase(), value]),
  );
}

/** Returns the key of an owner's proposal in etcd. */
export function proposalOf(key: string, owner: string): string {
  return `/openebs/registry/proposals/${encodeURIComponent(key)}/${owner}`;
}

/**
 * Compares all of etcd with the expected keys, and returns one line for each difference: a missing or
 * unexpected key, a wrong value, a key without a lease, a missing or wrong proposal. `owner` must be the only
 * registrator that uses this etcd.
 */
export function findDifferences(
  found: ReadonlyMap<string, StoredKey>,
  truth: ReadonlyMap<string, unknown>,
  owner: string,
): string[] {
  const faults: string[] = [];
  const expected = new Set<string>();
  for (const [key, value] of truth) {
    const stored = found.get(key);
    const held = found.get(proposalOf(key, owner));
    expected.add(key).add(proposalOf(key, owner));
    if (!stored) faults.push(`missing: ${key}`);
    else if (sorted(JSON.parse(stored.value)) !== sorted(value))
      faults.push(`${key} is ${stored.value}, not ${JSON.stringify(value)}`);
    else if (stored.lease === undefined) faults.push(`has no lease: ${key}`);
    if (!held) faults.push(`not proposed: ${key}`);
    else if ((JSON.parse(held.value) as { value?: unknown }).value !== stored?.value)
      faults.push(`proposed as ${held.value}: ${key}`);
  }
  for (const key of found.keys()) if (!expected.has(key)) faults.push(`unexpected: ${key}`);
  return faults;
}

/** Returns the value as JSON with sorted fields, so that equal values have equal texts. */
function sorted(value: unknown): string {
  return JSON.stringify(value, (_name, inner: unknown) =>
    typeof inner === 'object' && inner !== null && !Array.isArray(inner)
      ? Object.fromEntries(Object.entries(inner).toSorted(([a], [b]) => (a < b ? -1 : 1)))
      : inner,
  );
}

/**
 * Waits until etcd contains exactly what runs on the engine. Throws with the differences after the timeout.
 * If a container is removed while the registrator restarts, its keys can stay for up to a minute.
 */
export async function waitForMatch(
  socketPath: string,
  etcd: TestEtcd,
  owner: string,
  options: { readonly timeoutMs?: number; readonly details?: () => string } = {},
): Promise<void> {
  const until = performance.now() + (options.timeoutMs ?? 90_000);
  for (;;) {
    const faults = await Promise.all([keysIn(etcd), expectedRecords(socketPath)])
      .then(([found, truth]) => findDifferences(found, truth, owner))
      .catch((reason: unknown) => [String(reason)]);
    if (faults.length === 0) return;
    if (performance.now() > until)
      throw new Error(
        `etcd does not match the engine, ${String(faults.length)} differences:\n${faults.slice(0, 20).join('\n')}\n${options.details?.() ?? ''}`,
      );
    await delay(200);
  }
}
