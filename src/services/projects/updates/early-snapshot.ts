/**
 * The data of a project at the moment when a container of it was created. It is captured before anybody knows
 * whether that is an update, because the container can start within a fraction of a second.
 */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { readEntries, type TarItem } from '../../../docker/tar.js';
import { type TaskState, taskStateOf } from '../../../docker/task-state.js';
import { AppError } from '../../../errors.js';
import type { UrgentSnapshot } from '../../snapshots/front.js';
import type { ProjectDeps } from '../deps.js';
import type { Definition } from '../model/definition.js';
import type { Project } from '../model/project.js';
import { copySmallDirectories, type DirectoryCopies } from '../places/small-directories.js';
import type { Stop } from './stops.js';

/** A new container, with the time of its last start. Not a number if it has never started. */
export interface Started {
  readonly id: string;
  readonly startedAtMs: number;
}

/** The small directories of an update. */
export interface CommittedCopies extends DirectoryCopies {
  /** One has no copy because a new container may have changed it, so the former one may not run on it. */
  readonly isLate: boolean;
}

interface Moment {
  readonly atMs: number;
  /** By the IDs of the new containers. */
  readonly tasks: ReadonlyMap<string, TaskState>;
}

/** Compose gives a container 10 s to stop before it creates the next one. */
const JOIN_MS = 15_000;
/** A process that waits for a frozen volume cannot end. Docker fails its stop 12 s after SIGKILL. */
const KILLED_MS = 10_000;
/** A log is always new, and no update migrates it. One named by a number is the journal of a store. */
const LOG_NAME = /^(?!\d+\.log$).+\.log$/;

export class EarlySnapshot implements AsyncDisposable {
  readonly name: string;
  readonly createdAt = new Date();
  /** The IDs of the volumes that it captures. */
  readonly volumes: readonly string[];
  /** The stored definition before the first of its containers. Later ones have the new files already. */
  former: Definition | undefined;
  readonly #deps: ProjectDeps;
  readonly #urgent: UrgentSnapshot;
  readonly #directories = Promise.withResolvers<DirectoryCopies | AppError>();
  /** By the IDs of its containers: the time of their first start. */
  readonly #starts = new Map<string, number | null>();
  /** The IDs of those that run a hook. They can write before the container to which they belong. */
  readonly #hooks: string[] = [];
  readonly #judged = new Set<string>();
  /** By the IDs of the containers that are stopping: the times at which to give up for them. */
  readonly #limits = new Map<string, NodeJS.Timeout[]>();
  /** False if the runtime has its state elsewhere, so that a container without a task may still run. */
  #seesTasks = false;
  #joinedAtMs = performance.now();
  #isReleased = false;
  #isClosed = false;
  #held: Moment | null = null;
  #copied: Moment | null = null;

