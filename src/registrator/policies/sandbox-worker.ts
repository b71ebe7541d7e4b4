/**
 * The thread that runs the policies of users. sandbox.ts starts it and sends the requests.
 *
 * Each policy is a module in its own JavaScript engine (QuickJS, compiled to WebAssembly). It can use only
 * the language: no files, network, timers, clock or random numbers. Memory and time of each call are limited.
 * A policy that changes its globals or breaks its engine does not affect the others.
 *
 * INVARIANT: this file imports only packages and types, because the thread loads it as a single file.
 */
import { parentPort } from 'node:worker_threads';
import variant from '@jitl/quickjs-wasmfile-release-sync';
import {
  type DisposableResult,
  newQuickJSWASMModuleFromVariant,
  newVariant,
  type QuickJSContext,
  type QuickJSHandle,
  type QuickJSRuntime,
  type QuickJSSyncVariant,
  type QuickJSWASMModule,
} from 'quickjs-emscripten-core';
import type { ErrorCode } from '../../errors.js';

/** Calls a function of a module, or only loads it. The answer is then a list of the module's exports. */
export interface SandboxRequest {
  readonly module: PolicyModule;
  readonly call?: { readonly kind: string; readonly input: string };
  readonly limits: { readonly loadMs: number; readonly runMs: number };
}

/** The source code of a user's policy. */
export interface PolicyModule {
  /** For error messages. */
  readonly file: string;
  readonly source: string;
}

/** `ok` is JSON. `isFull`: all policies together use too much memory, which only a new thread frees. */
export type SandboxAnswer = ({ readonly ok: string } | SandboxFailure) & { readonly isFull?: boolean };

/** The answer of the thread to a request that has failed. */
export interface SandboxFailure {
  readonly error: string;
  /** `deadline_exceeded`: the policy took too long. `unavailable`: a retry may succeed. */
  readonly code: ErrorCode;
}

/** A policy in its own JavaScript engine. */
interface Loaded {
  readonly runtime: QuickJSRuntime;
  readonly context: QuickJSContext;
  readonly module: QuickJSHandle;
  /** The function of the prelude that calls the policy. */
  readonly call: QuickJSHandle;
  /** The exports of the policy, as JSON. */
  readonly described: string;
  /** All handles, which must be disposed of before the engine. */
  readonly handles: QuickJSHandle[];
}

/** TypeScript declares this global only in its library for browsers. */
declare const WebAssembly: {
  readonly Memory: new (pages: { initial: number; maximum: number }) => { readonly buffer: ArrayBuffer };
};

/** This build of QuickJS applies the limit to each single allocation, not to their sum. */
const MEMORY_BYTES = 16 * 1024 * 1024;
const ALL_MEMORY_BYTES = 128 * 1024 * 1024;
/**
 * The memory cannot grow beyond this size. QuickJS checks the limit above only every few thousand steps, in
 * which a policy could allocate gigabytes. The margin exceeds the largest allocation, so the thread always
 * counts as full before one fails.
 */
const MAX_MEMORY_BYTES = ALL_MEMORY_BYTES + 2 * MEMORY_BYTES;
/** The size that this build of QuickJS requires at its start. */
const INITIAL_MEMORY_BYTES = 16 * 1024 * 1024;
const PAGE_BYTES = 64 * 1024;
/** With a larger limit, the stack of the thread would overflow before QuickJS reports the overflow. */
const STACK_BYTES = 128 * 1024;
const MAX_RESULT_CHARS = 1024 * 1024;
/** For each part of an error: name, message and stack. */
const MAX_ERROR_CHARS = 1_000;
/** How the errors of QuickJS itself begin. */
const INTERRUPTED = 'InternalError: interrupted';
const OUT_OF_MEMORY = 'InternalError: out of memory';
/** The file name of the two scripts below. Messages leave it out, because a user cannot look it up. */
const OWN_FILE = '<sandbox>';

/**
 * Removes the clock and random numbers, so that the same object gives the same keys on every host, at any
 * time. Returns the function that calls the policy. That function refuses objects such as a promise or a Map:
 * as JSON they are `{}`, which would remove the registrations of the policy.
 */
