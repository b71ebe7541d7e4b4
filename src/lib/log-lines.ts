/** Reads the log of one container, as Docker's API sends it with `timestamps=1`. */
import type { Readable } from 'node:stream';
import { StringDecoder } from 'node:string_decoder';
import { AppError } from '../errors.js';

/** A line that a container has written, with its time. */
export interface TimedLine {
  /** RFC 3339, with nanoseconds. */
  readonly time: string;
  readonly isError: boolean;
  readonly text: string;
}

interface Part {
  readonly isError: boolean;
  readonly data: string;
}

const HEADER_BYTES = 8;
const STDERR = 2;
/** The stream number of a frame whose text says why the log breaks off. */
const FAILURE = 3;
const MAX_LINE_CHARS = 2 ** 20;
const TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d+Z /;

/**
 * Yields the lines of a container's log with their times. It joins long lines again: Docker splits them after
 * 16 KiB, and gives each part a time of its own.
 * @throws if the log breaks off
 */
export async function* readTimedLines(log: Readable): AsyncGenerator<TimedLine> {
  const begun = new Map<boolean, string>();
  for await (const { isError, data } of partsOf(log)) {
    const before = begun.get(isError) ?? '';
    const more = before === '' ? data : data.replace(TIME, '');
    const lines = `${before}${more}`.split('\n');
    begun.set(isError, (lines.pop() ?? '').slice(0, MAX_LINE_CHARS));
    for (const line of lines) yield timed(isError, line);
  }
  // The last output of a container can lack the end of the line.
  for (const [isError, line] of begun) if (line !== '') yield timed(isError, line);
}

function timed(isError: boolean, line: string): TimedLine {
  const space = line.indexOf(' ');
  return { isError, time: line.slice(0, space), text: line.slice(space + 1).replace(/\r$/, '') };
}

/**
 * Each frame begins with the number of its stream, three empty bytes, and the length of the rest. The output
 * of a terminal has no frames, and begins with a time.
 */
async function* partsOf(log: Readable): AsyncGenerator<Part> {
  let rest: Buffer = Buffer.alloc(0);
  let isFramed: boolean | undefined;
  const decoder = new StringDecoder('utf8');
  for await (const chunk of log as AsyncIterable<Buffer>) {
    isFramed ??= (chunk[0] ?? 0) <= FAILURE;
    if (!isFramed) {
      yield { isError: false, data: decoder.write(chunk) };
      continue;
    }
    rest = rest.length === 0 ? chunk : Buffer.concat([rest, chunk]);
    while (rest.length >= HEADER_BYTES) {
      const end = HEADER_BYTES + rest.readUInt32BE(4);
      if (rest.length < end) break;
      const data = rest.toString('utf8', HEADER_BYTES, end);
      if (rest[0] === FAILURE) throw new AppError('unavailable', data.trim());
      yield { isError: rest[0] === STDERR, data };
      rest = rest.subarray(end);
    }
  }
}
