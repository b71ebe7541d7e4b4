/** Inspects the containers that may wait, and no others: a host can have thousands of stopped containers. */
import { type Ctx, withDeadline } from '../../context.js';
import { readHold } from '../../docker/boot-hold.js';
import { containerStateOf, type StoppedContainer } from '../../docker/container-state.js';
import type { Container } from '../../docker/shapes.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import type { VolumeDeps } from '../deps.js';
import type { Evidence, ObservedContainer } from './evidence.js';
import { awaitedNetworksOf, confirmationOf, pathsOf, pluginVolumeNames } from './plan.js';

/** The engine does not answer about a container while it starts it, and a mount can take MOUNT_TIMEOUT. */
const INSPECT_MS = 3000;
const AT_ONCE = 8;

export interface InspectionResult extends Pick<Evidence, 'containers'> {
  /** The containers that do not run, as far as they were inspected. */
  readonly stopped: readonly ObservedContainer[];
}

/** Asks the engine about stopped containers, and remembers which of them need no further inspection. */
export class Inspection {
  readonly #deps: Pick<VolumeDeps, 'engine' | 'paths'>;
  /** IDs of stopped containers that need no other container. That never changes. */
  #independent = new Set<string>();

  constructor(deps: Pick<VolumeDeps, 'engine' | 'paths'>) {
    this.#deps = deps;
  }

  /**
   * Inspects the stopped containers that have a condition, and those that they need. Containers that do not
   * answer count as starting.
   * @param starting IDs of the containers that the plugin is starting
   * @throws `unavailable` if the engine does not answer
   */
  async run(ctx: Ctx, known: Evidence, starting: ReadonlySet<string>): Promise<InspectionResult> {
    const { engine } = this.#deps;
    const listed = new Map((await engine.stoppedContainers(ctx)).map((one) => [one.id, one]));
    const ids = [...listed.keys()];
    const containers = new Map<string, ObservedContainer>();
    const inspect = (keys: readonly string[]) =>
      forEachConcurrently([...new Set(keys)], AT_ONCE, async (key) => {
        if (containers.has(key)) return;
        const found = await inspectBriefly(ctx, engine, key, starting, listed.get(key));
        if (found) containers.set(key, found);
      });
    const down = () => [...containers.values()].filter((one) => one.failure !== null || one.missedStart);
    await inspect([...listed.values()].filter((one) => mayWait(one, known)).map(({ id }) => id));
    await this.#addMissedStarts(ctx, containers, known);
    if (known.failedStarts.size + down().length > 0)
      await inspect(ids.filter((id) => !this.#independent.has(id)));
    await inspect(down().flatMap(({ dependencies }) => dependencies));
    const isIndependent = (id: string) => {
      const found = containers.get(id);
      return this.#independent.has(id) || (found?.state === 'stopped' && found.dependencies.length === 0);
    };
    this.#independent = new Set(ids.filter(isIndependent));
    // A container that is needed by its name must have the same step as by its ID.
    for (const [key, found] of containers) containers.set(key, containers.get(found.id) ?? found);
    return { containers, stopped: ids.flatMap((id) => containers.get(id) ?? []) };
  }

  async #addMissedStarts(
    ctx: Ctx,
    containers: Map<string, ObservedContainer>,
    known: Evidence,
  ): Promise<void> {
    const { engine, paths } = this.#deps;
    let dataRoot: string | undefined;
    for (const container of containers.values()) {
      const { hasRestartPolicy, id, inspected, state } = container;
      if (!inspected || state !== 'stopped' || !hasRestartPolicy || !mayBeHeld(container, known)) continue;
      dataRoot ??= (await engine.info(ctx)).dataRoot;
      const hold = await readHold({ view: paths.view, dataRoot }, id);
      containers.set(id, { ...container, missedStart: missedStartOf(inspected, hold) });
    }
  }
}

/** The volumes of a container with a note may be gone, and the containers that it needs may run by now. */
function mayWait(container: StoppedContainer, known: Evidence): boolean {
  const names = [...pluginVolumeNames(container, known), ...awaitedNetworksOf(container, known)];
  return names.length > 0 || known.failedStarts.has(container.id) || mayBeHeld(container, known);
}

function mayBeHeld(container: StoppedContainer, known: Evidence): boolean {
  const isAwaited = pathsOf(container, known).some((path) => path.isAwaited);
  return isAwaited || confirmationOf(container, known) !== undefined;
}

/** Applies the restart policy of a stopped container as the engine does. */
function missedStartOf(
  { HostConfig, RestartCount, State }: Container,
  hold: { readonly isManuallyStopped: boolean } | null,
): ObservedContainer['missedStart'] {
  const { MaximumRetryCount: maxRetries, Name: policy } = HostConfig.RestartPolicy ?? {};
  const hasFailed = policy === 'on-failure' && State.ExitCode !== 0;
  if (hold) {
    const wouldStart =
      hasFailed || policy === 'always' || (policy === 'unless-stopped' && !hold.isManuallyStopped);
    return wouldStart ? 'held' : undefined;
  }
  const isExhausted = hasFailed && Number(maxRetries) > 0 && RestartCount >= Number(maxRetries);
  return State.Error !== '' || isExhausted ? 'given up' : undefined;
}

/**
 * Inspects a container. It counts as starting if it has a step in progress, or if the engine does not answer.
 * @param listed what is known about it without an inspection
 */
export async function inspectBriefly(
  ctx: Ctx,
  engine: VolumeDeps['engine'],
  key: string,
  busy: ReadonlySet<string>,
  listed: StoppedContainer = { id: key, name: key, project: '', volumes: [], binds: [], networks: [] },
): Promise<ObservedContainer | null> {
  if (busy.has(key)) return asStarting(listed);
  return engine.inspect(withDeadline(ctx, INSPECT_MS), 'containers', key).then(
    (inspected) => inspected && { ...containerStateOf(inspected), inspected },
    () => asStarting(listed),
  );
}

function asStarting(listed: StoppedContainer): ObservedContainer {
  return {
    ...listed,
    state: 'starting',
    inspected: null,
    dependencies: [],
    hasRestartPolicy: false,
    hasRun: false,
    startedAtMs: 0,
    error: '',
    failure: null,
  };
}
