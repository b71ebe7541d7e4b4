/**
 * Starts the containers that wait for a volume (verdicts.ts), and reports them. Docker does not retry a start
 * that has failed.
 *
 * INVARIANTS
 * - The engine and the records determine which containers wait. Events and failed mounts only say when to
 *   poll.
 * - A container starts only after a fresh inspection, and after its volumes' records were read from shared
 *   state. Without shared state it starts only if the lock of the backing file or the target would reject an
 *   outdated attachment.
 * - No start waits for another one.
 */
import path from 'node:path';
import { type Ctx, withDeadline } from '../../context.js';
import type { ContainerState } from '../../docker/container-state.js';
import { driverErrorOf } from '../../docker/start-errors.js';
import type { DockerEvent, StreamItem } from '../../docker/docker-event.js';
import type { AppError } from '../../errors.js';
import { type NextRun, WorkQueue } from '../../lib/work-queue.js';
import type { ContainerProblem } from '../../cluster/state/node-records.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { Converger } from '../converge/converge.js';
import type { VolumeWork } from '../converge/volume-work.js';
import type { VolumeDeps } from '../deps.js';
import { lastUseElsewhere, isStoredOn } from '../records/volume.js';
import { isDuplicateNode, UsedElsewhereError } from '../volume-errors.js';
import { findDeadDeviceUsers } from './dead-device-users.js';
import { FailedStarts, type SeenVolume } from './failed-starts.js';
import { type InspectionResult, Inspection } from './inspection.js';
import {
  awaitedNetworksOf,
  type Evidence,
  pluginVolumeNames,
  type ContainerVerdict,
  containerVerdictOf,
} from './verdicts.js';

interface Deps extends Pick<
  VolumeDeps,
  'node' | 'duplicate' | 'isBeingTakenDown' | 'engine' | 'paths' | 'records' | 'liveness' | 'background'
> {
  readonly converger: Converger;
  readonly work: VolumeWork;
}

/**
 * A start that fails causes no event of its container. So the plugin polls this often while containers wait,
 * and for WATCH_MS after a hint.
 */
const POLL_MS = 15_000;
/** The engine repeats a call to a plugin that has just restarted, and gives up only later. */
const WATCH_MS = 60_000;
/** Otherwise it polls this often, for failures that give no hint, such as a mount during a join. */
const SLOW_POLL_MS = 600_000;
const FETCH_MS = 3000;
/** The pause grows slowly, so that it adds only about a quarter to the time for which a service was down. */
const BACKOFF = { minMs: 5000, maxMs: 300_000, factor: 1.25 };
/** These limits keep the host's record in etcd small. */
const [MAX_REPORTED, MAX_CHARACTERS] = [200, 400];
/** Docker's events that can end a wait, or the use of a dead device. */
const ACTIONS = ['start', 'stop', 'die', 'destroy', 'update', 'rename'];

