/**
 * Manages the suspensions of this host, and resumes those that their operations have left behind.
 *
 * INVARIANTS
 * - Containers resume when their operation asks for it, or else when it has ended in whatever way. The users
 *   of volumes also resume when the reservation has ended.
 * - A container is in one suspension at most: that of the operation which has stopped it last.
 * - Other hosts can suspend and resume only the users of volumes that their operation has reserved, and the
 *   containers that share the namespaces of these.
 */
import type { OperationRecord } from '../../cluster/state/records.js';
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { DockerClient } from '../../docker/client.js';
import type { RunningContainer } from '../../docker/container-state.js';
import type { KnownCopiedFiles } from '../../docker/copied-files.js';
import type { OwnEvents } from '../../docker/own-events.js';
import { saveContainer, type SavedContainer } from '../../docker/saved-container.js';
import { AppError, hasCode } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { type NextRun, WorkQueue } from '../../lib/work-queue.js';
import type { PathMounts } from '../../volumes/paths/path-mounts.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';
import { EMPTY_RECORD, type SuspendedContainer, SuspensionFiles } from './files.js';
import { KeptFiles } from './kept-files.js';
import type { Pins } from './pins.js';
import { type Resumption, type SuspendOptions, Suspension, type SuspensionDeps } from './suspension.js';

export interface SuspensionsDeps {
  readonly engine: DockerClient;
  readonly records: VolumeRecords;
  readonly operations: { get(ctx: Ctx, id: string): Promise<OperationRecord> };
  readonly events: OwnEvents;
  readonly paths: HostPaths;
  readonly pins: Pins;
  readonly copiedFiles: KnownCopiedFiles;
  readonly pathMounts: PathMounts;
  /** The pause between two checks of a suspension, and so between two attempts to start a container. */
  readonly checkMs?: number;
}

/** Asks a host to suspend the users of volumes. */
export interface UsersRequest {
  /** The ID of the operation that has reserved the volumes. */
  readonly operation: string;
  readonly volumes: readonly string[];
  /** The IDs of those to stop. By default, all. */
  readonly only?: readonly string[] | undefined;
  /** Also unmounts the volumes from their paths, because the operation needs them for itself. */
  readonly isExclusive?: boolean | undefined;
}

const CHECK_MS = 5000;

const BLOCKERS: Readonly<Record<NonNullable<RunningContainer['blocker']>, string>> = {
  autoRemove: 'was started with --rm, so Docker would delete it when it stops: stop it yourself',
  paused: 'is paused: unpause it, or stop it yourself',
  swarm: 'belongs to a Swarm service, which would replace it: scale the service to 0',
};

/**
 * Checks that these containers can be stopped and started again.
 * @param where follows the name of the container in the error, for example ` on host web2`
 * @throws `in_use`
 */
export function rejectUnlessRestartable(
  containers: readonly Pick<RunningContainer, 'name' | 'blocker'>[],
  where = '',
): void {
  for (const { name, blocker } of containers)
    if (blocker !== null) throw new AppError('in_use', `container ${name}${where} ${BLOCKERS[blocker]}`);
}

export class Suspensions {
  readonly #life: Ctx;
  readonly #deps: SuspensionsDeps;
  readonly #parts: SuspensionDeps;
  /** By the ID of the operation, as are the locks and the keys of the queue. */
  readonly #suspensions = new Map<string, Suspension>();
  readonly #locks = new KeyedMutex();
  /** A request to resume must not overtake one that still looks for the containers to stop. */
  readonly #requests = new KeyedMutex();
  readonly #queue: WorkQueue;
  readonly #checkMs: number;
  readonly #loaded: Promise<void>;

