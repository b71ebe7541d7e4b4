/**
 * Notices when this process gets too little processor time. A time limit that expires then blames the wrong
 * party, and its retries make the process still later. So while it is overloaded, time limits run slower.
 * Background work waits for Docker's calls already while it is busy.
 *
 * It measures how late a timer is, because that shows each cause: a quota, a busy host, a virtual machine
 * without credits, and the process's own backlog. Leases and the hold of writers do not use this clock.
 */
import { performance as nodePerformance } from 'node:perf_hooks';
import { pollUntil } from './poll.js';
import { sleep, whenAborted } from './sleep.js';

/**
 * No multiple of 100 ms, the usual period of a quota. Otherwise the timer would always be due at its start.
 */
const SAMPLE_MS = 530;
const LATE_MS = 25;
/** One garbage collection is no overload. */
const SAMPLES = { all: 5, late: 3 };
/** The share of the time in which a busy process computes. */
const BUSY_SHARE = 0.5;
/** A mount then gets 100 s by default, and Docker waits for 120 s. */
const SLOWDOWN = 4;
/** Docker's next call usually follows within this time. */
const URGENT_PAUSE_MS = 3000;
const MAX_YIELD_MS = 120_000;
/** A hold that takes longer waits for a disk or another host, and not for this process. */
const HOLD_PRECEDENCE_MS = 8000;

/** The newest is last. */
let wereLate: readonly boolean[] = [];
/** For the same samples: the share of the time in which the process has computed. */
let shares: readonly number[] = [];
/** How far the clock of time limits is behind the monotonic one. */
let lagMs = 0;
let isWatching = false;
let urgentCalls = 0;
let urgentUntilMs = 0;
/** Each aborts when the precedence of its hold ends. */
const holds = new Set<AbortSignal>();

/** Measures until the signal aborts. A process that does not call this never counts as overloaded. */
export async function watchOverload(signal: AbortSignal): Promise<void> {
  isWatching = true;
  while (!signal.aborted) {
    const [sinceMs, use] = [performance.now(), nodePerformance.eventLoopUtilization()];
    await sleep(SAMPLE_MS, signal);
    shares = [...shares, nodePerformance.eventLoopUtilization(use).utilization].slice(-SAMPLES.all);
    const tookMs = performance.now() - sinceMs;
    const lateMs = Math.max(0, tookMs - SAMPLE_MS);
    wereLate = [...wereLate, lateMs > LATE_MS].slice(-SAMPLES.all);
    if (isOverloaded() || lateMs > LATE_MS) lagMs += (isOverloaded() ? tookMs : lateMs) * (1 - 1 / SLOWDOWN);
  }
  [isWatching, wereLate, shares] = [false, [], []];
}

export function isOverloaded(): boolean {
  return wereLate.filter(Boolean).length >= SAMPLES.late;
}

/**
 * True if the process has no time to spare, although it may keep up. Regular work that can wait then does:
 * it would prolong a large operation, during which it would run still more often.
 */
export function isBusy(): boolean {
  return isOverloaded() || shares.reduce((sum, share) => sum + share, 0) / SAMPLES.all > BUSY_SHARE;
}

/** Stretches a time limit that cannot change after its start. */
export function stretched(ms: number): number {
  return isOverloaded() ? ms * SLOWDOWN : ms;
}

/**
 * Like `setTimeout`, but the time runs slower while the process is overloaded. It does not keep the process
 * alive. Returns the function that cancels it.
 */
export function setTimeLimit(onExpiry: () => void, ms: number): () => void {
  const [startMs, startLagMs] = [performance.now(), lagMs];
  const expire = () => {
    const moreMs = lagMs === startLagMs ? 0 : startMs + ms + lagMs - startLagMs - performance.now();
    if (moreMs > 0) timer = setTimeout(expire, moreMs).unref();
    else onExpiry();
  };
  let timer = setTimeout(expire, ms).unref();
  return () => {
    clearTimeout(timer);
  };
}

/** Like `AbortSignal.timeout`, with the clock of `setTimeLimit`. */
export function timeLimitSignal(ms: number): AbortSignal {
  if (!isWatching) return AbortSignal.timeout(ms);
  const expiry = new AbortController();
  setTimeLimit(() => {
    expiry.abort(timeoutError());
  }, ms);
  return expiry.signal;
}

export interface TimeLimit extends Disposable {
  readonly signal: AbortSignal;
}

/**
 * Adds a time limit to a signal, for short and frequent work. `AbortSignal.any` and a timer that runs out
 * would keep the objects of each call until a full garbage collection.
 */
export function limitTime(caller: AbortSignal, ms: number): TimeLimit {
  const limited = new AbortController();
  const follow = () => {
    limited.abort(caller.reason);
  };
  if (caller.aborted) follow();
  caller.addEventListener('abort', follow);
  const cancel = setTimeLimit(() => {
    limited.abort(timeoutError());
  }, ms);
  return {
    signal: limited.signal,
    [Symbol.dispose]() {
      cancel();
      caller.removeEventListener('abort', follow);
    },
  };
}

function timeoutError(): DOMException {
  return new DOMException('The operation was aborted due to timeout', 'TimeoutError');
}

/** Runs a call for which a container waits. */
export async function urgently<T>(call: () => Promise<T>): Promise<T> {
  urgentCalls += 1;
  try {
    return await call();
  } finally {
    urgentCalls -= 1;
    urgentUntilMs = performance.now() + URGENT_PAUSE_MS;
  }
}

/**
 * Waits while a busy process has urgent calls: each of their many steps would queue behind other work. Never
 * call it in work that such a call may need.
 * @param sinceMs the start of a loop, by the monotonic clock: its waits then share one time limit
 */
export async function yieldToUrgentCalls(signal: AbortSignal, sinceMs = performance.now()): Promise<void> {
  const hasUrgentCalls = () => urgentCalls > 0 || performance.now() < urgentUntilMs;
  const mustWait = () => isBusy() && hasUrgentCalls() && performance.now() - sinceMs < MAX_YIELD_MS;
  await pollUntil({ signal }, { everyMs: 2 * SAMPLE_MS }, () => !mustWait());
}

/** Gives the hold of writers for an update precedence over other work, until `ended` aborts. */
export function noteHold(ended: AbortSignal): void {
  const hold = AbortSignal.any([ended, AbortSignal.timeout(HOLD_PRECEDENCE_MS)]);
  holds.add(hold);
  hold.addEventListener('abort', () => holds.delete(hold));
}

/**
 * Waits while a slow process holds writers for an update. Nearly all of its work asks the engine every
 * few steps, and a hold never does, so the hold then has the process to itself.
 */
export function yieldToHolds(signal: AbortSignal): Promise<unknown> | undefined {
  // A process that is late only now and then has too little time for both, too.
  if (holds.size === 0 || !wereLate.includes(true)) return undefined;
  return Promise.all(Array.from(holds, (hold) => whenAborted(AbortSignal.any([hold, signal]))));
}
