/**
 * Finds out whether the disks that this host cannot work without still store data. A full or slow disk counts
 * as working.
 */
import { constants } from 'node:fs';
import { access, writeFile } from 'node:fs/promises';
import { type Ctx, withDeadline } from '../context.js';
import { AppError } from '../errors.js';
import { KeyedMutex } from '../lib/keyed-mutex.js';
import { unlessAborted } from '../lib/sleep.js';

/** A disk, and how to test it. */
export interface WatchedDisk {
  /** Follows "the disk of". */
  readonly name: string;
  /** Resolves when the disk has stored something. Rejects with the error of the system. */
  readonly write: () => Promise<void>;
}

interface Failure {
  readonly problem: string;
  /** By the monotonic clock. */
  readonly sinceMs: number;
}

const ANSWER_MS = 10_000;
/** Linux reports a damaged file system with this number, for which Node has no name. */
const EUCLEAN = -117;
const DEVICE_ERRORS = ['EIO', 'ENXIO', 'ENODEV', 'ENOTCONN', 'ESTALE'];

/**
 * Overwrites one byte in place. That needs no free space, and does not wait for what other programs have
 * written.
 */
export function writeTestByte(file: string): Promise<void> {
  return writeFile(file, '\n', { flag: constants.O_WRONLY | constants.O_CREAT | constants.O_DSYNC });
}

/** Remembers since when each disk has failed. */
export class DiskWatch {
  readonly #disks: readonly WatchedDisk[];
  readonly #answerMs: number;
  /** A write that hangs occupies a thread, so each disk gets one at a time. */
  readonly #locks = new KeyedMutex();
  readonly #failures = new Map<WatchedDisk, Failure>();

  /** @param answerMs a write that takes longer counts as failing until it ends */
  constructor(disks: readonly WatchedDisk[], answerMs = ANSWER_MS) {
    this.#disks = disks;
    this.#answerMs = answerMs;
  }

  /**
   * Names the disk that has failed for the longest time, and how. Returns null if all work. It answers from
   * memory.
   */
  problem(): string | null {
    return this.#oldestFailure()?.problem ?? null;
  }

  /** Returns for how long a disk has completed no write; 0 if all work. It answers from memory. */
  failingMs(): number {
    const failure = this.#oldestFailure();
    return failure ? performance.now() - failure.sinceMs : 0;
  }

  /**
   * Tests each disk with a write that begins after this call.
   * @throws `unavailable` if one fails or does not answer in time
   */
  async require(ctx: Ctx): Promise<void> {
    const { signal } = withDeadline(ctx, this.#answerMs);
    const tests = this.#disks.map((disk) => this.#locks.run(disk.name, signal, () => this.#test(disk)));
    const hasAnswered = await unlessAborted(Promise.all(tests), signal).then(
      () => true,
      () => false,
    );
    const problem = this.problem() ?? (hasAnswered ? null : 'a disk of this host is slow');
    if (problem !== null) throw new AppError('unavailable', problem);
  }

  async #test(disk: WatchedDisk): Promise<void> {
    // Waits for a free thread first: volumes that hang can occupy all of them, which is no fault of this
    // disk.
    await access('/');
    const timer = setTimeout(() => {
      this.#noteFailure(disk, 'does not answer');
    }, this.#answerMs).unref();
    const fault = await disk.write().then(() => null, faultOf);
    clearTimeout(timer);
    if (fault === null) this.#failures.delete(disk);
    else this.#noteFailure(disk, fault);
  }

  #noteFailure(disk: WatchedDisk, fault: string): void {
    const sinceMs = this.#failures.get(disk)?.sinceMs ?? performance.now();
    this.#failures.set(disk, { problem: `the disk of ${disk.name} ${fault}`, sinceMs });
  }

  #oldestFailure(): Failure | undefined {
    return this.#failures.values().next().value;
  }
}

/** Returns null for an error that a working disk causes too, such as a lack of space. */
function faultOf(reason: unknown): string | null {
  const { code = '', errno } = reason as NodeJS.ErrnoException;
  if (code === 'EROFS') return 'has become read-only';
  if (errno === EUCLEAN) return 'has a damaged file system';
  return DEVICE_ERRORS.includes(code) ? `fails with I/O errors (${code})` : null;
}
