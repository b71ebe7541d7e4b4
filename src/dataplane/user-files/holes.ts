/** Reads a user's file without its holes. Node cannot find these, so openebs-mounter does. */
import type { FileHandle } from 'node:fs/promises';
import { pathOfOpenFile } from '../../lib/untrusted-files.js';
import { runCommand } from '../command.js';
import type { OpenFile } from './open-path.js';

/** Offsets in a file. The end is no part of it. */
export type Range = readonly [start: number, end: number];

/** To read fewer zeros is faster than to start a program. */
const MIN_HOLE_BYTES = 16n * 2n ** 20n;

export function hasLargeHoles({ stats }: OpenFile): boolean {
  return stats.isFile() && stats.size - stats.blocks * 512n >= MIN_HOLE_BYTES;
}

/** Returns the ranges outside of which a regular file has only zeros. It ignores what is appended later. */
export async function findData(file: OpenFile): Promise<Range[]> {
  const size = Number(file.stats.size);
  if (!hasLargeHoles(file)) return [[0, size]];
  const args = ['find-data', pathOfOpenFile(file.handle)];
  const { code, stdout } = await runCommand(
    { signal: new AbortController().signal },
    'openebs-mounter',
    args,
  );
  // Some file systems cannot search for data. If the file itself is at fault, reading it reports that.
  if (code !== 0) return [[0, size]];
  return Array.from(stdout.matchAll(/^(\d+) (\d+)$/gm), ([, start, end]): Range => [
    Number(start),
    Math.min(Number(end), size),
  ]);
}

/** Splits ranges into pieces of at most this size. Where ranges overlap, it yields those bytes once. */
export function* piecesOf(ranges: readonly Range[], maxBytes: number): Generator<Range> {
  let done = 0;
  for (const [start, end] of ranges.toSorted(([one], [other]) => one - other)) {
    for (let at = Math.max(start, done); at < end; at += maxBytes) yield [at, Math.min(end, at + maxBytes)];
    done = Math.max(done, end);
  }
}

/** Returns fewer bytes only if the file ends earlier. */
export async function readRange(file: FileHandle, [start, end]: Range): Promise<Buffer> {
  const buffer = Buffer.alloc(end - start);
  let length = 0;
  while (length < buffer.length) {
    const { bytesRead } = await file.read(buffer, length, buffer.length - length, start + length);
    if (bytesRead === 0) break;
    length += bytesRead;
  }
  return buffer.subarray(0, length);
}
