/**
 * Stops the containers of this host that use the volumes of an operation, and starts them again.
 *
 * INVARIANTS
 * - A container is in a file of this host before it gets its stop signal, and until it runs again. So it also starts after a crash or
 *   a reboot.
 * - The containers start when the operation asks for it, or else when its reservation has ended, in whatever way.
 * - Only users of volumes that the operation has reserved are stopped, and the containers that share their namespaces.
 */
import { rm } from 'node:fs/promises';
import { z } from 'zod';
import { type Ctx, withDeadline } from '../context.js';
import type { RunningContainer } from '../docker/container-state.js';
import type { Engine } from '../docker/engine.js';
import { AppError } from '../errors.js';
import { failPoint } from '../lib/fail-points.js';
import { readJsonFile, writeFileAtomic } from '../lib/files.js';
import { KeyedMutex } from '../lib/keyed-mutex.js';
import { InterruptiblePause, isAborted, sleep } from '../lib/sleep.js';
import type { VolumeRecords } from '../volumes/records/volume-records.js';

/** What it takes to stop and start the containers of this host. */
export interface StoppedContainersDeps {
  readonly engine: Pick<
    Engine,
    'runningUsers' | 'followersOf' | 'stopContainer' | 'startContainer' | 'containerState'
  >;
  readonly records: Pick<VolumeRecords, 'current' | 'fetch' | 'readableVolume'>;
  /** Lists the stopped containers. It exists only while there are any. */
  readonly file: string;
  /** The pause between two attempts to start them. */
  readonly retryMs?: number;
}

/** Asks a host to stop the users of volumes. */
export interface StopRequest {
  /** The ID of the operation that has reserved the volumes. */
  readonly operation: string;
  readonly volumes: readonly string[];
  /** The IDs of those to stop. By default, all. */
  readonly only?: readonly string[] | undefined;
}

const stoppedShape = z.object({
  operation: z.string(),
  volumes: z.array(z.string()).readonly(),
  id: z.string(),
  name: z.string(),
  startedAtMs: z.number(),
  /** False until the engine has confirmed the stop. */
  isStopped: z.boolean(),
  failedStarts: z.number(),
});

type Stopped = z.infer<typeof stoppedShape>;

const RETRY_MS = 5000;
const FETCH_MS = 3000;
/** A container that starts much later would surprise its user, who may have moved its service meanwhile. */
const MOST_FAILED_STARTS = 60;
/** A timer needs a limit. While no container is stopped, only a stop ends the pause earlier. */
const IDLE_MS = 86_400_000;

const OBSTACLES: Readonly<Record<NonNullable<RunningContainer['obstacle']>, string>> = {
  autoRemove: 'was started with --rm, so Docker would delete it when it stops: stop it yourself',
  paused: 'is paused: unpause it, or stop it yourself',
  swarm: 'belongs to a Swarm service, which would replace it: scale the service to 0',
};

/**
 * Checks that these containers can be stopped and started again.
 * @param place follows the name of the container in the error, for example ` on host web2`
 * @throws `in_use`
 */
export function rejectUnlessRestartable(
  containers: readonly Pick<RunningContainer, 'name' | 'obstacle'>[],
  place = '',
): void {
  for (const { name, obstacle } of containers)
    if (obstacle !== null) throw new AppError('in_use', `container ${name}${place} ${OBSTACLES[obstacle]}`);
}

/** Knows which containers operations have stopped on this host. Its work ends only with the process, never with a caller. */
export class StoppedContainers {
  readonly #ctx: Ctx;
  readonly #deps: StoppedContainersDeps;
  /** By operation: a start waits for the stop before it. */
  readonly #locks = new KeyedMutex();
  readonly #writes = new KeyedMutex();
  readonly #pause = new InterruptiblePause();
  readonly #loaded: Promise<void>;
  #stopped: readonly Stopped[] = [];

  constructor(ctx: Ctx, deps: StoppedContainersDeps) {
    this.#ctx = ctx;
    this.#deps = deps;
    this.#loaded = this.#load();
  }

  /**
   * Stops the running users of the volumes, and resolves when they have ended.
   * @throws `conflict` unless the operation has reserved the volumes; `in_use` if a container cannot be restarted: then it stops none
   */
  stop(request: StopRequest): Promise<void> {
    const { only, operation, volumes } = request;
    return this.#withLock(operation, async () => {
      await this.#requireReserved(request);
      const running = await this.#deps.engine.runningUsers(this.#ctx, volumes);
      const chosen = running.filter(({ id }) => only?.includes(id) ?? true);
      const users = [...chosen, ...(await this.#deps.engine.followersOf(this.#ctx, chosen))];
      rejectUnlessRestartable(users);
      const isOther = (one: Stopped) => one.operation !== operation || users.every(({ id }) => id !== one.id);
      const added = users.map(({ id, name, startedAtMs }) => {
        return { operation, volumes, id, name, startedAtMs, isStopped: false, failedStarts: 0 };
      });
      await this.#add(added, isOther);
      await failPoint('before containers stop');
      await this.#finishStops(operation);
    });
  }

