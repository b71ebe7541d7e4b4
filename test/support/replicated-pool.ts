/**
 * A cluster with a replicated pool `safe`, and a writer that logs each sync that the pool has acknowledged.
 */
import { expect } from 'vitest';
import type { PoolView } from '../../src/services/replication/health.js';
import type { ReplicationMessage } from '../../src/services/replication/watch.js';
import { installCephClient } from './ceph-client.js';
import { openebs, withCli } from './cli.js';
import { failure, LONG_WAIT_MS, type Result, waitFor } from './exec.js';
import { closeAll, initCluster, joinCluster, waitForVoters } from './forming.js';
import type { LabHost, LabOptions } from './lab.js';
import { blockOf } from './pages.js';
import { askAdmin, createVolume, startProductHost } from './product.js';

export const DAEMON_CONTAINERS = 'openebs-ceph-mon openebs-ceph-mgr openebs-ceph-osd';

type StartHost = (options: LabOptions, settings: Record<string, string>) => Promise<LabHost>;

export interface PoolLabOptions {
  readonly settings?: Record<string, string>;
  readonly start?: StartHost;
}

/** Its hosts are web1, web2 and so on. */
export class PoolLab {
  readonly hosts: LabHost[] = [];
  readonly #options: PoolLabOptions;
  #token = '';

  constructor(options: PoolLabOptions = {}) {
    this.#options = options;
  }

  host(number: number): LabHost {
    return this.hosts[number - 1]!;
  }

