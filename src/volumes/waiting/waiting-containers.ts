/**
 * Observes the containers of this host, and follows the plan for them (plan.ts). Docker does not retry a
 * start that has failed, and knows nothing of paths, failover or dead devices.
 *
 * INVARIANTS
 * - The engine and the records determine the plan. Events and failed mounts only say when to poll.
 * - A step begins only after a fresh inspection.
 */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { belongsToProject } from '../../docker/container-labels.js';
import { driverErrorOf } from '../../docker/start-errors.js';
import type { DockerEvent, StreamItem } from '../../docker/docker-event.js';
import type { AppError } from '../../errors.js';
import type { ContainerProblem } from '../../cluster/state/node-records.js';
import type { Converger } from '../converge/converge.js';
import type { VolumeWork } from '../converge/volume-work.js';
import type { VolumeDeps } from '../deps.js';
import { lastUseElsewhere } from '../records/volume.js';
import { isDuplicateNode, UsedElsewhereError } from '../volume-errors.js';
import type { Evidence, ObservedContainer } from './evidence.js';
import { Executor, volumesOf } from './executor.js';
import { FailedStarts, type SeenVolume } from './failed-starts.js';
import { BootHolds, type HoldsDeps } from './holds.js';
import { type InspectionResult, Inspection } from './inspection.js';
import { describeDeath, pathsOf, planContainers, type Step } from './plan.js';
import { findBrokenContainers } from './running.js';

interface Deps
  extends
    HoldsDeps,
    Pick<VolumeDeps, 'node' | 'duplicate' | 'isBeingTakenDown' | 'records' | 'liveness' | 'stopping'> {
  readonly converger: Converger;
  readonly work: VolumeWork;
}

interface Observation extends InspectionResult, Pick<Evidence, 'attempted' | 'paths'> {
  readonly broken: readonly ObservedContainer[];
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
const RETRY_MS = 5000;
/** These limits keep the host's record in etcd small. */
const [MAX_REPORTED, MAX_CHARACTERS] = [200, 400];
/** Docker's events that can end a wait, or the use of a lost volume. */
const ACTIONS = ['start', 'stop', 'die', 'destroy', 'update', 'rename'];

/** Polls when an event suggests that a container needs a step. */
export class WaitingContainers {
  readonly holds: BootHolds;
  readonly #deps: Deps;
  readonly #failedStarts: FailedStarts;
  readonly #inspection: Inspection;
  readonly #executor: Executor;
  #observed: Observation = {
    containers: new Map(),
    stopped: [],
    paths: [],
    broken: [],
    attempted: new Set(),
  };
  #plan: readonly Step[] = [];
  /** By container ID. */
  #problems: ReadonlyMap<string, ContainerProblem> = new Map();
  #isPolling = false;
  #pollAtMs = 0;
  #watchUntilMs = 0;
  #hasEngineStarted = false;
  #networks: readonly string[] = [];

  constructor(deps: Deps) {
    this.#deps = deps;
    this.holds = new BootHolds(deps);
    this.#failedStarts = new FailedStarts(deps.paths.view(path.join(deps.paths.cache, 'failed-starts.json')));
    this.#inspection = new Inspection(deps);
    this.#executor = new Executor({
      ...deps,
      evidence: () => this.#evidence(),
      startHeld: async (ctx, containers) => this.holds.failover?.start(ctx, containers),
      onEnd: (id) => {
        this.#failedStarts.noteOwnStart(id);
        this.#pollAtMs = 0;
      },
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
    const isHeldBack = ({ kind }: ContainerProblem) => Number(kind === 'held back');
    const all = [...this.#problems.values()];
    return all.toSorted((one, other) => isHeldBack(one) - isHeldBack(other)).slice(0, MAX_REPORTED);
  }

  /** Returns the running containers that the plugin does not restart, although they have lost a volume. */
  notRestarted(): ObservedContainer[] {
    return this.#plan.flatMap(({ action, container }) =>
      action === 'report' && container.state === 'running' ? container : [],
    );
  }

