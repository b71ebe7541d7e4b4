import { spawn, type ChildProcess } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { untilStopped } from './exec.js';
import { freePorts } from './free-ports.js';

/** A real etcd member on free ports of 127.0.0.1, with its data in a temporary directory. */
export interface TestEtcd {
  readonly endpoint: string;
  readonly port: number;
  /** Starts it again with the same data and port, and waits until it serves. */
  start(): Promise<void>;
  /** Sends a signal. After `SIGSTOP` it waits until all threads have stopped. */
  kill(signal: NodeJS.Signals): void;
  /** Kills the process and waits until it has ended. */
  stop(): Promise<void>;
  /** Deletes the data of a stopped member, as if its disk was lost. It starts empty the next time. */
  forget(): Promise<void>;
  /**
   * Calls the JSON gateway, for operations that the product does not use: compaction, users, alarms. Does not
   * work with TLS.
   */
  admin(path: string, body: Record<string, unknown>): Promise<Record<string, unknown>>;
  /** Kills the process and removes its data. */
  [Symbol.asyncDispose](): Promise<void>;
}

export interface TestEtcdTls {
  ca: string;
  certificate: string;
  key: string;
}

/** The files of a certificate that the plugin has issued in this directory. */
export function filesIn(directory: string, name: 'server' | 'peer' | 'client'): TestEtcdTls {
  const [ca, certificate, key] = ['ca.crt', `${name}.crt`, `${name}.key`].map((file) =>
    join(directory, file),
  );
  return { ca: ca!, certificate: certificate!, key: key! };
}

export interface EtcdOptions {
  tls?: TestEtcdTls;
  /**
   * The certificates of each member: one for connections with clients, one for connections with other
   * members.
   */
  tlsOf?: (index: number) => { readonly client: TestEtcdTls; readonly peer: TestEtcdTls };
  flags?: string[];
  /** Path of the executable in build/image. Default: the etcd that is installed on this machine. */
  program?: string;
}

const INSTALLED = '/usr/bin/etcd';

export async function startEtcd(options: EtcdOptions = {}): Promise<TestEtcd> {
  const [member] = await startMembers(1, options);
  return member!;
}

/** Starts the members of one cluster. */
export async function startMembers(count: number, options: EtcdOptions = {}): Promise<TestEtcd[]> {
  const { program = INSTALLED } = options;
  const remedy = program === INSTALLED ? 'apt-get install etcd-server' : 'make image';
  if (!existsSync(program)) throw new Error(`${program} is missing: run ${remedy}`);
  const ports = await freePorts(2 * count);
  const scheme = options.tlsOf ? 'https' : 'http';
  const peers = Array.from(
    { length: count },
    (_, index) => `${scheme}://127.0.0.1:${String(ports[2 * index]!)}`,
  );
  const cluster = peers.map((peer, index) => `m${String(index)}=${peer}`).join(',');
  const members = await Promise.all(
    peers.map((peer, index) =>
      createMember(ports[2 * index + 1]!, optionsOf(options, index), [
        ...['--name', `m${String(index)}`, '--initial-cluster', cluster],
        ...['--listen-peer-urls', peer, '--initial-advertise-peer-urls', peer],
      ]),
    ),
  );
  await Promise.all(members.map((member) => member.start()));
  return members;
}

function optionsOf({ tlsOf, ...options }: EtcdOptions, index: number): EtcdOptions {
  if (!tlsOf) return options;
  const { client, peer } = tlsOf(index);
  const towardsPeers = tlsFlags(peer).map((flag) => flag.replace(/^--/, '--peer-'));
  return { ...options, tls: client, flags: [...(options.flags ?? []), ...towardsPeers] };
}

/** Returns the leader if all the given members agree on it. They must be a majority. */
export async function leaderOf(members: readonly TestEtcd[]): Promise<TestEtcd | undefined> {
  const answers = await Promise.all(
    members.map(async (member) => {
      const { header, leader } = await member.admin('maintenance/status', {});
      return { member, id: (header as { member_id: string }).member_id, leader };
    }),
  );
  const found = answers.find(({ id, leader }) => id === leader);
  return answers.every(({ leader }) => leader === found?.id) ? found?.member : undefined;
}

async function createMember(port: number, options: EtcdOptions, flags: string[]): Promise<TestEtcd> {
  const directory = await mkdtemp(join(tmpdir(), 'openebs-etcd-'));
  const scheme = options.tls ? 'https' : 'http';
  const endpoint = `${scheme}://127.0.0.1:${String(port)}`;
  let child: ChildProcess | undefined;
  let output = '';

  const stop = async () => {
    const running = child;
    if (running?.exitCode !== null || running.signalCode !== null) return;
    const gone = new Promise((resolve) => running.once('exit', resolve));
    running.kill('SIGKILL');
    await gone;
  };
  return {
    endpoint,
    port,
    async start() {
      child = spawn(options.program ?? INSTALLED, [
        ...['--data-dir', directory, '--listen-client-urls', endpoint, '--advertise-client-urls', endpoint],
        ...flags,
        ...(options.tls ? tlsFlags(options.tls) : []),
        ...(options.flags ?? []),
      ]);
      output = '';
      const collect = (chunk: Buffer) => (output += chunk.toString());
      child.stdout?.on('data', collect);
      child.stderr?.on('data', collect);
      await untilServing(child, () => output);
    },
    kill(signal) {
      child?.kill(signal);
      if (signal === 'SIGSTOP' && child?.pid !== undefined) untilStopped(child.pid);
    },
    stop,
    forget: () => rm(directory, { recursive: true }),
    async admin(path, body) {
      const response = await fetch(`${endpoint}/v3/${path}`, {
        method: 'POST',
        body: JSON.stringify(body),
        // After SIGSTOP, the process still accepts connections but never answers.
        signal: AbortSignal.timeout(30_000),
      });
      const answer = (await response.json()) as Record<string, unknown>;
      if (!response.ok) throw new Error(`${path}: ${JSON.stringify(answer)}`);
      return answer;
    },
    async [Symbol.asyncDispose]() {
      await stop();
      await rm(directory, { recursive: true, force: true });
    },
  };
}

function tlsFlags({ ca, certificate, key }: TestEtcdTls): string[] {
  return ['--trusted-ca-file', ca, '--cert-file', certificate, '--key-file', key, '--client-cert-auth'];
}

async function untilServing(child: ChildProcess, output: () => string): Promise<void> {
  for (let waited = 0; waited < 30_000; waited += 50) {
    if (child.exitCode !== null) throw new Error(`etcd exited during its start:\n${output()}`);
    if (/serving (insecure )?client (requests|traffic)/.test(output())) return;
    await delay(50);
  }
  throw new Error(`etcd does not serve after 30 s:\n${output()}`);
}
