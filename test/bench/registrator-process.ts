/**
 * Runs the registrator as it is released: compiled, in its own process, with the Node options of its image.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { RegistratorStats } from '../../src/registrator/registrator.js';
import { LONG_WAIT_MS, waitFor } from '../support/exec.js';
import { freePort } from '../support/free-ports.js';
import { nodeOptions } from './node-options.js';

/** The image of the registrator contains a copy of the plugin's program. */
const main = resolve('build/plugin/rootfs/app/dist/registrator/standalone/main.js');

export interface RegistratorProcess {
  readonly pid: number;
  /** From the start of the process to readiness. */
  readonly readyMs: number;
  stats(): Promise<RegistratorStats>;
  /** The sum of a metric over its labels. */
  metric(name: string): Promise<number>;
  rssMb(): number;
  /** Waits until no inspection and no write is pending. */
  settled(): Promise<RegistratorStats>;
  kill(): Promise<void>;
}

export interface Settings {
  readonly socket: string;
  readonly etcd: string;
  readonly node: string;
  /** Directory of policies. The file for Traefik is below its `.run`. */
  readonly directory?: string;
}

export async function startRegistrator({
  socket,
  etcd,
  node,
  directory,
}: Settings): Promise<RegistratorProcess> {
  const listen = `127.0.0.1:${String(await freePort())}`;
  const flags = ['--docker-socket', socket, '--etcd-endpoints', etcd, '--node-id', node, '--listen', listen];
  const start = performance.now();
  const child = spawn(
    process.execPath,
    [
      ...nodeOptions,
      main,
      'run',
      '--log-level',
      'warn',
      ...[
        '--policy-dir',
        directory ?? '/nowhere',
        '--run-dir',
        directory === undefined ? 'none' : join(directory, '.run'),
      ],
      ...flags,
    ],
    { stdio: ['ignore', 'pipe', 'pipe'], env: { ...process.env, MALLOC_ARENA_MAX: '2' } },
  );
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (text: Buffer) => (output += String(text)));
  const ask = async (path: string) => {
    const response = await fetch(`http://${listen}${path}`);
    if (!response.ok) throw new Error(`${path} answers ${String(response.status)}`);
    return response.text();
  };
  const stats = async () => JSON.parse(await ask('/v1/registry')) as RegistratorStats;
  await waitFor('the registrator is ready', async () => (await ask('/readyz')) !== '', {
    timeoutMs: LONG_WAIT_MS,
    everyMs: 20,
    giveUp: () => child.exitCode !== null,
    ignoreErrors: true,
  }).catch((reason: unknown) => {
    child.kill('SIGKILL');
    throw new Error(`${String(reason)}\n${output}`);
  });
  const readyMs = performance.now() - start;
  const pid = child.pid ?? 0;
  return {
    pid,
    readyMs,
    stats,
    async metric(name) {
      const samples = (await ask('/metrics')).matchAll(new RegExp(`^${name}(?:\\{.*\\})? (\\S+)$`, 'gm'));
      return [...samples].reduce((sum, [, value]) => sum + Number(value), 0);
    },
    rssMb: () => rssMb(pid),
    async settled() {
      let now = await stats();
      await waitFor(
        'the registrator has no pending work',
        async () => {
          now = await stats();
          return now.objects.pending === 0 && now.backends['etcd']?.pending === 0;
        },
        { timeoutMs: LONG_WAIT_MS, everyMs: 20 },
      );
      return now;
    },
    async kill() {
      if (child.exitCode !== null || child.signalCode !== null) return;
      const gone = once(child, 'exit');
      child.kill('SIGKILL');
      await gone;
    },
  };
}

/** The memory that a process uses. */
export function rssMb(pid: number): number {
  const status = readFileSync(`/proc/${String(pid)}/status`, 'utf8');
  return Number(/VmRSS:\s*(\d+) kB/.exec(status)?.[1]) / 1024;
}