const PRELUDE = `
  delete globalThis.Date;
  delete Math.random;
  (function (module, kind, input) {
    const freeze = (value) => {
      if (value === null || typeof value !== 'object') return value;
      for (const name of Object.keys(value)) freeze(value[name]);
      return Object.freeze(value);
    };
    const [object, config] = freeze(JSON.parse(input));
    const result = module[kind](object, config);
    if (result instanceof Promise) throw new TypeError('the policy returns a promise: remove "async", and return the keys');
    const typeOf = (value) => (typeof value === 'object' ? Object.prototype.toString.call(value).slice(8, -1) : typeof value);
    return JSON.stringify([result], (name, value) => {
      const type = typeOf(value);
      if (!['string', 'number', 'boolean', 'undefined', 'Null', 'Object', 'Array'].includes(type))
        throw new TypeError('a ' + type + ' cannot be a value' + (value === result ? '' : ': ' + name));
      return value === undefined ? null : value;
    });
  })
`;

/** Lists the exports of a module: names of functions, and the values of everything else. */
const DESCRIBE = `
  (function (module) {
    if (module instanceof Promise) throw new TypeError('a policy cannot use "await": remove it');
    const kinds = Object.keys(module).filter((name) => typeof module[name] === 'function');
    const values = Object.keys(module).filter((name) => typeof module[name] !== 'function');
    return JSON.stringify({ kinds, exports: Object.fromEntries(values.map((name) => [name, module[name]])) });
  })
`;

let engine: Promise<QuickJSWASMModule> | undefined;
/** The memory of all policies. It never shrinks. */
const memory = new WebAssembly.Memory({
  initial: INITIAL_MEMORY_BYTES / PAGE_BYTES,
  maximum: MAX_MEMORY_BYTES / PAGE_BYTES,
});
/** By file and source. A version that is no longer used stays until the thread is full. */
const loaded = new Map<string, Loaded>();

parentPort?.on('message', (request: SandboxRequest) => {
  void answer(request).then((message) => {
    parentPort?.postMessage(isFull() ? { ...message, isFull: true } : message);
  });
});

async function answer({ module, call, limits }: SandboxRequest): Promise<SandboxAnswer> {
  const name = `${module.file} ${module.source}`;
  try {
    const policy = loaded.get(name) ?? load(await compiled(), module, limits.loadMs);
    loaded.set(name, policy);
    return { ok: call ? run(policy, call, limits.runMs) : policy.described };
  } catch (reason) {
    // Without memory, QuickJS can fail in any way. sandbox.ts reports this answer only if the policy alone
    // has filled a new thread.
    if (isFull()) return tooMuchMemory(ALL_MEMORY_BYTES);
    if (reason instanceof PolicyError) {
      // The policy's variables may use up its memory, so the next call loads it again.
      if (reason.message.startsWith(OUT_OF_MEMORY)) unload(name);
      return explained(reason.message, call ? limits.runMs : limits.loadMs);
    }
    // QuickJS failed, not the policy: sandbox.ts starts a new thread when this one exits.
    setImmediate(() => process.exit(1));
    return { error: reason instanceof Error ? reason.message : String(reason), code: 'unavailable' };
  }
}

function compiled(): Promise<QuickJSWASMModule> {
  // The cast: the package declares this type for another module system.
  engine ??= newQuickJSWASMModuleFromVariant(
    newVariant(variant as unknown as QuickJSSyncVariant, { wasmMemory: memory }),
  );
  return engine;
}

function isFull(): boolean {
  return memory.buffer.byteLength > ALL_MEMORY_BYTES;
}

/** @throws PolicyError */
function load(quickJs: QuickJSWASMModule, { source, file }: PolicyModule, limitMs: number): Loaded {
  const runtime = quickJs.newRuntime();
  runtime.setMemoryLimit(MEMORY_BYTES);
  runtime.setMaxStackSize(STACK_BYTES);
  runtime.setModuleLoader((imported) => ({
    error: new Error(`a policy must be one file: it cannot import ${imported}`),
  }));
  const context = runtime.newContext();
  limit(runtime, limitMs);
  const handles: QuickJSHandle[] = [];
  const kept = (outcome: Outcome): QuickJSHandle => {
    const value = valueOf(context, outcome);
    handles.push(value);
    return value;
  };
  try {
    const call = kept(context.evalCode(PRELUDE, OWN_FILE));
    const module = kept(context.evalCode(source, file, { type: 'module' }));
    const describe = kept(context.evalCode(DESCRIBE, OWN_FILE));
    const described = textOf(context, kept(context.callFunction(describe, context.undefined, module)));
    return { runtime, context, module, call, described, handles };
  } catch (reason) {
    dispose({ runtime, context, handles });
    throw reason;
  }
}

