/**
 * Notes what the engine does not keep about a failed start: who had used the volumes until then, whether the plugin refused the
 * mount, and that a container has waited for another one. The notes are in a file, so they survive a restart and a reboot.
 */
import { rm } from 'node:fs/promises';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import type { ContainerState } from '../../docker/container-state.js';
import { readJsonFile, writeFileAtomic } from '../../lib/files.js';
import { RecentMap } from '../../lib/recent-map.js';
import type { FailedStart } from './verdicts.js';

/** A mount that this process has failed. Docker does not say for which container it was. */
export interface FailedMount {
  /** Milliseconds since 1970. */
  readonly atMs: number;
  readonly isRefused: boolean;
  /** Volume ID -> `lastUseElsewhere` at that time. */
  readonly uses: ReadonlyMap<string, number>;
}

const shape = z.record(
  z.string(),
  z.object({
    startedAtMs: z.number(),
    error: z.string(),
    end: z.enum(['refused', 'stopped']).nullable(),
    uses: z.record(z.string(), z.number()),
  }),
);

/** They are needed only until the next inspection of the containers, seconds later. */
const MOST_RECENT = 200;

export class FailedStarts {
  readonly #file: string;
  /** By the message that Docker has received, and that it keeps in the container's error. */
  readonly #mounts = new RecentMap<string, FailedMount>(MOST_RECENT);
  /** Container ID -> time of its last event `stop`. */
  readonly #stops = new RecentMap<string, number>(MOST_RECENT);
  #notes = new Map<string, FailedStart>();
  /** The content of the file; null until it was read. */
  #saved: string | null = null;

  constructor(file: string) {
    this.#file = file;
  }

  /** By container ID. */
  get notes(): ReadonlyMap<string, FailedStart> {
    return this.#notes;
  }

  noteMount(message: string, mount: FailedMount): void {
    this.#mounts.set(message, mount);
  }

  /**
   * `docker stop` of a container that does not run leaves no trace. But while the engine restarts a container, it counts as running:
   * then the stop waits for the mount, and causes an event after the failure.
   */
  noteStop(id: string, atMs: number): void {
    this.#stops.set(id, atMs);
  }

  /** Reads the file at the first call. Without it, the verdicts follow from the engine and the records alone. */
  async load({ log }: Ctx): Promise<void> {
    if (this.#saved !== null) return;
    const stored = await readJsonFile(this.#file, shape, `${this.#file} is damaged`).catch((err: unknown) => {
      log.warn({ err }, 'ignoring the notes about containers that wait for their volumes');
      return null;
    });
    this.#notes = new Map(Object.entries(stored ?? {}));
    this.#saved = JSON.stringify(stored ?? {});
  }

  /** Brings the note about a stopped container up to date. `volumeIds`: its volumes. */
  update(container: ContainerState, volumeIds: readonly string[]): void {
    const { id, startedAtMs, error } = container;
    if (this.#notes.get(id)?.startedAtMs !== startedAtMs) this.#notes.delete(id);
    const mount = this.#mountOf(error);
    if (!mount) return;
    const isStopped = (this.#stops.get(id) ?? 0) >= mount.atMs;
    // The same message may have gone to another container since.
    if (this.#notes.get(id)?.error === error && !isStopped) return;
    const uses = Object.fromEntries([...mount.uses].filter(([volumeId]) => volumeIds.includes(volumeId)));
    const refused = mount.isRefused ? 'refused' : null;
    this.#notes.set(id, { startedAtMs, error, end: isStopped ? 'stopped' : refused, uses });
  }

  #mountOf(error: string): FailedMount | undefined {
    return [...this.#mounts].findLast(([message]) => error.includes(message))?.[1];
  }

  /** Notes that the container waits, even if nothing else is known about its failure. */
  noteWaiting({ id, startedAtMs, error }: ContainerState): void {
    if (!this.#notes.has(id)) this.#notes.set(id, { startedAtMs, error, end: null, uses: {} });
  }

  /** Forgets all other containers, and saves the notes if they have changed. Never throws: the next call retries. */
  async keepOnly({ log }: Ctx, ids: ReadonlySet<string>): Promise<void> {
    this.#notes = new Map([...this.#notes].filter(([id]) => ids.has(id)));
    const text = JSON.stringify(Object.fromEntries(this.#notes));
    if (text === this.#saved) return;
    try {
      await (this.#notes.size === 0 ? rm(this.#file, { force: true }) : writeFileAtomic(this.#file, text));
      this.#saved = text;
    } catch (err) {
      log.debug({ err }, 'cannot save the notes about containers that wait for their volumes: retrying');
    }
  }
}