  /** Works until the signal of `life` aborts. */
  constructor(life: Ctx, deps: SuspensionsDeps) {
    const { checkMs = CHECK_MS, engine, events, pathMounts, paths, pins, records } = deps;
    this.#life = life;
    this.#deps = deps;
    const keptFiles = new KeptFiles(paths, engine);
    this.#parts = { engine, events, files: new SuspensionFiles(paths), keptFiles, pathMounts, pins, records };
    this.#checkMs = checkMs;
    this.#queue = new WorkQueue(life, {
      what: 'check the containers that an operation has suspended',
      run: (operation) => this.#check(operation),
      backoff: { minMs: checkMs, maxMs: checkMs },
    });
    this.#loaded = this.#load().then(() => {
      pathMounts.start((volume) =>
        [...this.#suspensions.values()].some(({ record }) => record.unmounted.includes(volume)),
      );
    });
  }

  /** Names the containers that the plugin has given up on, for `status`. */
  problems(): Record<string, string> {
    const problems = [...this.#suspensions.values()].flatMap((one) => one.problems);
    return problems.length === 0 ? {} : { suspension: problems.join('. Also, ') };
  }

  /** Runs `work` with exclusive access to the suspension of an operation. */
  async use<Result>(operation: string, work: (suspension: Suspension) => Promise<Result>): Promise<Result> {
    await this.#loaded;
    return this.#locks.run(operation, this.#life.signal, async () => {
      const suspension = this.#suspensions.get(operation) ?? new Suspension(this.#parts, operation, null);
      this.#suspensions.set(operation, suspension);
      try {
        return await work(suspension);
      } finally {
        if (suspension.exists) this.#queue.addAfter(operation, this.#checkMs);
        else this.#suspensions.delete(operation);
      }
    });
  }

  async suspend(
    ctx: Ctx,
    operation: string,
    containers: readonly SavedContainer[],
    options: SuspendOptions & { readonly volumes?: readonly string[] },
  ): Promise<void> {
    await this.#loaded;
    const isWanted = ({ id }: SavedContainer) => containers.some((one) => one.id === id);
    const others = [...this.#suspensions].filter(
      ([other, { record }]) => other !== operation && record.containers.some(isWanted),
    );
    const inherited: SuspendedContainer[] = [];
    for (const [other] of others)
      await this.use(other, async (suspension) => {
        const { containers: held, danger } = suspension.record;
        // A container that was left stopped on purpose counts as one that did not run.
        if (danger === null) inherited.push(...held.filter((one) => isWanted(one) && one.problem === null));
        await suspension.forget(isWanted);
      });
    const merged = containers.map((container) => {
      const earlier = inherited.find(({ id }) => id === container.id);
      if (earlier === undefined) return container;
      const wasRunning = earlier.wasRunning || container.wasRunning;
      return { ...earlier, copiedFiles: container.copiedFiles, wasRunning };
    });
    await this.use(operation, (suspension) => suspension.suspend(ctx, merged, options));
  }

  /**
   * Suspends the running users of the volumes. That goes on if the caller is gone.
   * @throws `conflict` unless the operation has reserved the volumes; `in_use` if a container cannot be
   * restarted: then it stops none
   */
  suspendUsers(request: UsersRequest): Promise<void> {
    return this.#requests.run(request.operation, this.#life.signal, () => this.#suspendUsers(request));
  }

  /** Undoes `suspendUsers`. That goes on if the caller is gone. */
  resumeUsers(operation: string): Promise<Resumption> {
    const resume = async (suspension: Suspension) =>
      suspension.record.volumes.length > 0 ? suspension.resume(this.#life) : { problems: [], notes: [] };
    return this.#requests.run(operation, this.#life.signal, () => this.use(operation, resume));
  }

  async #suspendUsers({ isExclusive, only, operation, volumes }: UsersRequest): Promise<void> {
    const ctx = this.#life;
    const { copiedFiles, engine, records } = this.#deps;
    for (const name of volumes)
      if ((await records.fetch(ctx, name))?.reservation?.operation !== operation)
        throw new AppError('conflict', `operation ${operation} has not reserved volume ${name}`);
    const chosen = (await engine.runningUsers(ctx, volumes)).filter(({ id }) => only?.includes(id) ?? true);
    const users = [...chosen, ...(await engine.followersOf(ctx, chosen))];
    rejectUnlessRestartable(users);
    for (const name of isExclusive ? volumes : []) await this.#deps.pathMounts.rejectMountsBelow(name);
    const containers: SavedContainer[] = [];
    for (const { id } of users.toSorted((one, other) => one.startedAtMs - other.startedAtMs)) {
      const inspected = await engine.inspect(ctx, 'containers', id);
      if (inspected !== null) containers.push(await copiedFiles.addTo(saveContainer(inspected)));
    }
    await this.suspend(ctx, operation, containers, { volumes });
    if (isExclusive) await this.use(operation, (suspension) => suspension.unmountPaths(ctx, volumes));
  }

  #check(operation: string): Promise<NextRun> {
    const ctx = this.#life;
    return this.use(operation, async (suspension) => {
      // Users dismiss a problem by deleting the file.
      if (suspension.problems.length > 0 && !(await this.#parts.files.has(operation)))
        await suspension.end(ctx);
      if (!suspension.exists) return null;
      await suspension.checkRemovals(ctx);
      if (await this.#isDue(operation, suspension)) await suspension.resume(ctx);
      return null;
    });
  }

  async #isDue(operation: string, { record: { volumes } }: Suspension): Promise<boolean> {
    const { records } = this.#deps;
    // Cached records may be older than the reservation.
    if (!records.current) return false;
    const reservations = volumes.flatMap((name) => records.readableVolume(name)?.reservation ?? []);
    if (reservations.some(({ hold }) => hold === 'exclusive')) return false;
    if (volumes.length > 0 && reservations.every((one) => one.operation !== operation)) return true;
    try {
      const { state, ending } = await this.#deps.operations.get(this.#life, operation);
      return state !== 'running' && ending === null;
    } catch (reason) {
      if (hasCode(reason, 'not_found')) return true;
      throw reason;
    }
  }

  async #load(): Promise<void> {
    const { files, pins } = this.#parts;
    const complain = (err: unknown) => {
      this.#life.log.error(
        { err },
        'cannot tell which containers an operation has stopped: start them yourself',
      );
      return null;
    };
    const listed = await files.list().catch(complain);
    if (listed === null) return;
    // A user may have deleted a file while the plugin was down. Its pins must still be removed.
    const pinning = (await pins.operations().catch(complain)) ?? [];
    for (const operation of new Set([...listed, ...pinning])) {
      const record = listed.includes(operation) ? await files.read(operation).catch(complain) : EMPTY_RECORD;
      if (record === null) continue;
      this.#suspensions.set(operation, new Suspension(this.#parts, operation, record));
      this.#queue.addAfter(operation, this.#checkMs);
    }
  }
}
