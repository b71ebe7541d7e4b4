import { spawn, type ChildProcess } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { untilStopped } from './exec.js';
import { freePorts } from './free-ports.js';

/** A real Consul agent in server mode, on free ports of 127.0.0.1, with its data in a temporary directory. */
export interface TestConsul {
  /** `http://127.0.0.1:PORT` */
  readonly address: string;
  /** The same API with mutual TLS. Works only if the agent was started with certificates. */
  readonly secureAddress: string;
  /** The same API on a unix socket. */
  readonly socket: string;
  /** Starts it again with the same data and ports, and waits until it serves. */
  start(): Promise<void>;
  /** Sends a signal. After `SIGSTOP` it waits until all threads have stopped. */
  kill(signal: NodeJS.Signals): void;
  /** Kills the process and waits until it has ended. */
  stop(): Promise<void>;
  /** Deletes the data of a stopped agent, so that it knows no services at its next start. */
  forget(): Promise<void>;
  /** Calls the API; throws if the status is not a success. */
  api(method: 'GET' | 'PUT', path: string, body?: object): Promise<unknown>;
  services(): Promise<Readonly<Record<string, ListedService>>>;
  /** Kills the process and removes its data. */
  [Symbol.asyncDispose](): Promise<void>;
}

export interface ListedService {
  readonly ID: string;
  readonly Service: string;
  readonly Tags: readonly string[];
  readonly Meta: Readonly<Record<string, string>>;
  readonly Port: number;
  readonly Address: string;
}

export const consulProgram = resolve(import.meta.dirname, '../../build/cache/consul1.8.7/usr/bin/consul');

/** Null if Consul is installed. Otherwise the reason why tests with a real agent are skipped. */
export const whyNoConsul = existsSync(consulProgram)
  ? null
  : `${consulProgram} is missing: run "plugin/dev/setup.sh test", which downloads it from deb.debian.org`;

/** Paths of PEM files. */
export interface TestConsulTls {
  readonly ca: string;
  readonly certificate: string;
  readonly key: string;
}

/** @param settings additional settings, as in Consul's configuration file */
export async function startConsul(settings: object = {}, tls?: TestConsulTls): Promise<TestConsul> {
  const directory = await mkdtemp(join(tmpdir(), 'openebs-consul-'));
  const data = join(directory, 'data');
  const socket = join(directory, 'http.sock');
  const [httpPort, httpsPort, serfPort, serverPort] = await freePorts(4);
  const address = `http://127.0.0.1:${String(httpPort)}`;
  const configuration = {
    server: true,
    bootstrap_expect: 1,
    node_name: 'test',
    data_dir: data,
    bind_addr: '127.0.0.1',
    addresses: { http: `127.0.0.1 unix://${socket}` },
    ports: {
      http: httpPort,
      https: tls ? httpsPort : -1,
      serf_lan: serfPort,
      server: serverPort,
      serf_wan: -1,
      dns: -1,
      grpc: -1,
    },
    performance: { raft_multiplier: 1 },
    disable_update_check: true,
    log_level: 'WARN',
    ...(tls
      ? { ca_file: tls.ca, cert_file: tls.certificate, key_file: tls.key, verify_incoming_https: true }
      : {}),
    ...settings,
  };
  let child: ChildProcess | undefined;
  let output = '';

  const stop = async () => {
    const running = child;
    if (running?.exitCode !== null || running.signalCode !== null) return;
    const gone = new Promise((settle) => running.once('exit', settle));
    running.kill('SIGKILL');
    await gone;
  };
  const api = async (method: string, path: string, body?: object): Promise<unknown> => {
    const response = await fetch(`${address}${path}`, {
      method,
      ...(body ? { body: JSON.stringify(body) } : {}),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${path}: ${String(response.status)} ${text}`);
    return text === '' ? undefined : JSON.parse(text);
  };
  const start = async () => {
    child = spawn(consulProgram, ['agent', '-hcl', JSON.stringify(configuration)]);
    output = '';
    const collect = (chunk: Buffer) => (output += chunk.toString());
    child.stdout?.on('data', collect);
    child.stderr?.on('data', collect);
    await untilServing(child, api, () => output);
  };
  await start();
  return {
    address,
    secureAddress: `https://127.0.0.1:${String(httpsPort)}`,
    socket,
    start,
    kill(signal) {
      child?.kill(signal);
      if (signal === 'SIGSTOP' && child?.pid !== undefined) untilStopped(child.pid);
    },
    stop,
    forget: () => rm(data, { recursive: true, force: true }),
    api,
    services: async () => (await api('GET', '/v1/agent/services')) as Record<string, ListedService>,
    async [Symbol.asyncDispose]() {
      await stop();
      await rm(directory, { recursive: true, force: true });
    },
  };
}

/** Waits until the agent has a leader. Without one it accepts services, but rejects calls with a token. */
async function untilServing(
  child: ChildProcess,
  api: (method: string, path: string) => Promise<unknown>,
  output: () => string,
): Promise<void> {
  for (let waited = 0; waited < 30_000; waited += 50) {
    // The cause follows a long banner, and the summary of the tests shows only the first lines of an error.
    const lastLines = output().trim().split('\n').slice(-4).join('\n');
    if (child.exitCode !== null) throw new Error(`consul exited during its start:\n${lastLines}`);
    const leader = await api('GET', '/v1/status/leader').catch(() => '');
    if (leader !== '') return;
    await delay(50);
  }
  throw new Error(`consul does not serve after 30 s:\n${output()}`);
}
