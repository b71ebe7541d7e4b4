/**
 * Carries out the starts and restarts of a plan.
 *
 * INVARIANTS
 * - A container starts only if its step still holds after its volumes' records were read from shared state.
 *   Without shared state it starts only if the lock of the backing file or the target would reject an
 *   outdated attachment.
 * - A start waits for no other one, except in the order of its Compose project.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { runningContainerOf } from '../../docker/container-state.js';
import { startContainers } from '../../docker/lifecycle.js';
import { inDependencyOrder, saveContainer, type SavedContainer } from '../../docker/saved-container.js';
import { AppError, isTemporary } from '../../errors.js';
import { RecentMap } from '../../lib/recent-map.js';
import { WorkQueue } from '../../lib/work-queue.js';
import type { VolumeDeps } from '../deps.js';
import { isStoredOn } from '../records/volume.js';
import type { Evidence, ObservedContainer } from './evidence.js';
import { confirmationOf, planContainers, type Step } from './plan.js';

interface Deps extends Pick<VolumeDeps, 'node' | 'engine' | 'records' | 'stopping' | 'background'> {
  readonly evidence: () => Evidence;
  /** Starts containers of a project that the boot has held. It rejects if another attempt may help. */
  readonly startHeld: (ctx: Ctx, containers: readonly SavedContainer[]) => Promise<void>;
  /** Gets the ID of each container after its step, however that has ended. */
  readonly onEnd: (id: string) => void;
}

const FETCH_MS = 3000;
/** The pause grows slowly, so that it adds only about a quarter to the time for which a service was down. */
const BACKOFF = { minMs: 5000, maxMs: 300_000, factor: 1.25 };
const MAX_ATTEMPTED = 10_000;

