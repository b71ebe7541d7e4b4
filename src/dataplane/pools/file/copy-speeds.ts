/**
 * Remembers how fast each pool copies, also across restarts.
 *
 * INVARIANT: no measurement lowers the `best` speed. A snapshot that is refused for a low speed copies
 * nothing, so nothing would correct that speed. If the disk is slower than expected, the time limit of the
 * freeze protects the writers.
 */
import { z } from 'zod';
import { Format } from '../../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../../lib/formats/json-file.js';

/** In bytes per ms. */
export interface CopySpeed {
  /** For refusals. */
  readonly best: number;
  /** For warnings: the best one of the last days with copies. */
  readonly usual: number;
}

/** Until a pool has shown another speed: 200 MB/s. */
const ASSUMED_SPEED = 200_000;
/** A smaller copy says little about the speed of its disk. */
const MIN_MEASURED_BYTES = 64 * 2 ** 20;
/** One slow night can span two days. */
const DAYS = 3;

const speed = z.number().positive();
const history = z.object({ best: speed, days: z.array(z.object({ day: z.string(), speed })).min(1) });
type History = z.infer<typeof history>;
export const speedsFormat = new Format(
  'copy speeds',
  z.object({ pools: z.array(z.tuple([z.string(), history])) }),
);

const NEW_POOL: History = { best: ASSUMED_SPEED, days: [{ day: '', speed: ASSUMED_SPEED }] };

export class CopySpeeds {
  readonly #file: string;
  /** By pool. */
  #histories: Promise<Map<string, History>> | undefined;

  constructor(file: string) {
    this.#file = file;
  }

  async of(pool: string): Promise<CopySpeed> {
    const { best, days } = (await this.#load()).get(pool) ?? NEW_POOL;
    return { best, usual: Math.max(...days.map((one) => one.speed)) };
  }

  /** Notes a finished copy. Never rejects: without the file, a restart only forgets the speeds. */
  async note(pool: string, bytes: number, ms: number): Promise<void> {
    if (bytes < MIN_MEASURED_BYTES) return;
    const histories = await this.#load();
    histories.set(pool, withCopy(histories.get(pool) ?? NEW_POOL, bytes / ms));
    await writeJsonFile(this.#file, speedsFormat, { pools: [...histories] }).catch(() => undefined);
  }

  #load(): Promise<Map<string, History>> {
    this.#histories ??= readJsonFile(this.#file, speedsFormat, 'damaged').then(
      (stored) => new Map(stored?.pools),
      () => new Map(),
    );
    return this.#histories;
  }
}

function withCopy({ best, days }: History, measured: number): History {
  const today = new Date().toISOString().slice(0, 10);
  const bestOfToday = Math.max(measured, days.find(({ day }) => day === today)?.speed ?? 0);
  const earlier = days.filter(({ day }) => day !== today);
  return {
    best: Math.max(best, measured),
    days: [...earlier, { day: today, speed: bestOfToday }].slice(-DAYS),
  };
}