  /** Returns the IDs of the stopped containers that would run if their paths had always been mounted. */
  async findMissedStarts(ctx: Ctx): Promise<string[]> {
    await this.holds.loaded;
    const paths = (await this.holds.observePaths()).filter(({ isAwaited }) => isAwaited);
    if (paths.length === 0) return [];
    const { stopped } = await this.#inspection.run(ctx, { ...this.#evidence(), paths }, new Set());
    return stopped.filter((one) => one.missedStart && pathsOf(one, { paths }).length > 0).map(({ id }) => id);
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
    const isKnown =
      this.#plan.some(({ container }) => container.id === actorId) || this.#failedStarts.notes.has(actorId);
    if (isKnown || this.#expectsChange()) this.#pollAtMs = 0;
  }

  #onVolumeEvent(event: DockerEvent): void {
    const id = event.attributes['container'];
    if (event.action !== 'unmount' || id === undefined) return;
    this.#failedStarts.noteUnmount(id, timeMsOf(event));
    if (this.#failedStarts.notes.has(id)) this.#pollAtMs = 0;
  }

  /** Like `check`, after a condition has changed. */
  checkNow(ctx: Ctx): Promise<void> {
    this.#watch();
    return this.check(ctx);
  }

  /**
   * Carries out the steps that are due. A timer calls this often, also while an earlier call still waits for
   * its steps. It does nothing while no container waits and nothing happens.
   */
  async check(ctx: Ctx): Promise<void> {
    if (this.#isPolling || this.#deps.isBeingTakenDown()) return;
    void this.holds.save();
    if (!this.#replan() && performance.now() < this.#pollAtMs) return;
    this.#isPolling = true;
    try {
      if (!(await this.#deps.engine.answers(ctx))) return;
      await this.#poll(ctx);
    } catch (err) {
      this.#pollAtMs = performance.now() + RETRY_MS;
      ctx.log.debug({ err }, 'cannot find the containers that wait for their volumes: retrying');
      return;
    } finally {
      this.#isPolling = false;
    }
    await this.#executor.runDue();
  }

  #watch(): void {
    this.#pollAtMs = 0;
    this.#watchUntilMs = performance.now() + WATCH_MS;
  }

  async #poll(ctx: Ctx): Promise<void> {
    // This comes first, so that a hint during this poll causes another one.
    this.#pollAtMs = Infinity;
    await Promise.all([this.#failedStarts.load(ctx), this.holds.loaded]);
    const paths = await this.holds.observePaths();
    const [busy, attempted] = [this.#executor.running(), new Set(this.#executor.attempted.keys())];
    const inspected = await this.#inspection.run(ctx, { ...this.#evidence(), paths }, busy);
    const broken = await findBrokenContainers(ctx, this.#deps, paths, busy);
    this.#observed = { ...inspected, paths, broken, attempted };
    await this.#updateNotes(ctx);
    this.#replan();
    this.#releaseHolds();
    this.#pollAtMs = Math.min(this.#pollAtMs, performance.now() + this.#nextPollMs(busy));
  }

  #nextPollMs(busy: ReadonlySet<string>): number {
    if (this.#undecided().some(({ id }) => !busy.has(id))) return 0;
    return this.#expectsChange() || performance.now() < this.#watchUntilMs ? POLL_MS : SLOW_POLL_MS;
  }

  /** A container that is held back can stay so for months, and must not keep the host busy. */
  #expectsChange(): boolean {
    return this.notRestarted().length > 0 || this.problems().some(({ kind }) => kind !== 'held back');
  }

  async #updateNotes(ctx: Ctx): Promise<void> {
    const { stopped } = this.#observed;
    for (const container of stopped) if (container.state === 'stopped') this.#failedStarts.update(container);
    // These keep their notes even without a step: the container may get a restart policy, or the records may
    // be incomplete.
    const mayWaitLater = ({ failure, state }: ObservedContainer) =>
      failure === 'mount' || failure === 'canceled' || state === 'starting';
    const kept = new Set(stopped.filter(mayWaitLater).map(({ id }) => id));
    const evidence = this.#evidence();
    for (const { action, container } of planContainers(stopped, evidence)) {
      if (container.failure === null || (action === 'report' && container.failure !== 'mount')) continue;
      // One that is only reported needs a note too. Otherwise another container's failure could count as its
      // own.
      this.#failedStarts.noteWaiting(container, action === 'report' ? [] : volumesOf(container, evidence));
      kept.add(container.id);
    }
    await this.#failedStarts.keepOnly(ctx, kept);
  }

  /** Ends the holds whose condition is met, and whose containers have all had their start. */
  #releaseHolds(): void {
    const { paths } = this.#observed;
    const open = [
      ...this.#plan.flatMap(({ action, container }) =>
        action !== 'report' && container.state === 'stopped' ? container : [],
      ),
      ...this.#undecided(),
    ];
    for (const one of paths.filter(({ isAwaited, isMounted }) => isAwaited && isMounted))
      if (!open.some((container) => pathsOf(container, { paths: [one] }).length > 0))
        this.holds.releasePath(one);
    for (const [project, { awaited }] of this.holds.projects) {
      if (awaited !== null || open.some((container) => belongsToProject(container, project))) continue;
      this.holds.releaseProject(project);
      // The other conditions apply to its containers from now on.
      this.#pollAtMs = 0;
    }
  }

  #evidence(): Evidence {
    const { node, records, liveness } = this.#deps;
    return {
      ...this.#observed,
      node,
      records,
      liveness,
      volumes: new Map(records.volumes().map((volume) => [volume.name, volume])),
      networks: this.#networks,
      projects: this.holds.projects,
      failedStarts: this.#failedStarts.notes,
    };
  }

  /** Applies the current records to the last observation. Returns true if a step is due. */
  #replan(): boolean {
    const { broken, stopped } = this.#observed;
    const mayNeedStep = (one: ObservedContainer) =>
      one.failure !== null || one.missedStart !== undefined || this.holds.projects.size > 0;
    const containers = [...broken, ...stopped.filter(mayNeedStep)];
    this.#plan = containers.length === 0 ? [] : planContainers(containers, this.#evidence());
    const undecided = this.#undecided().map(({ id }) => id);
    this.#report(undecided);
    return this.#executor.follow(isDuplicateNode(this.#deps) ? [] : this.#plan, undecided);
  }

  /** The engine still shows a container as restarting for a moment after it has given up. */
  #undecided(): ObservedContainer[] {
    return [...this.#observed.broken, ...this.#observed.stopped].filter(
      ({ failure, inspected, state }) => state === 'starting' && (failure !== null || inspected === null),
    );
  }

