/** A file pool with its real programs, on a real file system in a file. It needs no engine. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  closeSync,
  fsyncSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  readSync,
  rmSync,
  writeSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import { createMounter } from '../../src/dataplane/mounts/mounter.js';
import { createFilePools } from '../../src/dataplane/pools/file/file-pool.js';
import { backingFile } from '../../src/dataplane/pools/file/layout.js';
import type { PoolPaths } from '../../src/dataplane/pools/file/pool-probe.js';
import type { ReplicaKey } from '../../src/dataplane/pools/pool.js';
import { createPools, type Pools } from '../../src/dataplane/pools/pools.js';
import { attempt } from '../../src/lib/attempt.js';
import { createLog } from '../../src/log.js';
import { provideKeeperPrograms, type RunningKeeper, startKeeper } from './keeper.js';

export type PoolFileSystem = 'ext4' | 'xfs' | 'btrfs';

export const run = (program: string, ...args: string[]): string =>
  execFileSync(program, args, { encoding: 'utf8' }).trim();

/** A host with one keeper, whose pools tests add. */
export class PoolHost {
  readonly #life = new AbortController();
  readonly ctx: Ctx = { log: createLog('silent'), signal: this.#life.signal, requestId: 'test' };
  readonly root = mkdtempSync(join(tmpdir(), 'pools-'));
  readonly paths = createHostPaths(this.root, '/mnt');
  readonly mounter = createMounter(this.ctx, this.paths);
  readonly poolPaths: PoolPaths = {
    ...this.paths,
    letKeeperWork: this.mounter.letKeeperWork,
    letKeeperWrite: this.mounter.letKeeperWrite,
  };
  readonly #programs = join(this.root, 'programs');
  readonly #mounted = new Set<string>();
  #keeper: RunningKeeper | undefined;

  /** Create it at the top of a test file: it runs during all of its tests. */
  constructor({ isMeasured = false } = {}) {
    beforeAll(async () => {
      await provideKeeperPrograms(this.#programs, isMeasured);
      await this.restartKeeper();
    });
    afterAll(async () => {
      this.#life.abort();
      await this.#keeper?.kill();
      for (const pool of this.#mounted) this.removePool(pool);
      rmSync(this.root, { recursive: true });
    });
  }

  async restartKeeper(): Promise<void> {
    await this.#keeper?.kill();
    this.#keeper = await startKeeper(this.paths, this.#programs);
  }

  /**
   * Returns the pools of a plugin that has just started. `beforeJob` runs after all checks, just before the
   * keeper gets a job.
   */
  startPools(beforeJob?: (job: string) => void): Pools {
    const { mounter } = this;
    const letKeeperWork: PoolPaths['letKeeperWork'] = (job, directory, file) => {
      beforeJob?.(job);
      return mounter.letKeeperWork(job, directory, file);
    };
    return createPools(createFilePools({ paths: { ...this.poolPaths, letKeeperWork }, mounter }));
  }

  /** Returns these system calls of the keeper's jobs during `work`, one line of strace for each. */
  async traceKeeper(calls: string, work: () => Promise<unknown>): Promise<string[]> {
    const file = join(this.root, 'trace');
    const options = ['-f', '-y', '-e', `trace=${calls}`, '-o', file, '-p', String(this.#keeper?.pid)];
    const strace = spawn('strace', options, { stdio: ['ignore', 'ignore', 'pipe'] });
    const ended = once(strace, 'exit');
    // It says that it is attached, or why not.
    const [said] = (await once(strace.stderr, 'data')) as [Buffer];
    if (!said.includes('attached')) throw new Error(said.toString());
    await work().finally(() => strace.kill());
    await ended;
    return readFileSync(file, 'utf8').split('\n');
  }

  /** True while a process of the keeper does such a job. */
  hasJob(kind: 'duplicate' | 'defragment' | 'erase' | 'send' | 'receive'): boolean {
    const job = `${join(this.#programs, 'openebs-mounter')}\0${kind}\0`;
    const commandOf = (pid: string) => attempt(() => readFileSync(`/proc/${pid}/cmdline`, 'utf8'));
    return readdirSync('/proc').some((pid) => commandOf(pid)?.startsWith(job) === true);
  }

  /** Makes a pool with a disk of its own. */
  addPool(pool: string, fs: PoolFileSystem, size = '400M'): void {
    mkdirSync(this.directoryOf(pool), { recursive: true });
    run('truncate', '-s', size, this.imageOf(pool));
    run(`mkfs.${fs}`, '-q', ...(fs === 'ext4' ? ['-b', '4096'] : []), this.imageOf(pool));
    run('mount', '-o', 'loop', this.imageOf(pool), this.directoryOf(pool));
    this.#mounted.add(pool);
  }

  /** Makes another pool with a copy of the disk of this one, whose file system must not write meanwhile. */
  addCopyOf(pool: string, copy: string): void {
    mkdirSync(this.directoryOf(copy), { recursive: true });
    run('cp', '--sparse=always', this.imageOf(pool), this.imageOf(copy));
    const isXfs = run('blkid', '-p', '-o', 'value', '-s', 'TYPE', this.imageOf(copy)) === 'xfs';
    run('mount', '-o', isXfs ? 'loop,nouuid' : 'loop', this.imageOf(copy), this.directoryOf(copy));
    this.#mounted.add(copy);
  }

  removePool(pool: string): void {
    // Lazy, because a lab host that has started meanwhile has a copy of the mount.
    run('umount', '--lazy', this.directoryOf(pool));
    this.#mounted.delete(pool);
    rmSync(this.imageOf(pool));
    rmSync(this.directoryOf(pool), { recursive: true });
  }

  directoryOf(pool: string): string {
    return this.paths.view(this.paths.pool(pool));
  }

  fileOf(replica: ReplicaKey): string {
    return this.paths.view(backingFile(this.paths, replica));
  }

  /** Writes a short text into the data of a replica, and syncs it. */
  write(replica: ReplicaKey, text: string): void {
    const file = openSync(this.fileOf(replica), 'r+');
    writeSync(file, text.padEnd(TEXT_BYTES), TEXT_AT);
    fsyncSync(file);
    closeSync(file);
  }

  read(replica: ReplicaKey): string {
    return readText(this.fileOf(replica));
  }

  imageOf(pool: string): string {
    return join(this.root, `${pool}.img`);
  }
}

const [TEXT_AT, TEXT_BYTES] = [3 * 2 ** 20 - 10, 64];

/** Returns the text that `PoolHost.write` has written into a file. */
export function readText(name: string): string {
  const file = openSync(name, 'r');
  const text = Buffer.alloc(TEXT_BYTES);
  readSync(file, text, 0, TEXT_BYTES, TEXT_AT);
  closeSync(file);
  return text.toString().trim();
}
