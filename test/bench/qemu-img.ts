/** Reads the output of `qemu-img bench`. */

/** It prints whole milliseconds, so the few requests of a short bench can take "0.000 seconds". */
const MIN_SECONDS = 0.001;

/** Returns the requests per second of a run, or NaN if the output does not say that it has completed. */
export function requestsPerSecond(output: string, requests: number): number {
  const seconds = Number(/completed in ([\d.]+) seconds/.exec(output)?.[1]);
  return requests / Math.max(MIN_SECONDS, seconds);
}