  constructor(ctx: Ctx, deps: ProjectDeps, { definition, places }: Project, name: string) {
    const { deployment, project } = definition;
    const volumes = definition.volumes.flatMap(({ id, name: volume }) =>
      id !== null && deps.records.readableVolume(volume)?.id === id ? { id, name: volume } : [],
    );
    this.name = name;
    this.volumes = volumes.map(({ id }) => id);
    this.#deps = deps;
    const onHeld = () => {
      this.#held = this.#now();
      void copySmallDirectories(ctx, deps, { project, deployment, places })
        .catch((reason: unknown) => AppError.from(reason))
        .then((copies) => {
          this.#copied = this.#now();
          this.#directories.resolve(copies);
        });
    };
    this.#urgent = deps.snapshots.takeUrgent(ctx, { volumes, project, name, onHeld });
    // The freeze comes first.
    setImmediate(() => {
      this.#seesTasks = definition.containers.some(({ id }) => this.#hasTask(id));
    });
    void this.#urgent.released.then(() => {
      this.#isReleased = true;
      // The updater may have waited until now.
      this.#joinedAtMs = performance.now();
    });
  }

  /** Resolves when the writers go on. */
  get released(): Promise<void> {
    return this.#urgent.released;
  }

  /** For how many more milliseconds a new container can count on this snapshot. */
  get joinableMs(): number {
    const hasStarted = [...this.#starts.values()].some((atMs) => atMs !== null);
    if (this.#isClosed || (this.#isReleased && hasStarted)) return 0;
    return this.#isReleased ? Math.max(0, this.#joinedAtMs + JOIN_MS - performance.now()) : JOIN_MS;
  }

  /** Makes later containers take a snapshot of their own. */
  close(): void {
    this.#isClosed = true;
  }

  join(id: string): void {
    this.#starts.set(id, null);
    this.#joinedAtMs = performance.now();
  }

  joinAsHook(id: string): void {
    this.join(id);
    this.noteJudged(id);
    this.#hooks.push(id);
  }

  has(id: string): boolean {
    return this.#starts.has(id);
  }

  noteJudged(id: string): void {
    this.#judged.add(id);
  }

  /** Returns its containers that have started, and of which nobody knows yet whether they are an update. */
  unjudged(): Started[] {
    return [...this.#starts].flatMap(([id, startedAtMs]) =>
      startedAtMs === null || this.#judged.has(id) ? [] : { id, startedAtMs },
    );
  }

  /** Call it when any container of the project starts. */
  noteStart(id: string, atMs: number): void {
    if (this.#starts.get(id) === null) this.#starts.set(id, atMs);
  }

  /**
   * Call it for any container of the project that is stopping. One that saves its data only now would lose it
   * to SIGKILL, so the hold takes no more than half of the time that it has left.
   */
  noteStop({ id, killAtMs, name, volumes }: Stop): void {
    const leftMs = killAtMs - Date.now();
    if (leftMs <= 0) return;
    this.#limit(id, leftMs / 2, () => {
      // Docker reports the end only after the unmount, which waits for the hold.
      if (this.#seesTasks && !this.#hasTask(id)) return;
      const why = `container ${name} needed the rest of its stop_grace_period to save its data`;
      this.#urgent.giveUp(why, volumes);
    });
  }

  /** Call it when any container of the project gets SIGKILL. */
  noteKill(id: string, name: string): void {
    this.#limit(id, KILLED_MS, () => {
      this.#urgent.giveUp(`container ${name} could not stop, and Docker waits no longer for that`);
    });
  }

  noteEnd(id: string): void {
    for (const timer of this.#limits.get(id) ?? []) clearTimeout(timer);
    this.#limits.delete(id);
  }

  /**
   * True unless the writers were held before any of these containers began to run. Await `released` first.
   */
  isLateFor(containers: readonly Started[]): boolean {
    return this.#hadAnyBegun(containers, this.#held);
  }

  /**
   * Turns the captures into snapshots, and returns the copies of the small directories. Nothing can hold the
   * writers of these, so a copy counts only if it came before the containers, or if only logs in it were new.
   * @throws what `UrgentSnapshot.commit` throws
   */
  async commit(containers: readonly Started[]): Promise<CommittedCopies> {
    await this.#urgent.commit();
    const found = await this.#directories.promise;
    if (found instanceof AppError) throw found;
    // More containers may have joined the update after the first ones were judged.
    const joined = Array.from(this.#starts.keys(), (id) => ({ id, startedAtMs: NaN }));
    if (!this.#hadAnyBegun([...containers, ...joined], this.#copied)) return { ...found, isLate: false };
    // An archive has whole seconds.
    const sinceMs = this.createdAt.getTime() - 1000;
    const isUnchanged = ({ entry }: TarItem) =>
      entry.mtime.getTime() < sinceMs || (entry.type === 'file' && LOG_NAME.test(path.basename(entry.name)));
    const copies = [];
    const refusals = new Map(found.refusals);
    for (const copy of found.copies) {
      const items = await readEntries(Buffer.from(copy.archive ?? '', 'base64'));
      if (items.every(isUnchanged)) copies.push(copy);
      else refusals.set(copy.path, 'a new container may have changed it before it was copied');
    }
    return { copies, refusals, isLate: copies.length < found.copies.length };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#urgent[Symbol.asyncDispose]();
  }

  #limit(id: string, ms: number, giveUp: () => void): void {
    if (this.#isReleased) return;
    this.#limits.set(id, [...(this.#limits.get(id) ?? []), setTimeout(giveUp, ms).unref()]);
  }

  #hasTask(id: string): boolean {
    return taskStateOf(this.#deps.paths.view, id) !== 'absent';
  }

  #now(): Moment {
    const { view } = this.#deps.paths;
    const tasks = new Map([...this.#starts.keys()].map((id) => [id, taskStateOf(view, id)]));
    return { atMs: Date.now(), tasks };
  }

  #hadAnyBegun(containers: readonly Started[], moment: Moment | null): boolean {
    const hooks = this.#hooks.map((id) => ({ id, startedAtMs: NaN }));
    return [...containers, ...hooks].some((container) => this.#hadBegun(container, moment));
  }

  /**
   * The engine's time of a start is inexact: older ones note it after the program has begun, and newer ones
   * long before. So it counts only if the runtime shows nothing. An event shows an earlier run.
   */
  #hadBegun({ id, startedAtMs }: Started, moment: Moment | null): boolean {
    if (moment === null) return true;
    const task = moment.tasks.get(id) ?? 'absent';
    if (task === 'running' || (this.#starts.get(id) ?? NaN) <= moment.atMs) return true;
    return task === 'absent' && startedAtMs <= moment.atMs;
  }
}
