/**
 * Measures how long each deleted volume has been in the trash. Only the time in which the plugin runs counts,
 * by the monotonic clock. After a boot, the wall clock cannot tell days without power from a wrong date, and
 * a wrong date must not empty the trash.
 */
import { rm } from 'node:fs/promises';
import { z } from 'zod';
import type { TrashedReplica } from '../../dataplane/pools/pool.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';

/** One stay of a volume in the trash. A volume that is restored and removed again begins a new stay. */
export type Stay = Pick<TrashedReplica, 'volumeId' | 'deletedAtMs'>;

/** A restart loses at most this much measured time. Volumes then stay in the trash that much longer. */
const SAVE_MS = 600_000;

/** Milliseconds by stay. */
const agesShape = z.record(z.string(), z.number().nonnegative());
type Ages = z.infer<typeof agesShape>;
export const agesFormat = new Format('trash ages', z.object({ ages: agesShape }));

/** Knows the time that each deleted volume has left. */
export class Expiry {
  readonly #keepMs: number;
  readonly #file: string;
  /** When this process has first seen each stay. */
  readonly #seenAtMs = new Map<string, number>();
  /** What earlier processes have measured; null until the file is read. */
  #earlier: Ages | null = null;
  #savedAtMs = performance.now();
  #hasFile = false;

  /** @param file keeps the ages across restarts */
  constructor(keepMs: number, file: string) {
    this.#keepMs = keepMs;
    this.#file = file;
  }

  /**
   * Returns how much longer a volume stays; 0 or less if its time is over. The first call for a stay starts
   * to measure it.
   * @param keepMs replaces the setting of this host
   */
  leftMs(stay: Stay, keepMs = this.#keepMs): number {
    return keepMs - this.#ageMs(keyOf(stay));
  }

  /**
   * Measures these stays, forgets all others, and saves the ages now and then. Call it regularly. Never
   * throws.
   */
  async track(stays: readonly Stay[]): Promise<void> {
    this.#earlier ??= await this.#read();
    const keys = new Set(stays.map(keyOf));
    for (const key of this.#seenAtMs.keys()) if (!keys.has(key)) this.#seenAtMs.delete(key);
    const ages = Object.fromEntries(Array.from(keys, (key) => [key, this.#ageMs(key)]));
    if (performance.now() - this.#savedAtMs < SAVE_MS) return;
    this.#savedAtMs = performance.now();
    // Without the file, volumes only stay longer.
    await this.#save(ages).catch(() => undefined);
  }

  #ageMs(key: string): number {
    const now = performance.now();
    const seenAtMs = this.#seenAtMs.get(key) ?? now;
    this.#seenAtMs.set(key, seenAtMs);
    return (this.#earlier?.[key] ?? 0) + now - seenAtMs;
  }

  async #read(): Promise<Ages> {
    const stored = await readJsonFile(this.#file, agesFormat, 'damaged').catch(() => ({ ages: {} }));
    this.#hasFile = stored !== null;
    return stored?.ages ?? {};
  }

  async #save(ages: Ages): Promise<void> {
    const isNeeded = Object.keys(ages).length > 0;
    if (isNeeded) await writeJsonFile(this.#file, agesFormat, { ages });
    else if (this.#hasFile) await rm(this.#file, { force: true });
    this.#hasFile = isNeeded;
  }
}

function keyOf({ volumeId, deletedAtMs }: Stay): string {
  return `${volumeId}-${String(deletedAtMs)}`;
}
