/**
 * Runs the functions of a module in a worker process (isolated-worker.ts), with limits for time and memory.
 * It is for parsers of files that a container can write.
 *
 * A thread would not do: it cannot be stopped in native code, Node's option --max-old-space-size overrides
 * its memory limit, and one large allocation in it ends the whole process.
 *
 * INVARIANTS
 * - The process exists only during calls, and for a few seconds after the last one.
 * - Results and exceeded limits are cached by the arguments, so the functions must be pure.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { deserialize } from 'node:v8';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { attempt } from './attempt.js';
import type { WorkerAnswer, WorkerRequest } from './isolated-worker.js';
import { stretched } from './overload.js';
import { RecentMap } from './recent-map.js';
import { Slots } from './slots.js';

type Arguments<F> = F extends (...args: infer A) => unknown ? A : never;
type Result<F> = F extends (...args: never[]) => infer R ? R : never;

/** Counts the processor time of several calls. A cached call counts as much as it did when it ran. */
export interface Meter {
  usedMs: number;
}

/** The exported functions of the module `M`. Their arguments and results are plain data, or maps. */
export interface Isolated<M> {
  /**
   * @throws `invalid_argument` if the function exceeds a limit or throws. The message is a clause, such as
   * "it needs more than 5 s". `unavailable` if the process fails for another reason
   */
  call<K extends keyof M & string>(
    ctx: Ctx,
    name: K,
    args: Arguments<M[K]>,
    meter?: Meter,
  ): Promise<Result<M[K]>>;
}

const LIMITS = {
  /** Processor time, because a limit by the clock would reject harmless files on a busy host. */
  cpuMs: 5000,
  /** The resident memory of the process, of which Node itself takes a fifth. */
  memoryBytes: 256 * 2 ** 20,
  resultBytes: 2 ** 20,
  idleMs: 5000,
};
/** By the clock, for a start or a call. It ends a process that gets no processor time. */
const TIMEOUT_MS = 120_000;
const CHECK_MS = 50;
const CACHE_BYTES = 4 * 2 ** 20;
/** What an entry of the cache takes besides its result. */
const ENTRY_BYTES = 1024;
const CACHED_FAILURES = 256;
/** `.js`, or `.ts` in tests, where nothing is compiled. */
const EXTENSION = path.extname(import.meta.filename);

export class IsolatedModule<M> implements Isolated<M> {
  readonly #module: string;
  readonly #limits: typeof LIMITS;
  /** One call at a time, in their order: a caller with many files queues again for each. */
  readonly #slots = new Slots(1);
  readonly #results = new Map<string, Success>();
  /** Apart from the results, so that many of those cannot displace a costly failure. */
  readonly #failures = new RecentMap<string, WorkerAnswer>(CACHED_FAILURES);
  #cachedBytes = 0;
  #worker: ChildProcess | null = null;
  #idleTimer: NodeJS.Timeout | undefined;

  /** @param module the URL of the module, without its extension */
  constructor(module: URL, limits: Partial<typeof LIMITS> = {}) {
    this.#module = module.href + EXTENSION;
    this.#limits = { ...LIMITS, ...limits };
  }