  /**
   * Starts the containers that were stopped for the operation, in the order in which they had started.
   * @returns one sentence for each container that does not run
   */
  start(operation: string): Promise<string[]> {
    return this.#withLock(operation, async () => {
      // The engine goes on with a stop whose caller is gone. A start before its end would do nothing.
      await this.#finishStops(operation);
      const containers = this.#of(operation).toSorted((one, other) => one.startedAtMs - other.startedAtMs);
      await this.#refresh(containers);
      const problems: string[] = [];
      for (const container of containers) {
        const problem = await this.#startOne(container);
        if (problem !== null) problems.push(problem);
      }
      return problems;
    });
  }

  /** Starts the containers of operations that have ended without that, until the process ends. Never rejects. */
  async run(): Promise<void> {
    const { log, signal } = this.#ctx;
    const { retryMs = RETRY_MS } = this.#deps;
    await this.#loaded;
    while (!signal.aborted) {
      if (this.#stopped.length === 0) await this.#pause.sleep(IDLE_MS, signal);
      await sleep(retryMs, signal);
      const due = isAborted(signal) ? [] : this.#stopped.filter((one) => this.#isDue(one));
      for (const operation of new Set(due.map((one) => one.operation)))
        await this.start(operation).catch((err: unknown) => {
          log.debug(
            { operation, err },
            'cannot start the containers that an operation has stopped: retrying',
          );
        });
    }
  }

  /** Cached records may be older than the reservation. */
  #isDue({ operation, volumes }: Stopped): boolean {
    const { records } = this.#deps;
    const reservations = volumes.flatMap((name) => records.readableVolume(name)?.reservation ?? []);
    return (
      records.current && reservations.every((one) => one.operation !== operation && one.hold !== 'exclusive')
    );
  }

  async #requireReserved({ operation, volumes }: StopRequest): Promise<void> {
    for (const name of volumes) {
      const volume = await this.#deps.records.fetch(this.#ctx, name);
      if (volume?.reservation?.operation !== operation)
        throw new AppError('conflict', `operation ${operation} has not reserved volume ${name}`);
    }
  }

  /** A mount fails while the cache of this host still has the exclusive hold of the operation. */
  async #refresh(containers: readonly Stopped[]): Promise<void> {
    const ctx = withDeadline(this.#ctx, FETCH_MS);
    const volumes = new Set(containers.flatMap((one) => one.volumes));
    await Promise.allSettled(Array.from(volumes, (name) => this.#deps.records.fetch(ctx, name)));
  }

  async #finishStops(operation: string): Promise<void> {
    const stopping = this.#of(operation).filter(({ isStopped }) => !isStopped);
    await Promise.all(
      stopping.map(async (container) => {
        await this.#deps.engine.stopContainer(this.#ctx, container.id);
        this.#ctx.log.info({ container: container.name, operation }, 'stopped a container for an operation');
        await this.#replace(container, { ...container, isStopped: true });
      }),
    );
  }

  /** Returns why the container does not run, or null. Rejects if the engine does not answer. */
  async #startOne(container: Stopped): Promise<string | null> {
    const { id, name, operation } = container;
    await failPoint('before container start');
    try {
      await this.#deps.engine.startContainer(this.#ctx, id);
    } catch (reason) {
      return this.#noteFailedStart(container, AppError.from(reason));
    }
    this.#ctx.log.info({ container: name, operation }, 'started a container again after an operation');
    await this.#replace(container, null);
    return null;
  }

  async #noteFailedStart(container: Stopped, err: AppError): Promise<string | null> {
    const { id, name } = container;
    const state = await this.#deps.engine.containerState(this.#ctx, id);
    const isDown = state !== null && state.state !== 'running';
    // A volume, another container or the engine itself may be available a moment later.
    const mayPass = isDown && (state.failure !== null || err.code === 'unavailable');
    const failedStarts = container.failedStarts + 1;
    const retries = mayPass && failedStarts < MOST_FAILED_STARTS;
    await this.#replace(container, retries ? { ...container, failedStarts } : null);
    if (!isDown) return null;
    this.#ctx.log.warn({ container: name, retries, err }, 'cannot start a container after an operation');
    const remedy = retries ? 'The plugin retries for some minutes' : `Start it with "docker start ${name}"`;
    return `container ${name} does not run: ${err.message}. ${remedy}`;
  }

  #of(operation: string): Stopped[] {
    return this.#stopped.filter((one) => one.operation === operation);
  }

  async #withLock<T>(operation: string, work: () => Promise<T>): Promise<T> {
    await this.#loaded;
    return this.#locks.run(operation, this.#ctx.signal, work);
  }

  /** If the file cannot be written, this process must forget the containers too: they still run. */
  async #add(added: readonly Stopped[], isKept: (one: Stopped) => boolean): Promise<void> {
    await this.#writes.run('', this.#ctx.signal, async () => {
      const stopped = [...this.#stopped.filter(isKept), ...added];
      await this.#save(stopped).catch((reason: unknown) => {
        throw AppError.from(reason, 'internal', 'cannot record which containers it stops');
      });
      this.#stopped = stopped;
    });
    this.#pause.request();
  }

  /** Never fails because of the file: after a crash, an outdated one only causes another stop or start. */
  async #replace(before: Stopped, after: Stopped | null): Promise<void> {
    await this.#writes.run('', this.#ctx.signal, async () => {
      this.#stopped = this.#stopped.flatMap((one) => (one === before ? (after ?? []) : one));
      await this.#save(this.#stopped).catch((err: unknown) => {
        this.#ctx.log.warn({ err }, 'cannot update the list of containers that operations have stopped');
      });
    });
  }

  #save(stopped: readonly Stopped[]): Promise<void> {
    const { file } = this.#deps;
    return stopped.length === 0 ? rm(file, { force: true }) : writeFileAtomic(file, JSON.stringify(stopped));
  }

  async #load(): Promise<void> {
    const { file } = this.#deps;
    try {
      this.#stopped = (await readJsonFile(file, z.array(stoppedShape), `${file} is damaged`)) ?? [];
    } catch (err) {
      this.#ctx.log.error(
        { err },
        'cannot tell which containers an operation has stopped: start them yourself',
      );
    }
  }
}
