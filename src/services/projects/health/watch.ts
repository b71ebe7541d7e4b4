/**
 * Watches the containers of the protected projects of this host, and writes their failure into the project's
 * record. So `status` on any host reports it. Of other applications, it records only the crash loops.
 *
 * INVARIANT: while a project works and Docker reports nothing about it, this does nothing.
 */
import { uptime } from 'node:os';
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../../context.js';
import type { EngineInfo } from '../../../docker/about-engine.js';
import { isManuallyStopped } from '../../../docker/boot-hold.js';
import { inspectMembers } from '../../../docker/compose-objects.js';
import { PROJECT_LABEL, ROLE_LABEL } from '../../../docker/container-labels.js';
import { isTransient, serviceOf } from '../../../docker/container-spec.js';
import { nameOf } from '../../../docker/containers.js';
import type { DockerEvent, StreamItem } from '../../../docker/docker-event.js';
import type { Container } from '../../../docker/shapes.js';
import { yieldToUrgentCalls } from '../../../lib/overload.js';
import { RecentMap } from '../../../lib/recent-map.js';
import { reuseFor } from '../../../lib/shared-calls.js';
import { WorkQueue } from '../../../lib/work-queue.js';
import type { ProjectDeps } from '../deps.js';
import { stateUpTo } from '../rollback/target.js';
import { openUpdate } from '../snapshots/history.js';
import type { ProjectRecords } from '../hosts/records.js';
import type { FailedContainer, ProjectFailure } from '../model/failure.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { isProjectName } from '../model/name.js';
import { CRASH_MEMORY_MS, type Crash, judgeContainer, LASTING_MS, type Verdict } from './faults.js';

const DEBOUNCE_MS = 2000;
/** The end of a loop of crashes has no event. */
const RECHECK_MS = 5000;
/** After a boot, all containers start at once, and many fail until their database is up. */
const BOOT_MS = 3 * 60_000;
/** An exit this soon after a signal is its effect. */
const SIGNAL_MS = 10_000;
const MAX_RECORDED_CONTAINERS = 5;
const REMEMBERED_CONTAINERS = 1000;

/** What Docker's events have said about a container. */
interface Runs {
  /** Of its present run, in ms since 1970. */
  readonly startedAtMs: number | null;
  readonly crashes: readonly Crash[];
  /** When somebody has last sent it a signal, in ms since 1970. */
  readonly signaledAtMs?: number;
  /** True if its last run has ended without a signal or a stop. */
  readonly hasEndedByItself?: boolean;
  /** When a check has first found that its start has failed, by the monotonic clock. That has no event. */
  readonly startFailedAtMs?: number;
  /** When a check has first missed it, by the monotonic clock. */
  readonly missedAtMs?: number;
}

type Judged = readonly [name: string, verdict: Verdict];

export class HealthWatch {
  readonly #deps: ProjectDeps;
  readonly #projectRecords: ProjectRecords;
  readonly #queue: WorkQueue;
  readonly #protected = new Set<string>();
  /** The projects that may have had an update since their last check. */
  readonly #inspected = new Set<string>();
  /** By the ID of a container. */
  readonly #runs = new RecentMap<string, Runs>(REMEMBERED_CONTAINERS);