/** Polls for waiting containers when an event suggests that there is one, and starts those that are ready. */
export class WaitingContainers {
  readonly #deps: Deps;
  readonly #failedStarts: FailedStarts;
  readonly #inspection: Inspection;
  #inspected: InspectionResult = { containers: new Map(), stopped: [] };
  /** This field and the next have container IDs as keys. */
  #problems: ReadonlyMap<string, ContainerProblem> = new Map();
  readonly #starts: WorkQueue;
  #deadDeviceUsers: readonly ContainerProblem[] = [];
  #isPolling = false;
  #pollAtMs = 0;
  #watchUntilMs = 0;
  #hasEngineStarted = false;
  #networks: readonly string[] = [];

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#failedStarts = new FailedStarts(deps.paths.view(path.join(deps.paths.cache, 'failed-starts.json')));
    this.#inspection = new Inspection(deps.engine);
    this.#starts = new WorkQueue(deps.background, {
      what: 'start a container that waits for its volumes',
      run: (id) => this.#start(deps.background, id),
      backoff: BACKOFF,
      // A retry needs a fresh inspection too, so `check` begins it.
      isPolled: true,
    });
    deps.converger.using.deadDevices.onDeath = () => {
      this.#watch();
    };
  }

  /**
   * Returns the containers of this host that wait, are held back, or have a dead device. It answers from
   * memory.
   */
  problems(): ContainerProblem[] {
    const all = [...this.#deadDeviceUsers, ...this.#problems.values()];
    const isHeldBack = ({ kind }: ContainerProblem) => Number(kind === 'held back');
    return all.toSorted((one, other) => isHeldBack(one) - isHeldBack(other)).slice(0, MAX_REPORTED);
  }

  /** Lets containers also wait for these networks. */
  awaitNetworks(names: readonly string[]): void {
    if (names.some((name) => !this.#networks.includes(name))) this.#watch();
    this.#networks = names;
  }

  /** Remembers the error that Docker gets for a volume that a container needs. */
  noteFailure(name: string, failure: AppError): void {
    const { node, records } = this.#deps;
    const volumes = new Map<string, SeenVolume | null>();
    if (failure.code === 'not_found' && records.complete) volumes.set(name, null);
    // A starting engine starts what ran before the host went down. That says nothing about where the service
    // belongs now.
    for (const volume of this.#hasEngineStarted ? records.volumes() : []) {
      if (!records.isAttachedElsewhere(volume.id, node))
        volumes.set(volume.name, { id: volume.id, use: lastUseElsewhere(volume, node) });
    }
    const isRefused = failure instanceof UsedElsewhereError;
    this.#failedStarts.noteMount({ message: failure.message, atMs: Date.now(), isRefused, volumes });
    this.#watch();
  }

  /** Notes whether a Docker event is a reason to inspect the containers again. */
  onEvent(item: StreamItem): void {
    this.#hasEngineStarted = true;
    if (item.kind === 'dropout') {
      if (item.dropout.reason !== 'renewed') this.#watch();
      return;
    }
    if (item.event.type === 'volume') this.#onVolumeEvent(item.event);
    // A restart begins with this event, and its failure causes none.
    const { action, attributes, type } = item.event;
    if (type === 'network' && action === 'disconnect' && this.#networks.includes(attributes['name'] ?? ''))
      this.#watch();
    if (item.event.type === 'container') this.#onContainerEvent(item.event);
  }

  #onContainerEvent(event: DockerEvent): void {
    const { action, actorId } = event;
    if (action === 'stop') this.#failedStarts.noteStop(actorId, timeMsOf(event));
    if (!ACTIONS.includes(action)) return;
    const isKnown = this.#problems.has(actorId) || this.#failedStarts.notes.has(actorId);
    if (isKnown || this.#expectsChange()) this.#pollAtMs = 0;
  }

  #onVolumeEvent(event: DockerEvent): void {
    const id = event.attributes['container'];
    if (event.action !== 'unmount' || id === undefined) return;
    this.#failedStarts.noteUnmount(id, timeMsOf(event));
    if (this.#failedStarts.notes.has(id)) this.#pollAtMs = 0;
  }

  /**
   * Starts the containers that are ready. A timer calls this often, also while an earlier call still waits
   * for its starts. It does nothing while no container waits and nothing happens.
   */
  async check(ctx: Ctx): Promise<void> {
    if (this.#isPolling || this.#deps.isBeingTakenDown()) return;
    if (this.#judge().length === 0 && performance.now() < this.#pollAtMs) return;
    this.#isPolling = true;
    try {
      if (!(await this.#deps.engine.answers(ctx))) return;
      await this.#poll(ctx);
    } catch (err) {
      this.#pollAtMs = performance.now() + BACKOFF.minMs;
      ctx.log.debug({ err }, 'cannot find the containers that wait for their volumes: retrying');
      return;
    } finally {
      this.#isPolling = false;
    }
    const due = this.#judge();
    for (const id of due) this.#starts.add(id);
    await Promise.all(due.map((id) => this.#starts.untilIdle(id)));
  }

  #watch(): void {
    this.#pollAtMs = 0;
    this.#watchUntilMs = performance.now() + WATCH_MS;
  }

  async #poll(ctx: Ctx): Promise<void> {
    // This comes first, so that a hint during this poll causes another one.
    this.#pollAtMs = Infinity;
    await this.#failedStarts.load(ctx);
    const known = this.#evidence();
    this.#inspected = await this.#inspection.run(ctx, {
      mayWait: (container) =>
        pluginVolumeNames(container, known).length + awaitedNetworksOf(container, known).length > 0,
      noted: new Set(this.#failedStarts.notes.keys()),
      starting: this.#starts.running,
    });
    await this.#updateNotes(ctx);
    const users = await findDeadDeviceUsers(ctx, this.#deps);
    this.#report(this.#problems, users);
    this.#pollAtMs = Math.min(this.#pollAtMs, performance.now() + this.#nextPollMs());
  }

  #nextPollMs(): number {
    const failed = this.#inspected.stopped.filter(({ failure }) => failure !== null);
    // The engine still shows a container as restarting for a moment after it has given up.
    if (failed.some(({ id, state }) => state === 'starting' && !this.#starts.running.has(id))) return 0;
    return this.#expectsChange() || performance.now() < this.#watchUntilMs ? POLL_MS : SLOW_POLL_MS;
  }

  /**
   * Returns true if a container waits or has a dead device. One that is held back can stay so for months, and
   * must not keep the host busy.
   */
  #expectsChange(): boolean {
    return this.problems().some(({ kind }) => kind !== 'held back');
  }

  async #updateNotes(ctx: Ctx): Promise<void> {
    const { stopped } = this.#inspected;
    const evidence = this.#evidence();
    for (const container of stopped) if (container.state === 'stopped') this.#failedStarts.update(container);
    const kept = new Set<string>();
    for (const container of stopped) {
      const waits = this.#noteVerdict(container, evidence);
      // These keep their notes even without a verdict: the container may get a restart policy, or the records
      // may be incomplete.
      const mayWaitLater = container.failure === 'mount' || container.failure === 'canceled';
      if (waits || mayWaitLater || container.state === 'starting') kept.add(container.id);
    }
    await this.#failedStarts.keepOnly(ctx, kept);
  }

  /**
   * Returns true if the container waits. A container that is held back needs a note too. Otherwise another
   * container's failure could count as its own.
   */
  #noteVerdict(container: ContainerState, evidence: Evidence): boolean {
    const verdict = containerVerdictOf(container, evidence);
    if (!verdict) return false;
    const waits = verdict.kind !== 'held back';
    if (waits) this.#failedStarts.noteWaiting(container, volumesOf(container, evidence));
    else if (container.failure === 'mount') this.#failedStarts.noteWaiting(container, []);
    return waits;
  }

  #evidence(): Evidence {
    const { node, records, liveness } = this.#deps;
    const volumes = new Map(records.volumes().map((volume) => [volume.name, volume]));
    const { containers } = this.#inspected;
    return {
      node,
      records,
      liveness,
      volumes,
      containers,
      failedStarts: this.#failedStarts.notes,
      networks: this.#networks,
    };
  }

  /**
   * Applies the current records to the last inspection. Returns the IDs of the containers whose start is due.
   */
  #judge(): string[] {
    const failed = this.#inspected.stopped.filter(({ failure }) => failure !== null);
    if (failed.length + this.#problems.size === 0) return [];
    const evidence = this.#evidence();
    const problems = new Map<string, ContainerProblem>();
    const ready: string[] = [];
    const retried = new Set<string>();
    for (const container of failed) {
      const verdict = containerVerdictOf(container, evidence);
      const problem = verdict ? problemOf(container, verdict) : this.#problemWhileStarting(container);
      if (problem) problems.set(container.id, problem);
      if (verdict?.kind === 'ready') ready.push(container.id);
      if (problem && (verdict === null || verdict.kind === 'ready')) retried.add(container.id);
    }
    // Resets the backoff of a container that now waits for something else, so that it starts at once when
    // that is resolved.
    this.#starts.keepOnly((id) => retried.has(id) || this.#starts.running.has(id));
    this.#report(problems, this.#deadDeviceUsers);
    return isDuplicateNode(this.#deps) ? [] : ready.filter((id) => !this.#starts.has(id));
  }

  /** A container waits until its start has succeeded. */
  #problemWhileStarting({ id, state }: ContainerState): ContainerProblem | undefined {
    return state === 'starting' ? this.#problems.get(id) : undefined;
  }

  #report(
    problems: ReadonlyMap<string, ContainerProblem>,
    deadDeviceUsers: readonly ContainerProblem[],
  ): void {
    const before = JSON.stringify(this.problems());
    this.#problems = problems;
    this.#deadDeviceUsers = deadDeviceUsers;
    // An idle host does not compare its report with its record, so this has to count as a change.
    if (JSON.stringify(this.problems()) !== before) this.#deps.work.changes.note();
  }

  /** Starts a container if it is still ready by the latest records. Never throws. */
  async #start(ctx: Ctx, id: string): Promise<NextRun> {
    const container = this.#inspected.stopped.find((one) => one.id === id);
    if (!container) return null;
    const { name } = container;
    try {
      await Promise.all(volumesOf(container, this.#evidence()).map((volume) => this.#refresh(ctx, volume)));
      if (containerVerdictOf(container, this.#evidence())?.kind !== 'ready') return null;
      await this.#deps.engine.startContainer(ctx, id);
      ctx.log.info({ container: name }, 'started a container that was waiting for its volumes');
      return null;
    } catch (err) {
      const level = this.#starts.retriesOf(id) ? 'debug' : 'warn';
      ctx.log[level](
        { container: name, err },
        'cannot start a container that waits for its volumes: retrying',
      );
      return 'retry';
    } finally {
      this.#failedStarts.noteOwnStart(id);
      this.#pollAtMs = 0;
    }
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

function timeMsOf({ timeNano }: DockerEvent): number {
  return Math.round(Number(timeNano) / 1e6);
}

function volumesOf(container: ContainerState, { volumes }: Evidence): VolumeRecord[] {
  return container.volumes.flatMap((name) => volumes.get(name) ?? []);
}

function problemOf(container: ContainerState, { kind, cause }: ContainerVerdict): ContainerProblem {
  const { name, failure } = container;
  if (kind !== 'ready') return { name, kind, cause };
  // Without a known cause, only the last error says what is wrong.
  const error =
    failure === 'mount' || failure === 'network'
      ? `. Its last start failed: ${driverErrorOf(container.error)}`
      : '';
  return { name, kind: 'waiting', cause: `${cause}${error}`.slice(0, MAX_CHARACTERS) };
}
