/** Inspects the containers that may wait, and no others: a host can have thousands of stopped containers. */
import { type Ctx, withDeadline } from '../../context.js';
import type { ContainerState, StoppedContainer } from '../../docker/container-state.js';
import type { Engine } from '../../docker/engine.js';
import { forEachConcurrently } from '../../lib/concurrently.js';

/** The engine does not answer about a container while it starts it, and a mount can take MOUNT_TIMEOUT. */
const INSPECT_MS = 3000;
const AT_ONCE = 8;

export interface InspectionResult {
  /**
   * The containers by ID, and by each name with which another one refers to them. Containers that do not
   * answer count as starting.
   */
  readonly containers: ReadonlyMap<string, ContainerState>;
  /** The containers that do not run, as far as they were inspected. */
  readonly stopped: readonly ContainerState[];
}

/** What the caller wants to know. */
export interface InspectionFilter {
  /** True if it has a volume of the plugin, or a network of all hosts. */
  readonly mayWait: (container: StoppedContainer) => boolean;
  /**
   * IDs of the containers with a note. Their volumes may be gone, and the containers that they wait for may
   * run by now.
   */
  readonly noted: ReadonlySet<string>;
  /** IDs of the containers that the plugin is starting. */
  readonly starting: ReadonlySet<string>;
}

/** Asks the engine about stopped containers, and remembers which of them need no further inspection. */
export class Inspection {
  readonly #engine: Engine;
  /** IDs of stopped containers that need no other container. That never changes. */
  #independent = new Set<string>();
  #last: ReadonlyMap<string, ContainerState> = new Map();

  constructor(engine: Engine) {
    this.#engine = engine;
  }

  /**
   * Inspects the stopped containers that are of interest, and those that they need.
   * @throws `unavailable` if the engine does not answer
   */
  async run(ctx: Ctx, { mayWait, noted, starting }: InspectionFilter): Promise<InspectionResult> {
    const listed = await this.#engine.stoppedContainers(ctx);
    const ids = listed.map(({ id }) => id);
    const containers = new Map<string, ContainerState>();
    const inspect = (keys: readonly string[]) =>
      forEachConcurrently([...new Set(keys)], AT_ONCE, async (key) => {
        if (containers.has(key)) return;
        const found = starting.has(key) ? this.#asStarting(key) : await this.#inspect(ctx, key);
        if (found) containers.set(key, found);
      });
    const failed = () => [...containers.values()].filter(({ failure }) => failure !== null);
    await inspect(listed.filter((one) => mayWait(one) || noted.has(one.id)).map(({ id }) => id));
    if (noted.size > 0 || failed().length > 0) await inspect(ids.filter((id) => !this.#independent.has(id)));
    await inspect(failed().flatMap(({ dependencies }) => dependencies));
    const isIndependent = (id: string) => {
      const found = containers.get(id);
      return this.#independent.has(id) || (found?.state === 'stopped' && found.dependencies.length === 0);
    };
    this.#independent = new Set(ids.filter(isIndependent));
    this.#last = containers;
    return { containers, stopped: ids.flatMap((id) => containers.get(id) ?? []) };
  }

  #inspect(ctx: Ctx, key: string): Promise<ContainerState | null> {
    return this.#engine.containerState(withDeadline(ctx, INSPECT_MS), key).catch(() => this.#asStarting(key));
  }

  #asStarting(key: string): ContainerState {
    const known = this.#last.get(key);
    if (known) return { ...known, state: 'starting' };
    return {
      id: key,
      name: key,
      state: 'starting',
      volumes: [],
      networks: [],
      dependencies: [],
      hasRestartPolicy: false,
      hasRun: false,
      startedAtMs: 0,
      error: '',
      // A failure makes the caller inspect the container again.
      failure: 'mount',
    };
  }
}
