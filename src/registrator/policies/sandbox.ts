/**
 * Runs the policies of users isolated from the plugin: in a separate thread (sandbox-worker.ts), each in its
 * own JavaScript engine, with limits for time and memory. A thread that does not answer is stopped. The next
 * call starts a new one.
 */
import { existsSync } from 'node:fs';
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { AppError } from '../../errors.js';
import type { PolicyModule, SandboxAnswer, SandboxRequest } from './sandbox-worker.js';

/** What the module of a policy exports. */
export interface SandboxExports {
  /** Names of the exported functions. */
  readonly kinds: readonly string[];
  /** All other exports, as JSON values. */
  readonly exports: Readonly<Record<string, unknown>>;
}

const LIMITS = {
  loadMs: 1_000,
  runMs: 100,
  /** Added to the limits. If the thread has not answered by then, it is stuck and is stopped. */
  graceMs: 3_000,
};
/** For the start of a thread. Generous, because a thread starts slowly while the host boots, for example. */
const START_MS = 60_000;
/** A new thread loads this first, so that the long start timeout never applies to a user's policy. */
const EMPTY_MODULE: PolicyModule = { file: '', source: '' };

/**
 * Runs the policies of users in a thread of their own.
 * @throws AppError `unavailable` in all calls if the thread has ended or cannot be started; a retry may
 * succeed
 */
export class Sandbox {
  readonly #limits: typeof LIMITS;
  readonly #closing = new AbortController();
  #worker: Worker | null = null;
  /**
   * Calls run one after the other, so that the time limit of a policy does not include the calls of others.
   */
  #queue: Promise<unknown> = Promise.resolve();

  constructor(limits: Partial<typeof LIMITS> = {}) {
    this.#limits = { ...LIMITS, ...limits };
  }

  /**
   * Compiles and runs the module.
   * @throws AppError `invalid_argument` for a mistake in the module
   */
  async load(module: PolicyModule): Promise<SandboxExports> {
    return JSON.parse(await this.#ask({ module, limits: this.#limits })) as SandboxExports;
  }

  /**
   * Calls the module's function `kind`, and returns its result. `input` is JSON: `[object, config]`.
   * @throws AppError `invalid_argument` with the error that the function threw; `deadline_exceeded` if it
   * took too long
   */
  async run(module: PolicyModule, kind: string, input: string): Promise<unknown> {
    const text = await this.#ask({ module, call: { kind, input }, limits: this.#limits });
    const [result] = JSON.parse(text) as [unknown];
    return result;
  }

  async close(): Promise<void> {
    this.#closing.abort(new AppError('unavailable', 'the registrator is stopping'));
    await this.#stop();
  }

  async #stop(): Promise<void> {
    const worker = this.#worker;
    this.#worker = null;
    await worker?.terminate();
  }

  async #ask(request: SandboxRequest): Promise<string> {
    const call = this.#queue.then(async () => {
      const answer = await this.#answerOf(request);
      // Other policies may have used up the memory of the thread, so the call is repeated in a new one. That
      // includes a call with a result: the policy may have caught the error of an allocation.
      return answer.isFull === true ? this.#answerOf(request) : answer;
    });
    this.#queue = call.catch(() => undefined);
    const answer = await call;
    if ('ok' in answer) return answer.ok;
    throw new AppError(answer.code, answer.error);
  }

  async #answerOf(request: SandboxRequest): Promise<SandboxAnswer> {
    const { loadMs, runMs, graceMs } = this.#limits;
    if (!this.#worker) await this.#exchange({ module: EMPTY_MODULE, limits: this.#limits }, START_MS);
    return this.#exchange(request, loadMs + runMs + graceMs);
  }

  async #exchange(request: SandboxRequest, timeoutMs: number): Promise<SandboxAnswer> {
    this.#closing.signal.throwIfAborted();
    const worker = (this.#worker ??= this.#start());
    const over = new AbortController();
    const timeout = setTimeout(() => {
      over.abort(`no result within ${String(timeoutMs)} ms: the thread that runs policies was stopped`);
    }, timeoutMs);
    const exited = () => {
      over.abort('the thread that runs policies exited');
    };
    worker.once('exit', exited);
    const signal = AbortSignal.any([over.signal, this.#closing.signal]);
    try {
      worker.postMessage(request);
      const [answer] = (await once(worker, 'message', { signal })) as [SandboxAnswer];
      if (answer.isFull === true) await this.#stop();
      return answer;
    } catch (reason) {
      await this.#stop();
      throw AppError.from(signal.reason ?? reason, 'unavailable');
    } finally {
      clearTimeout(timeout);
      worker.off('exit', exited);
    }
  }

  #start(): Worker {
    const options = { maxOldGenerationSizeMb: 64, stackSizeMb: 8 };
    const worker = new Worker(workerFile(), { env: {}, resourceLimits: options, stdout: true, stderr: true });
    worker.unref();
    // Without a listener, an error between two calls would end this process.
    worker.on('error', () => undefined);
    worker.on('exit', () => {
      if (this.#worker === worker) this.#worker = null;
    });
    return worker;
  }
}

/** The compiled file, or the source in tests, where nothing is compiled. */
function workerFile(): URL {
  const compiled = new URL('./sandbox-worker.js', import.meta.url);
  return existsSync(compiled) ? compiled : new URL('./sandbox-worker.ts', import.meta.url);
}
