/** Keeps several callers, such as open pages or the mounts of a boot, from multiplying the same work. */

/** Returns a function that calls `read`, or joins the call that is in progress. */
export function shareCalls<Value>(read: () => Promise<Value>): () => Promise<Value> {
  let running: Promise<Value> | null = null;
  return () =>
    (running ??= read().finally(() => {
      running = null;
    }));
}

/** Like `shareCalls`, for each key. */
export class SharedCalls<Value> {
  readonly #running = new Map<string, Promise<Value>>();

  run(key: string, call: () => Promise<Value>): Promise<Value> {
    const running = this.#running.get(key) ?? call().finally(() => this.#running.delete(key));
    this.#running.set(key, running);
    return running;
  }
}

/**
 * Like `SharedCalls`, but nobody gets a result from before their call: those who come during one call share
 * the next.
 */
export class FreshCalls<Value> {
  readonly #running = new Map<string, Promise<Value>>();
  readonly #next = new Map<string, Promise<Value>>();

  run(key: string, call: () => Promise<Value>): Promise<Value> {
    const running = this.#running.get(key);
    if (running === undefined) {
      const begun = call().finally(() => this.#running.delete(key));
      this.#running.set(key, begun);
      return begun;
    }
    const begin = () => {
      this.#next.delete(key);
      return this.run(key, call);
    };
    const next = this.#next.get(key) ?? running.then(begin, begin);
    this.#next.set(key, next);
    return next;
  }
}

/**
 * Returns a function that answers with the last value of a slow `read`, and renews it in the background once
 * it is `everyMs` old. It waits for a new value if the last one is four times as old. `read` must not reject.
 */
export function keepRecent<Value>(read: () => Promise<Value>, everyMs: number): () => Promise<Value> {
  let last: { readonly value: Value; readonly atMs: number } | null = null;
  const renew = shareCalls(async () => {
    const value = await read();
    last = { value, atMs: performance.now() };
    return value;
  });
  return async () => {
    if (last === null || performance.now() - last.atMs > 4 * everyMs) return renew();
    if (performance.now() - last.atMs > everyMs) void renew();
    return last.value;
  };
}

/**
 * Limits how often `ask` runs: all callers get the same result, or the same error, until `ms` after it has
 * arrived.
 */
export function reuseFor<T>(ms: number, ask: () => Promise<T>): () => Promise<T> {
  let answer: Promise<T> | undefined;
  let validUntil = 0;
  return () => {
    if (answer && performance.now() < validUntil) return answer;
    validUntil = Infinity;
    answer = ask().finally(() => {
      validUntil = performance.now() + ms;
    });
    return answer;
  };
}

/**
 * Returns a function that calls `calculate` only if its input differs from the last one, by `===`. So
 * `calculate` must depend on nothing else, and callers must change neither input nor result.
 */
export function reusingLast<Input, Result>(calculate: (input: Input) => Result): (input: Input) => Result {
  let last: { readonly input: Input; readonly result: Result } | null = null;
  return (input) => {
    if (last === null || last.input !== input) last = { input, result: calculate(input) };
    return last.result;
  };
}
