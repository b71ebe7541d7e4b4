/**
 * Estimates the sizes of directories in a container. The engine tells only the size of the whole writable
 * layer, and that of one file for each request.
 */

const MAX_MEASURED_FILES = 40;

/**
 * Returns the bytes of each group of files. It measures a sample of each, and divides the rest of the total
 * among the other files. So the result is exact if at most one group is larger than its sample.
 * @param groups together, all files of the layer
 * @param measure null if no file can be measured: then all files count as equally large
 */
export async function estimateSizes(
  groups: readonly (readonly string[])[],
  totalBytes: number,
  measure: ((file: string) => Promise<number>) | null,
): Promise<number[]> {
  const estimates = groups.map((files) => ({ files, measuredBytes: 0, weight: files.length }));
  if (measure !== null) {
    let left = MAX_MEASURED_FILES;
    // The smallest groups come first, so that the others get what they leave.
    const ordered = estimates.toSorted((one, other) => one.files.length - other.files.length);
    for (const [index, estimate] of ordered.entries()) {
      const sample = sampleOf(estimate.files, Math.floor(left / (ordered.length - index)));
      left -= sample.length;
      for (const file of sample) estimate.measuredBytes += await measure(file);
      const meanBytes = Math.max(1, estimate.measuredBytes / Math.max(1, sample.length));
      estimate.weight = (estimate.files.length - sample.length) * meanBytes;
    }
  }
  const restBytes = Math.max(0, totalBytes - sum(estimates.map(({ measuredBytes }) => measuredBytes)));
  const allWeights = Math.max(1, sum(estimates.map(({ weight }) => weight)));
  return estimates.map(
    ({ measuredBytes, weight }) => measuredBytes + Math.round((restBytes * weight) / allWeights),
  );
}

/** Picks files at even distances. */
function sampleOf(files: readonly string[], most: number): string[] {
  const length = Math.min(most, files.length);
  return Array.from({ length }, (_, index) => files[Math.floor((index * files.length) / length)] ?? '');
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, one) => total + one, 0);
}