  async call<K extends keyof M & string>(
    ctx: Ctx,
    name: K,
    args: Arguments<M[K]>,
    meter: Meter = { usedMs: 0 },
  ): Promise<Result<M[K]>> {
    // Many cached calls in a row must not block other work.
    await setImmediate();
    const key = keyOf([name, args]);
    const cached = () => this.#results.get(key) ?? this.#failures.get(key);
    const answer =
      cached() ??
      (await this.#slots.run(
        ctx.signal,
        async () => cached() ?? this.#keep(key, await this.#run(name, args)),
      ));
    meter.usedMs += answer.usedMs;
    if ('failure' in answer) throw new AppError('invalid_argument', answer.failure);
    return deserialize(answer.result) as Result<M[K]>;
  }

  #keep(key: string, answer: WorkerAnswer): WorkerAnswer {
    if ('failure' in answer) {
      this.#failures.set(key, answer);
      return answer;
    }
    // The result is a part of a larger buffer.
    this.#results.set(key, { ...answer, result: new Uint8Array(answer.result) });
    this.#cachedBytes += ENTRY_BYTES + answer.result.length;
    for (const [oldest, { result }] of this.#results) {
      if (this.#cachedBytes <= CACHE_BYTES) break;
      this.#results.delete(oldest);
      this.#cachedBytes -= ENTRY_BYTES + result.length;
    }
    return answer;
  }

  async #run(name: string, args: unknown[]): Promise<WorkerAnswer> {
    const { idleMs, memoryBytes, resultBytes } = this.#limits;
    clearTimeout(this.#idleTimer);
    const worker = this.#worker?.connected ? this.#worker : await this.#start();
    const request: WorkerRequest = { name, args, resultBytes, timeoutMs: 2 * TIMEOUT_MS };
    const startMs = usageOf(worker).cpuMs;
    worker.send(request);
    const answer = await this.#nextAnswer(worker, () => this.#excessOf(worker, startMs));
    // The garbage of this call must not count against the next one.
    if (usageOf(worker).memoryBytes > memoryBytes / 2) this.#stop();
    this.#idleTimer = setTimeout(() => {
      this.#stop();
    }, stretched(idleMs)).unref();
    return answer;
  }

  async #start(): Promise<ChildProcess> {
    // V8 dumps core at this limit, so it is only a second barrier, and makes V8 collect garbage in time.
    const heap = `--max-old-space-size=${String(this.#limits.memoryBytes / 2 ** 20)}`;
    const worker = fork(path.join(import.meta.dirname, `isolated-worker${EXTENSION}`), [this.#module], {
      execArgv: [heap, '--max-semi-space-size=4', ...(EXTENSION === '.ts' ? ['--import', 'tsx'] : [])],
      env: {},
      serialization: 'advanced',
      stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
    });
    // Without a listener, an error between two calls would end this process.
    worker.on('error', () => undefined);
    worker.unref();
    worker.channel?.unref();
    this.#worker = worker;
    const ready = await this.#nextAnswer(worker, () => null);
    if ('failure' in ready) throw workerFailed('cannot start');
    return worker;
  }

  #stop(): void {
    this.#worker?.kill('SIGKILL');
    this.#worker = null;
  }

  /** Returns the limit that the running call has exceeded, or null. */
  #excessOf(worker: ChildProcess, startMs: number): string | null {
    const { cpuMs, memoryBytes } = usageOf(worker);
    if (memoryBytes > this.#limits.memoryBytes) return this.#tooMuchMemory();
    const isTooSlow = cpuMs - startMs > this.#limits.cpuMs;
    return isTooSlow ? `it needs more than ${String(this.#limits.cpuMs / 1000)} s` : null;
  }

  #tooMuchMemory(): string {
    return `it needs more than ${String(this.#limits.memoryBytes / 2 ** 20)} MiB of memory`;
  }

  async #nextAnswer(worker: ChildProcess, findExcess: () => string | null): Promise<WorkerAnswer> {
    const { promise, resolve, reject } = Promise.withResolvers<WorkerAnswer>();
    const exceed = (failure: string) => {
      this.#stop();
      resolve({ failure, usedMs: this.#limits.cpuMs });
    };
    const fail = (what: string) => {
      this.#stop();
      reject(workerFailed(what));
    };
    const onError = (error: Error) => {
      fail(`has failed (${error.message})`);
    };
    const onExit = (code: number | null, signal: NodeJS.Signals | null) => {
      // V8 raises these when it gets no memory.
      if (signal === 'SIGABRT' || signal === 'SIGTRAP') exceed(this.#tooMuchMemory());
      else fail(`has ended (${signal ?? String(code)})`);
    };
    const deadline = performance.now() + TIMEOUT_MS;
    const checks = setInterval(() => {
      const excess = findExcess();
      if (excess !== null) exceed(excess);
      else if (performance.now() > deadline) fail('does not answer');
    }, CHECK_MS);
    worker.once('message', resolve).once('error', onError).once('exit', onExit);
    try {
      return await promise;
    } finally {
      clearInterval(checks);
      worker.off('message', resolve).off('error', onError).off('exit', onExit);
    }
  }
}

type Success = Extract<WorkerAnswer, { readonly result: Uint8Array }>;

function workerFailed(what: string): AppError {
  return new AppError('unavailable', `the process that parses files ${what}: check the host's free memory`);
}

function keyOf(value: unknown): string {
  const json = JSON.stringify(value, (_name, one: unknown) => (one instanceof Map ? [...one] : one));
  return createHash('sha256').update(json).digest('base64');
}

/** Linux counts processor time in these units on all architectures. */
const TICK_MS = 10;

/** Both are 0 for a process that has ended. */
function usageOf({ pid }: ChildProcess): { readonly cpuMs: number; readonly memoryBytes: number } {
  const read = (name: string) => attempt(() => readFileSync(`/proc/${String(pid)}/${name}`, 'utf8')) ?? '';
  // The fields 14 and 15 of proc_pid_stat(5). The name in field 2 can contain spaces.
  const [user = 0, system = 0] = read('stat').split(') ').at(-1)?.split(' ').slice(11, 13) ?? [];
  const [, kibibytes = 0] = /^VmRSS:\s+(\d+)/m.exec(read('status')) ?? [];
  return { cpuMs: (Number(user) + Number(system)) * TICK_MS, memoryBytes: Number(kibibytes) * 1024 };
}