/** A mistake of the policy, not a failure of QuickJS. */
class PolicyError extends Error {}

/** @throws PolicyError */
function run(
  { context, runtime, module, call }: Loaded,
  { kind, input }: { readonly kind: string; readonly input: string },
  limitMs: number,
): string {
  limit(runtime, limitMs);
  const [kindHandle, inputHandle] = [context.newString(kind), context.newString(input)];
  const outcome = context.callFunction(call, context.undefined, module, kindHandle, inputHandle);
  kindHandle.dispose();
  inputHandle.dispose();
  const value = valueOf(context, outcome);
  try {
    return textOf(context, value);
  } finally {
    value.dispose();
  }
}

function textOf(context: QuickJSContext, value: QuickJSHandle): string {
  const text = context.getString(value);
  // JSON is never empty: QuickJS had no memory for the copy.
  if (text === '') throw new PolicyError(OUT_OF_MEMORY);
  if (text.length <= MAX_RESULT_CHARS) return text;
  throw new PolicyError(
    `the policy returns ${String(text.length)} characters; the limit is ${String(MAX_RESULT_CHARS)}`,
  );
}

function unload(name: string): void {
  const policy = loaded.get(name);
  if (policy) dispose(policy);
  loaded.delete(name);
}

function dispose({ runtime, context, handles }: Pick<Loaded, 'runtime' | 'context' | 'handles'>): void {
  for (const handle of handles) handle.dispose();
  context.dispose();
  runtime.dispose();
}

/**
 * Limits the CPU time of a call, because a limit by the clock would stop fast policies on a busy or suspended
 * host. Once a call has used a tenth of this limit, the clock limits it too, so that it ends before
 * sandbox.ts considers the thread stuck.
 */
function limit(runtime: QuickJSRuntime, limitMs: number): void {
  const [startMs, usedBefore] = [performance.now(), usedMs()];
  runtime.setInterruptHandler(() => {
    const used = usedMs() - usedBefore;
    if (isFull()) return true;
    return used > limitMs || (used > limitMs / 10 && performance.now() - startMs > limitMs * 1.5);
  });
}

function usedMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1000;
}

type Outcome = DisposableResult<QuickJSHandle, QuickJSHandle>;

/** @throws PolicyError with the error that the policy threw */
function valueOf(context: QuickJSContext, outcome: Outcome): QuickJSHandle {
  if (!outcome.error) return outcome.value;
  const message = outcome.error.consume((thrown) => messageOf(context, thrown));
  throw new PolicyError(message === '' ? 'the policy threw a value without a message' : message);
}

/**
 * The error that the policy threw, with its line. Does not use `context.dump`, which parses a text of the
 * policy as JSON: that can overflow the heap of this thread, and V8 then ends the whole process.
 */
function messageOf(context: QuickJSContext, thrown: QuickJSHandle): string {
  const shortText = (value: QuickJSHandle) => context.getString(value).slice(0, MAX_ERROR_CHARS);
  if (context.typeof(thrown) !== 'object' || context.sameValue(thrown, context.null))
    return shortText(thrown);
  const part = (key: string) =>
    context
      .getProp(thrown, key)
      .consume((value) => (context.typeof(value) === 'string' ? shortText(value) : ''));
  const text = [part('name'), part('message')].filter((each) => each !== '').join(': ');
  const [where = ''] = part('stack').trim().split('\n');
  const location = /\(([^()]*:\d+)/.exec(where)?.[1];
  return location === undefined || location.startsWith(OWN_FILE) ? text : `${text} (${location})`;
}

function explained(error: string, limitMs: number): SandboxFailure {
  if (error.startsWith(INTERRUPTED))
    return { error: `the policy took longer than ${String(limitMs)} ms`, code: 'deadline_exceeded' };
  if (error.startsWith(OUT_OF_MEMORY)) return tooMuchMemory(MEMORY_BYTES);
  return { error, code: 'invalid_argument' };
}

function tooMuchMemory(limitBytes: number): SandboxFailure {
  const mebibytes = String(limitBytes / 1024 / 1024);
  return { error: `the policy used more than ${mebibytes} MiB of memory`, code: 'invalid_argument' };
}
