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