  #report(undecided: readonly string[]): void {
    const before = JSON.stringify(this.problems());
    const problems = new Map<string, ContainerProblem>();
    // A container waits until its start has succeeded.
    for (const id of undecided) {
      const known = this.#problems.get(id);
      if (known) problems.set(id, known);
    }
    for (const step of this.#plan) {
      const problem = problemOf(step, this.#executor.errors.get(step.container.id));
      if (problem) problems.set(step.container.id, problem);
    }
    this.#problems = problems;
    // An idle host does not compare its report with its record, so this has to count as a change.
    if (JSON.stringify(this.problems()) !== before) this.#deps.work.changes.note();
  }
}

function timeMsOf({ timeNano }: DockerEvent): number {
  return Math.round(Number(timeNano) / 1e6);
}

/** @param lastError why the plugin's last attempt has failed */
function problemOf({ action, cause, container }: Step, lastError = ''): ContainerProblem | null {
  const { deadDevice, error, failure, name, state } = container;
  if (state === 'running') {
    const next = action === 'wait' ? '. The plugin restarts it when its volumes are available again' : '';
    return deadDevice ? { name, kind: 'dead device', cause: `${describeDeath(deadDevice)}${next}` } : null;
  }
  if (action === 'report') return { name, kind: 'held back', cause };
  // Without a known cause, only the last error says what is wrong.
  const why = failure === 'mount' || failure === 'network' ? driverErrorOf(error) : lastError;
  const failed = action === 'start' && why !== '' ? `. Its last start failed: ${why}` : '';
  return { name, kind: 'waiting', cause: `${cause}${failed}`.slice(0, MAX_CHARACTERS) };
}
