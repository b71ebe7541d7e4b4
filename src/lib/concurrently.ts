/**
 * Calls `operation` for each item, up to `atOnce` at the same time. After a failure it skips the remaining
 * items, waits for the calls in progress, and rejects with the first failure.
 */
export async function forEachConcurrently<T>(
  items: readonly T[],
  atOnce: number,
  operation: (item: T) => Promise<void>,
): Promise<void> {
  const left = items.values();
  const failures: unknown[] = [];
  const worker = async () => {
    for (const item of left) {
      if (failures.length > 0) return;
      await operation(item).catch((reason: unknown) => failures.push(reason));
    }
  };
  await Promise.all(Array.from({ length: atOnce }, worker));
  for (const failure of failures) throw failure;
}

/** Waits for all promises before it rejects, so that a cleanup step sees the final state. */
export async function settleAll(promises: Iterable<Promise<void>>): Promise<void> {
  const results = await Promise.allSettled(promises);
  const failure = results.find((result) => result.status === 'rejected');
  if (failure) throw failure.reason;
}