export class Executor {
  readonly attempted = new RecentMap<string, true>(MAX_ATTEMPTED);
  /** By container ID: why its last step has failed. */
  readonly errors = new RecentMap<string, string>(MAX_ATTEMPTED);
  readonly #deps: Deps;
  /** A key lists the IDs of its containers, so new work does not inherit the backoff of other work. */
  readonly #queue: WorkQueue;
  #groups: ReadonlyMap<string, readonly Step[]> = new Map();

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#queue = new WorkQueue(deps.background, {
      what: 'start a container that waits for its volumes',
      run: (key) => this.#run(deps.background, this.#groups.get(key) ?? []).then(() => null),
      backoff: BACKOFF,
      // A retry needs a fresh inspection too, so `runDue` begins it.
      isPolled: true,
    });
  }

  /** The IDs of the containers whose step is in progress. */
  running(): Set<string> {
    return new Set([...this.#queue.running].flatMap((key) => key.split(' ')));
  }

  /**
   * Replaces the plan. Returns true if a step is due.
   * @param undecided IDs of containers that may have the same step again at the next inspection
   */
  follow(plan: readonly Step[], undecided: readonly string[]): boolean {
    const running = this.running();
    const groups = new Map<string, Step[]>();
    for (const step of plan) {
      if (!['start', 'restart'].includes(step.action) || running.has(step.container.id)) continue;
      groups.set(groupOf(step), [...(groups.get(groupOf(step)) ?? []), step]);
    }
    this.#groups = new Map(Array.from(groups.values(), (steps) => [keyOf(steps), steps]));
    // A container that now waits for something else then starts at once when that is resolved.
    const isOpen = (id: string) => running.has(id) || undecided.includes(id);
    this.#queue.keepOnly((key) => this.#groups.has(key) || key.split(' ').some(isOpen));
    return this.#due().length > 0;
  }

  /** Never rejects. */
  async runDue(): Promise<void> {
    const due = this.#due();
    for (const key of due) this.#queue.add(key);
    await Promise.all(due.map((key) => this.#queue.untilIdle(key)));
  }

  #due(): string[] {
    return [...this.#groups.keys()].filter((key) => !this.#queue.has(key));
  }

  async #run(ctx: Ctx, steps: readonly Step[]): Promise<void> {
    const { engine, evidence, onEnd, startHeld } = this.#deps;
    const containers = withProjectInOrder(steps, evidence());
    const attempt = ({ id }: SavedContainer) =>
      this.#attempt(
        ctx,
        steps.find((one) => one.container.id === id),
      );
    try {
      if (steps.some(({ action }) => action === 'restart')) for (const one of containers) await attempt(one);
      else if (steps.some(({ container }) => confirmationOf(container, evidence()))) {
        await startHeld(ctx, containers);
        for (const step of steps) this.#noteAttempt(step);
      } else await startContainers(ctx, engine, containers, attempt);
      for (const { container } of steps) this.errors.delete(container.id);
    } catch (reason) {
      for (const { container } of steps) this.errors.set(container.id, AppError.from(reason).message);
      throw reason;
    } finally {
      for (const { container } of steps) onEnd(container.id);
    }
  }

  async #attempt(ctx: Ctx, step: Step | undefined): Promise<void> {
    if (!step) return;
    const { engine, evidence } = this.#deps;
    const { action, cause, container } = step;
    await Promise.all(volumesOf(container, evidence()).map((volume) => this.#refresh(ctx, volume)));
    if (planContainers([container], evidence())[0]?.action !== action) return;
    try {
      if (action === 'restart') await this.#restart(ctx, step);
      else {
        await engine.startContainer(ctx, container.id);
        ctx.log.info(
          { container: container.name, cause },
          'started a container that was waiting for its volumes',
        );
      }
      this.#noteAttempt(step);
    } catch (reason) {
      if (!isTemporary(reason)) this.#noteAttempt(step);
      throw reason;
    }
  }

  /** A restart takes the network from the containers that share it, so they restart too. */
  async #restart(ctx: Ctx, { cause, container }: Step): Promise<void> {
    const { engine, stopping } = this.#deps;
    const now = await engine.inspect(ctx, 'containers', container.id);
    // The engine would also start a container that somebody has stopped meanwhile.
    if (now?.State.Running !== true || now.State.Pid !== container.inspected?.State.Pid) return;
    if (stopping.has(now)) throw new AppError('unavailable', `container ${container.name} is stopping`);
    const owner = runningContainerOf(now);
    for (const { id, name } of [owner, ...(await engine.followersOf(ctx, [owner]))]) {
      // As in the plan, only a restart policy lets a dead device run a command again.
      if (
        container.deadDevice &&
        id !== owner.id &&
        (await engine.containerState(ctx, id))?.hasRestartPolicy === false
      )
        continue;
      ctx.log.info({ container: name, cause }, 'restarting a container, so that it gets its volumes');
      await engine.restartContainer(ctx, id).catch((err: unknown) => {
        if (ctx.signal.aborted || isTemporary(err)) throw err;
        ctx.log.error({ container: name, err }, 'cannot restart a container');
      });
    }
  }

  #noteAttempt({ attempts = [] }: Step): void {
    for (const attempt of attempts) this.attempted.set(attempt, true);
  }

  /**
   * Reads the volume's records from shared state.
   * @throws if that fails, and another host may have used the volume without this host's knowledge
   */
  async #refresh(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { node, records } = this.#deps;
    await records.fetch(withDeadline(ctx, FETCH_MS), volume.name).catch((reason: unknown) => {
      if (!isStoredOn(volume, node) && records.usedBy(volume) !== node) throw reason;
    });
  }
}

export function volumesOf(container: ObservedContainer, { volumes }: Evidence): VolumeRecord[] {
  return container.volumes.flatMap((name) => volumes.get(name) ?? []);
}

function keyOf(steps: readonly Step[]): string {
  const ids = steps.map(({ container }) => container.id);
  return ids.toSorted().join(' ');
}

/** Restarts run one after the other, because containers may share a network. */
function groupOf({ action, container: { deadDevice, id, project } }: Step): string {
  if (action === 'restart') return deadDevice ? `restart ${project}` : 'restart';
  return `start ${project === '' ? id : project}`;
}

/** A container can depend on another through one without a step, such as a migration that has ended. */
function withProjectInOrder(steps: readonly Step[], { containers }: Evidence): SavedContainer[] {
  const own = steps.map(({ container }) => container);
  const isOther = ({ id, project }: ObservedContainer) =>
    project !== '' && project === own[0]?.project && own.every((one) => one.id !== id);
  const all = [...own, ...new Set([...containers.values()].filter(isOther))];
  return inDependencyOrder(
    all.flatMap((one) =>
      one.inspected ? { ...saveContainer(one.inspected), wasRunning: own.includes(one) } : [],
    ),
  );
}
