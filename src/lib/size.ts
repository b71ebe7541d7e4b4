const units = ['', 'K', 'M', 'G', 'T', 'P', 'E'];
const pattern = /^(\d+(?:\.\d+)?) ?(?:([KMGTPE])i?B?|B)?$/i;

export const MAX_VOLUME_BYTES = 64 * 1024 ** 4;
/** The value of `autogrow=disk`. No volume can be larger, so only its disk limits it. */
export const UP_TO_DISK = MAX_VOLUME_BYTES;

/** The allowed forms of a size, for messages. */
export const sizeSyntax =
  'bytes, or a number with K, M, G or T (powers of 1024; Ki, KiB and KB mean the same)';

/**
 * Reads a size like `docker run --memory` and `--shm-size`: K, KB, Ki and KiB are all 1024. Rounds up to a
 * multiple of `multipleBytes`. Returns undefined for anything else. Can return Infinity: callers check the
 * range.
 */
export function parseSize(text: string, multipleBytes = 1): number | undefined {
  const match = pattern.exec(text);
  if (match === null) return undefined;
  const exponent = units.indexOf((match[2] ?? '').toUpperCase());
  const bytes = Number(match[1]) * 1024 ** exponent;
  return Math.ceil(bytes / multipleBytes) * multipleBytes;
}

/**
 * Formats a size for people, for example `10 GiB`. It marks a value that needs more than two decimals: `about
 * 73.42 GiB`.
 */
export function formatSize(bytes: number): string {
  const { text, isExact } = roundSize(bytes);
  return isExact ? text : `about ${text}`;
}

export interface RoundedSize {
  /** For example `73.42 GiB`. */
  readonly text: string;
  readonly isExact: boolean;
}

/** Rounds a size for people. */
export function roundSize(bytes: number): RoundedSize {
  const exponent = Math.max(0, Math.min(6, Math.floor(Math.log2(Math.max(bytes, 1)) / 10)));
  const value = bytes / 1024 ** exponent;
  const unit = exponent === 0 ? 'bytes' : `${units[exponent] ?? ''}iB`;
  const rounded = Math.round(value * 100) / 100;
  return { text: `${String(rounded)} ${unit}`, isExact: rounded === value };
}

/** Formats a size in bytes, for example `73.42 GiB`. */
export function size(bytes: number): string {
  return roundSize(bytes).text;
}
