/** Keeps several open pages from multiplying the work of the plugin. */

/** Returns a function that calls `read`, or joins the call that is in progress. */
export function shareCalls<Value>(read: () => Promise<Value>): () => Promise<Value> {
  let running: Promise<Value> | null = null;
  return () =>
    (running ??= read().finally(() => {
      running = null;
    }));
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