  constructor(life: Ctx, deps: ProjectDeps, projectRecords: ProjectRecords) {
    this.#deps = deps;
    this.#projectRecords = projectRecords;
    this.#queue = new WorkQueue(life, {
      what: 'check whether a project works',
      // Each start of a container asks for a check, which inspects all others.
      run: (project) => yieldToUrgentCalls(life.signal).then(() => this.check(life, project)),
      concurrency: 2,
      // Otherwise the waits of many projects would add up.
      slotMs: 10_000,
      debounceMs: DEBOUNCE_MS,
    });
    // The tracker inspects each project at the start, and after a gap in the events.
    deps.tracker.onInspection((name, project) => {
      const wasProtected = this.#protected.delete(name);
      if (project?.state.protection) this.#protected.add(name);
      if (!wasProtected && !this.#protected.has(name)) return;
      this.#inspected.add(name);
      this.#queue.add(name);
    });
  }

  onEvent(item: StreamItem): void {
    if (item.kind !== 'event' || item.event.type !== 'container') return;
    const { action, attributes } = item.event;
    const project = attributes[PROJECT_LABEL] ?? `/${attributes['name'] ?? ''}`;
    if (isTransient({ Labels: attributes }) || ROLE_LABEL in attributes) return;
    if (action === 'start' || action === 'die') this.#noteRun(item.event);
    if (action === 'kill' || action === 'stop') this.#noteSignal(item.event);
    const isChange =
      ['start', 'die', 'stop', 'destroy'].includes(action) || action.startsWith('health_status');
    const runs = this.#runs.get(item.event.actorId);
    const hasCrashed = action === 'die' && runs?.hasEndedByItself === true && runs.crashes.length > 0;
    if (this.#protected.has(project) ? isChange : hasCrashed) this.#queue.add(project);
  }

  /** Call it regularly. It finds the crash loops that an earlier process has recorded. */
  resume(): void {
    for (const { name, node } of this.#deps.crashLoops.known())
      if (node === this.#deps.node && !this.#queue.has(name)) this.#queue.add(name);
  }

  /** Updates the record of a project. Returns in how many ms to do that again; null: after the next event. */
  async check(ctx: Ctx, project: string): Promise<number | null> {
    const isOpen = [await this.#checkFailure(ctx, project), await this.#checkCrashLoop(ctx, project)];
    return isOpen.includes(true) ? RECHECK_MS : null;
  }

  /** Returns true if the result can change without an event. */
  async #checkFailure(ctx: Ctx, project: string): Promise<boolean> {
    const { node } = this.#deps;
    const records = this.#projectRecords;
    const known = records.known().find((one) => one.node === node && one.name === project)?.failure;
    const verdicts = this.#protected.has(project)
      ? await this.#judgeProject(ctx, project, known?.containers ?? [])
      : [];
    const containers = verdicts
      .flatMap(([name, verdict]): FailedContainer[] =>
        verdict === null || verdict === 'undecided' ? [] : [{ name, ...verdict }],
      )
      .slice(0, MAX_RECORDED_CONTAINERS);
    const isBooting = known === undefined && uptime() * 1000 < BOOT_MS;
    const mayHaveUpdate = this.#inspected.delete(project) && known !== undefined;
    if (!isBooting && (mayHaveUpdate || !isDeepStrictEqual(containers, known?.containers ?? []))) {
      const failure =
        containers.length > 0 ? { containers, update: await this.#lastUpdate(project) } : undefined;
      await records.change(ctx, project, (now) => now && { ...now, failure });
    }
    return (
      verdicts.some(([, verdict]) => verdict === 'undecided') ||
      containers.some(({ fault }) => isBooting || fault === 'keeps restarting')
    );
  }

  /** Returns true while the application keeps restarting. */
  async #checkCrashLoop(ctx: Ctx, name: string): Promise<boolean> {
    const { node } = this.#deps;
    const known = this.#deps.crashLoops
      .known()
      .find((one) => one.node === node && one.name === name)?.containers;
    const failed = (known ?? []).map((one): FailedContainer => ({ name: one, fault: 'keeps restarting' }));
    const isIgnored = this.#protected.has(name) || (await this.#deps.definitions.isCopy(name));
    const members = isIgnored ? [] : await this.#membersOf(ctx, name);
    const containers = (await this.#judgeAll(ctx, members, failed))
      .filter(([, verdict]) => verdict !== 'undecided' && verdict?.fault === 'keeps restarting')
      .map(([container]) => container)
      .slice(0, MAX_RECORDED_CONTAINERS);
    const isBooting = known === undefined && uptime() * 1000 < BOOT_MS;
    if (!isBooting && !isDeepStrictEqual(containers, known ?? []))
      await this.#deps.crashLoops.change(ctx, name, () =>
        containers.length > 0 ? { name, containers } : undefined,
      );
    return containers.length > 0;
  }

  #noteRun({ action, actorId, attributes }: DockerEvent): void {
    const nowMs = Date.now();
    const { crashes = [], signaledAtMs = 0, startedAtMs } = this.#runs.get(actorId) ?? {};
    const recent = crashes.filter(({ atMs }) => nowMs - atMs < CRASH_MEMORY_MS);
    const runMs = nowMs - (startedAtMs ?? nowMs);
    // A program that prints its usage ends with 0, and is restarted like any other.
    const isCrash = action === 'die' && (attributes['exitCode'] !== '0' || runMs < 1000);
    this.#runs.set(actorId, {
      startedAtMs: action === 'start' ? nowMs : null,
      crashes: isCrash ? [...recent, { atMs: nowMs, runMs }] : recent,
      hasEndedByItself: action === 'die' && nowMs - signaledAtMs > SIGNAL_MS,
    });
  }

  #noteSignal({ actorId }: DockerEvent): void {
    const runs = this.#runs.get(actorId) ?? { startedAtMs: null, crashes: [] };
    this.#runs.set(actorId, { ...runs, signaledAtMs: Date.now(), hasEndedByItself: false });
  }

  /** Returns for how many ms the last start of a container has been known to have failed. */
  #noteFailedStart({ Id, State }: Container): number {
    if (State.Error === '') return 0;
    const runs = this.#runs.get(Id) ?? { startedAtMs: null, crashes: [] };
    const { startFailedAtMs = performance.now() } = runs;
    this.#runs.set(Id, { ...runs, startFailedAtMs });
    return performance.now() - startFailedAtMs;
  }

  /** A container outside of any project is an application only if it has a volume of the plugin. */
  async #membersOf(ctx: Ctx, application: string): Promise<Container[]> {
    const { engine } = this.#deps;
    if (application.startsWith('/')) {
      const single = await engine.inspect(ctx, 'containers', application.slice(1));
      return single !== null && engine.volumesOf(single).length > 0 ? [single] : [];
    }
    return isProjectName(application) ? inspectMembers(ctx, engine, application) : [];
  }

  async #judgeProject(ctx: Ctx, project: string, known: readonly FailedContainer[]): Promise<Judged[]> {
    const members = await this.#membersOf(ctx, project);
    const lost = await this.#findLost(project, members, known);
    const isChanging = lost.length > 0 && (await this.#hasSuspendedAny(ctx));
    const ofLost = lost.map(({ id, name }): Judged => {
      const isKnown = known.some((one) => one.name === name && one.fault === 'missing');
      const isLasting = this.#noteMissing(id) >= LASTING_MS && !isChanging;
      return [name, isKnown || isLasting ? { fault: 'missing' } : 'undecided'];
    });
    return [...ofLost, ...(await this.#judgeAll(ctx, members, known))];
  }

  /**
   * Returns the containers of the services that have none any more, while others run. A job that has ended
   * does not count, and neither does a service with a profile.
   */
  async #findLost(
    project: string,
    members: readonly Container[],
    known: readonly FailedContainer[],
  ): Promise<SavedContainer[]> {
    if (!members.some(({ State }) => State.Running)) return [];
    const definition = await this.#deps.store.findDefinition(project);
    const declared = definition?.deployment.contents?.services ?? [];
    const hasProfile = (service: string) =>
      declared.some(({ name, profiles }) => name === service && profiles.length > 0);
    const wasMeantToRun = ({ id, name, spec }: SavedContainer) =>
      ['always', 'unless-stopped'].includes(spec.HostConfig?.RestartPolicy?.Name ?? '') ||
      this.#runs.get(id)?.hasEndedByItself === false ||
      known.some((one) => one.name === name && one.fault === 'missing');
    return (definition?.containers ?? [])
      .filter(({ service }) => !members.some(({ Config }) => serviceOf(Config) === service))
      .filter(({ service }) => !hasProfile(service))
      .filter(wasMeantToRun);
  }

  /** An operation removes containers that it creates again. */
  async #hasSuspendedAny(ctx: Ctx): Promise<boolean> {
    const { node, operations } = this.#deps;
    return (await operations.running(ctx)).some(({ suspendedOn }) => suspendedOn?.includes(node));
  }

  /** Returns for how many ms a container has been known to be missing. */
  #noteMissing(id: string): number {
    const runs = this.#runs.get(id) ?? { startedAtMs: null, crashes: [] };
    const { missedAtMs = performance.now() } = runs;
    this.#runs.set(id, { ...runs, missedAtMs });
    return performance.now() - missedAtMs;
  }

  /** Returns the name of each container with its verdict, in the order of the names. */
  async #judgeAll(
    ctx: Ctx,
    members: readonly Container[],
    known: readonly FailedContainer[],
  ): Promise<Judged[]> {
    const { engine, waiting } = this.#deps;
    const readInfo = reuseFor(Infinity, () => engine.info(ctx));
    const verdicts: Judged[] = [];
    for (const container of members) {
      const name = nameOf(container);
      const lastFault = known.find((one) => one.name === name)?.fault;
      const history = {
        crashes: this.#runs.get(container.Id)?.crashes ?? [],
        wasRestarting: lastFault === 'keeps restarting',
        isManuallyStopped: await this.#isManuallyStopped(container, readInfo),
        wait: waiting.problems().find((one) => one.name === name)?.kind ?? null,
        // A restart of the plugin must not end the problem for a minute.
        startFailedForMs: lastFault === 'cannot start' ? Infinity : this.#noteFailedStart(container),
      };
      verdicts.push([name, judgeContainer(container, history, Date.now())]);
    }
    return verdicts.toSorted(([one], [other]) => (one < other ? -1 : 1));
  }

  /** Docker's API does not say that. If its file does not either, the signals of `docker stop` count. */
  async #isManuallyStopped({ Id, State }: Container, readInfo: () => Promise<EngineInfo>): Promise<boolean> {
    // The file also counts a signal that only made it reload, however long ago.
    if (State.Running || State.ExitCode === 0 || this.#runs.get(Id)?.hasEndedByItself === true) return false;
    const { paths } = this.#deps;
    const { dataRoot } = await readInfo();
    return (
      (await isManuallyStopped({ view: paths.view, dataRoot }, Id)) ?? [137, 143].includes(State.ExitCode)
    );
  }

  async #lastUpdate(project: string): Promise<ProjectFailure['update']> {
    const { manifests } = await this.#deps.store.outlines(project);
    const update = openUpdate(manifests, Date.now());
    return update && stateUpTo(manifests, update)?.name;
  }
}