  /** Starts three hosts, and connects them. */
  async form(): Promise<void> {
    const [first, ...others] = await Promise.all([1, 2, 3].map((number) => this.startHost(number)));
    this.#token = await initCluster(first!);
    await Promise.all(others.map((host) => joinCluster(host, this.#token)));
    await waitForVoters(first!, 3);
  }

  /** Starts another host, and lets it join. */
  async addHost(): Promise<LabHost> {
    const host = await this.startHost();
    await joinCluster(host, this.#token);
    return host;
  }

  close(): Promise<void> {
    return closeAll(this.hosts);
  }

  async startHost(number = this.hosts.length + 1): Promise<LabHost> {
    const { settings = {}, start = startProductHost } = this.#options;
    const host = await start({ name: `web${String(number)}`, bootScript: withCli() }, settings);
    this.hosts[number - 1] = host;
    await installCephClient(host);
    return host;
  }
}

/** Runs a script as a user does. Its standard output also has the errors. */
export function type(host: LabHost, script: string, input = ''): Promise<Result> {
  const typed = `exec 2>&1; export DOCKER_CONFIG=/run/docker-config\n${script.replaceAll('sudo ', '')}`;
  return host.shell(typed, { timeoutMs: 600_000, input });
}

/** Like `type`, but returns the output. If the script fails, it throws with the state of the pool. */
export async function typeOk(host: LabHost, script: string): Promise<string> {
  const result = await type(host, script);
  if (result.code === 0) return result.stdout;
  const log = host
    .log()
    .split('\n')
    .filter((line) => line.includes(' plugin='))
    .slice(-15);
  throw new Error([failure(script, result), (await openebs(host, 'status')).stdout, ...log].join('\n'));
}

/** Expects that the command fails, and returns its output. */
export async function refusal(host: LabHost, words: string): Promise<string> {
  const { code, stdout } = await type(host, `docker openebs ${words}`);
  expect(code, stdout).not.toBe(0);
  return stdout;
}

/** The smallest pool. Without --quick, it would take 12 GiB of this machine's disk. */
export const SMALL_POOL = '4G --quick';

/** Returns the commands of the page that contain this text, with the smallest sizes. */
export function commandsWith(text: string): string {
  return blockOf('ceph#the-replicated-pool', text).replace('100G', SMALL_POOL).replace('200G', '6G');
}

export async function poolOf(host: LabHost): Promise<PoolView | null> {
  return (JSON.parse(await askAdmin(host, '/v1/replicated-pool')) as ReplicationMessage).pool;
}

export function untilPool(host: LabHost, what: string, fits: (pool: PoolView) => boolean): Promise<PoolView> {
  const ask = async () => {
    const pool = await poolOf(host);
    if (pool && fits(pool)) return pool;
    throw new Error(JSON.stringify(pool));
  };
  return waitFor(what, ask, { timeoutMs: LONG_WAIT_MS, everyMs: 1500, ignoreErrors: true });
}

/** Waits until the pool has three copies, and no problem. */
export function untilHealed(host: LabHost): Promise<PoolView> {
  const isWell = ({ findings, survivesOneMore }: PoolView) =>
    survivesOneMore && findings.every(({ level }) => level === 'note');
  return untilPool(host, 'the pool has healed', isWell);
}

/**
 * Waits until `status` has a problem of the pool that matches. No message may send the user to Ceph's tools.
 */
export async function untilProblem(host: LabHost, pattern: RegExp): Promise<string> {
  const ask = async () => {
    const { stdout } = await openebs(host, 'status --verbose');
    expect(stdout).toMatch(pattern);
    return stdout;
  };
  const text = await waitFor(`status says ${String(pattern)}`, ask, {
    timeoutMs: LONG_WAIT_MS,
    everyMs: 1500,
  });
  expect(text).not.toMatch(/"ceph |OSD/);
  return text;
}

/**
 * Appends the next number to a file, syncs it, and then prints it with the time. It first prints what it
 * finds.
 */
const WRITER = `
  touch /data/log; n=$(tail -n 1 /data/log); echo "found \${n:-0} $(wc -l </data/log)"
  finish() { sleep "$(cat /data/delay 2>/dev/null || echo 0)"; write; exit; }
  write() { n=$((n + 1)); echo $n >>/data/log && sync /data/log || { echo failed; exit 1; }; echo "ack $n $(cut -d' ' -f1 /proc/uptime)"; }
  trap finish TERM
  while write; do sleep 0.1; done`;

export class SyncWriter {
  readonly #host: LabHost;

  private constructor(host: LabHost) {
    this.#host = host;
  }

  /** Starts it in the volume `db`, which it creates unless the test has. It restarts with its host. */
  static async start(host: LabHost): Promise<SyncWriter> {
    if ((await host.docker('volume', 'inspect', 'db')).code !== 0)
      await createVolume(host, 'db', { pool: 'safe', size: '2G' });
    const options = ['--name', 'writer', '--restart', 'always', '--network', 'none', '--stop-timeout', '30'];
    await host.ok('run', '-d', ...options, '-v', 'db:/data', 'lab', 'sh', '-c', WRITER);
    const writer = new SyncWriter(host);
    await writer.goesOn();
    return writer;
  }

  /** The last number whose sync has returned. */
  async acknowledged(): Promise<number> {
    return Number((await this.#lines()).findLast(([word]) => word === 'ack')?.[1] ?? 0);
  }

  /**
   * Waits for further writes. Then checks that none has failed, and that no start has missed an acknowledged
   * one.
   */
  async goesOn(): Promise<void> {
    const before = await this.acknowledged();
    await waitFor('the writer goes on', async () => (await this.acknowledged()) > before + 3, {
      timeoutMs: LONG_WAIT_MS,
      everyMs: 500,
    });
    let acknowledged = 0;
    for (const [word, number, lines] of await this.#lines()) {
      if (word === 'ack') acknowledged = Number(number);
      else if (word === 'found') {
        expect(Number(number)).toBeGreaterThanOrEqual(acknowledged);
        expect(lines).toBe(number);
      }
    }
  }

  /** Returns how often it has started. An I/O error restarts it. */
  async starts(): Promise<number> {
    return (await this.#lines()).filter(([word]) => word === 'found').length;
  }

  /** Returns the number that its last start has found in the volume. */
  async found(): Promise<number> {
    return Number((await this.#lines()).findLast(([word]) => word === 'found')?.[1]);
  }

  /** Returns the longest time between two writes after this one, in seconds. */
  async longestPauseAfter(number: number): Promise<number> {
    const acks = (await this.#lines()).filter(([word, one]) => word === 'ack' && Number(one) >= number);
    const times = acks.map(([, , time]) => Number(time));
    return Math.max(0, ...times.slice(1).map((time, index) => time - times[index]!));
  }

  async remove(): Promise<void> {
    await this.#host.ok('rm', '-f', 'writer');
  }

  /** A power failure can leave zeros in the log, at which `docker logs` stops. So this reads its file. */
  async #lines(): Promise<string[][]> {
    const file = await this.#host.ok('inspect', '--format', '{{.LogPath}}', 'writer');
    const text = await this.#host.shellOk(`grep -aoE '"log":"[a-z][a-z0-9 .]*' ${file} || true`);
    return text.split('\n').map((line) => line.slice('"log":"'.length).split(' '));
  }
}
