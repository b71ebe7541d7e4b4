/**
 * Records what the engine does not keep about a failed start: which volumes it needed, who had last used
 * them, whether the plugin refused the mount, and whether the container waited for another one. The notes are
 * in a file, so they survive a reboot.
 */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import type { ContainerState } from '../../docker/container-state.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';
import { RecentMap } from '../../lib/recent-map.js';
import type { VolumeRecord } from '../../cluster/state/records.js';

/** What the plugin knows about a failed start beyond the engine's error. */
export interface FailedStart {
  /**
   * This time and the error are those of the `ContainerState`. Together they distinguish this failure from a
   * later one.
   */
  readonly startedAtMs: number;
  readonly error: string;
  /**
   * Why the container does not wait: `refused` if another host had the volume, `stopped` if the user has
   * stopped it since.
   */
  readonly end: 'refused' | 'stopped' | null;
  /** Volume ID -> `lastUseElsewhere` at the time of the failure, where that is known. */
  readonly uses: Readonly<Record<string, number>>;
  /**
   * Volume name -> ID of the volume that the container waits for, where that is known. Null: there was no
   * such volume.
   */
  readonly volumeIds: Readonly<Record<string, string | null>>;
}

/** A mount that this process has failed. Docker does not say for which container it was. */
export interface FailedMount {
  /**
   * The error that Docker has received. Docker keeps it in the container's error, which is the only link
   * between the two.
   */
  readonly message: string;
  /** Milliseconds since 1970. */
  readonly atMs: number;
  /** True if another host had the volume. */
  readonly isRefused: boolean;
  /** The volumes at that time, by name. The value is null for one that did not exist. */
  readonly volumes: ReadonlyMap<string, SeenVolume | null>;
}

/** A volume at the time of a failed mount. */
export interface SeenVolume {
  readonly id: string;
  /** Its `lastUseElsewhere`. */
  readonly use: number;
}

const notesShape = z.record(
  z.string(),
  z.object({
    startedAtMs: z.number(),
    error: z.string(),
    end: z.enum(['refused', 'stopped']).nullable(),
    uses: z.record(z.string(), z.number()),
    volumeIds: z.record(z.string(), z.string().nullable()),
  }),
);
export const notesFormat = new Format('failed starts', z.object({ containers: notesShape }));

/**
 * How many mounts and events are kept. They are needed only until the next inspection of the containers,
 * seconds later.
 */
const MAX_RECENT = 200;
/**
 * After a failed mount, the engine unmounts the container's other volumes before it reports the last unmount.
 */
const CLEANUP_MS = 60_000;

/** Collects failed mounts and Docker's events, and derives from them one note for each container. */
export class FailedStarts {
  readonly #file: string;
  #mounts: readonly FailedMount[] = [];
  /** Container ID -> time of its last event `stop`. */
  readonly #stops = new RecentMap<string, number>(MAX_RECENT);
  /** Container ID -> time of its last event `unmount`, until `update` has seen it. */
  readonly #unmounts = new RecentMap<string, number>(MAX_RECENT);
  /** Container ID -> time at which the plugin's last attempt to start it ended. */
  readonly #ownStarts = new RecentMap<string, number>(MAX_RECENT);
  #notes = new Map<string, FailedStart>();
  /** The content of the file; null until it was read. */
  #saved: string | null = null;

  constructor(file: string) {
    this.#file = file;
  }

  /** The notes, by container ID. */
  get notes(): ReadonlyMap<string, FailedStart> {
    return this.#notes;
  }

  noteMount(mount: FailedMount): void {
    this.#mounts = [...this.#mounts, mount].slice(-MAX_RECENT);
  }

  /**
   * Remembers that a user has stopped a container. For one that does not run, `docker stop` leaves no trace.
   * But while the engine restarts a container, it counts as running:
   * then the stop waits for the mount, and causes an event after the failure.
   */
  noteStop(id: string, atMs: number): void {
    this.#stops.set(id, atMs);
  }

  /**
   * Remembers an event `unmount`, which follows each failed start. Only this event distinguishes two failures
   * with the same error.
   */
  noteUnmount(id: string, atMs: number): void {
    this.#unmounts.set(id, atMs);
  }

  /**
   * Remembers that the plugin has tried a start. Only a start by the user or the engine shows that the
   * container is still wanted with the volumes as they are now.
   */
  noteOwnStart(id: string): void {
    this.#ownStarts.set(id, Date.now());
  }

  /**
   * Reads the file at the first call. Without it, the plan follows from the engine and the records alone.
   */
  async load({ log }: Ctx): Promise<void> {
    if (this.#saved !== null) return;
    const stored = await readJsonFile(this.#file, notesFormat, `${this.#file} is damaged`).catch(
      (err: unknown) => {
        log.warn({ err }, 'ignoring the notes about containers that wait for their volumes');
        return null;
      },
    );
    this.#notes = new Map(Object.entries(stored?.containers ?? {}));
    this.#saved = JSON.stringify(stored?.containers ?? {});
  }

  /** Brings the note about a stopped container up to date. */
  update(container: ContainerState): void {
    const { id, startedAtMs, error } = container;
    if (this.#notes.get(id)?.startedAtMs !== startedAtMs) this.#notes.delete(id);
    // Docker passes on no code or ID, so this searches for the exact message that this process has sent.
    // oxlint-disable-next-line openebs/no-message-matching -- it works with any wording
    const mounts = this.#mounts.filter(({ message }) => error.includes(message));
    const own = this.#takeOwnMount(id, mounts);
    const mount = own ?? mounts.at(-1);
    if (!mount) return;
    const known = this.#notes.get(id);
    // The same message may have gone to another container since.
    const note = known?.error === error && !own ? known : this.#renewed(container, mount);
    const isStopped = (this.#stops.get(id) ?? 0) >= mount.atMs;
    this.#notes.set(id, isStopped ? { ...note, end: 'stopped' } : note);
  }

  /**
   * Returns the mount before the container's last unmount, or undefined if the container has not tried to
   * start since the last call.
   */
  #takeOwnMount(id: string, mounts: readonly FailedMount[]): FailedMount | undefined {
    const unmountedAtMs = this.#unmounts.get(id) ?? -Infinity;
    this.#unmounts.delete(id);
    return mounts.findLast(({ atMs }) => atMs <= unmountedAtMs && unmountedAtMs < atMs + CLEANUP_MS);
  }

  #renewed(container: ContainerState, mount: FailedMount): FailedStart {
    const { id, error, volumes } = container;
    const known = this.#notes.get(id) ?? emptyNote(container);
    // Another host has the volume, so the uses that are known now must not let a later failure count as
    // waiting.
    if (mount.isRefused) return { ...known, error, end: 'refused', uses: {} };
    const [uses, volumeIds] = [{ ...known.uses }, { ...known.volumeIds }];
    const isOwn = (this.#ownStarts.get(id) ?? 0) > mount.atMs;
    for (const [name, seen] of mount.volumes) {
      if (isOwn || !volumes.includes(name)) continue;
      volumeIds[name] = seen?.id ?? null;
      if (seen) uses[seen.id] = seen.use;
    }
    return { ...known, error, end: null, uses, volumeIds };
  }

  /**
   * Notes the failure even if nothing else is known about it. `awaited`: the volumes that the container waits
   * for.
   */
  noteWaiting(container: ContainerState, awaited: readonly VolumeRecord[]): void {
    const known = this.#notes.get(container.id) ?? emptyNote(container);
    const ids = Object.fromEntries(awaited.map(({ name, id }) => [name, id]));
    this.#notes.set(container.id, { ...known, volumeIds: { ...ids, ...known.volumeIds } });
  }

  /**
   * Forgets all other containers, and saves the notes if they have changed. Never throws: the next call
   * retries.
   */
  async keepOnly({ log }: Ctx, ids: ReadonlySet<string>): Promise<void> {
    this.#notes = new Map([...this.#notes].filter(([id]) => ids.has(id)));
    const containers = Object.fromEntries(this.#notes);
    const text = JSON.stringify(containers);
    if (text === this.#saved) return;
    try {
      await writeJsonFile(this.#file, notesFormat, this.#notes.size > 0 ? { containers } : null);
      this.#saved = text;
    } catch (err) {
      log.debug({ err }, 'cannot save the notes about containers that wait for their volumes: retrying');
    }
  }
}

function emptyNote({ startedAtMs, error }: ContainerState): FailedStart {
  return { startedAtMs, error, end: null, uses: {}, volumeIds: {} };
}
