/**
 * Keeps the projects of this host ready for a failover. Each is in two work queues, so that a long copy of an
 * image does not delay the record of a stop: one records what runs, the other chooses the standby and sends
 * it the bundle.
 *
 * INVARIANTS
 * - A record names a version only after the standby has that bundle and its images.
 * - A failed disk kills containers, and makes files and images appear missing. So an observation is recorded
 *   only if the disks work afterwards. A new container is always recorded, because the older bundle may be
 *   incompatible with the data that it writes.
 * - Only the chosen standby gets the bundle.
 * - While a record has the field `takeover`, only the takeover writes it, unless its host is lost and a user
 *   has started the project elsewhere.
 */
import { isDeepStrictEqual } from 'node:util';
import { type Ctx, withDeadline } from '../../../context.js';
import type { DockerEvent, StreamItem } from '../../../docker/docker-event.js';
import { AppError, hasCode } from '../../../errors.js';
import { PROJECT_LABEL, SINGLE_CONTAINER } from '../../../docker/container-labels.js';
import { asText } from '../../../lib/json.js';
import { msToNextTick } from '../../../lib/sleep.js';
import { WorkQueue, type WorkQueueOptions } from '../../../lib/work-queue.js';
import { digestOf } from '../../../docker/archives.js';
import { failoverName, type FailoverRecord } from '../failover-record.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import { storingNode } from '../../../volumes/records/volume.js';
import { titleOf } from '../records.js';
import { type FailoverView, listFailovers } from '../view.js';
import { adoptIfStartedByHand } from './adoption.js';
import { chooseStandby, type FailedCopy } from './choice.js';
import type { Delivered } from './delivery.js';
import type { FailoverDeps } from '../deps.js';
import type { ComposeFiles } from '../../projects/front.js';
import { assess, type Assessment, readComposeFiles } from './needs.js';
import { FAILOVER_LABEL, observe, type Observed } from './observation.js';
import { QUEUE_PACE } from './pace.js';
import { quorumProblems } from './quorum.js';
import {
  type StandbyAssignment,
  hasNewContainer,
  type LocalProject,
  localProjectOf,
  removedProjectOf,
  withAssignment,
  withLocalProject,
  withSettledStops,
  type Writer,
} from './record-changes.js';
import { bridgesOf, connectedTo, neighboursIn, type Partner } from './partners.js';
import type { Neighbour } from './routes.js';
import { Standby } from './standby.js';
import { failoverKeys } from '../keys.js';
import { inspectContainersOf } from '../members.js';
import { Stops } from './stops.js';

/** Files, ports and images change without an event on this host. */
const RECHECK_MS = 60_000;
const UNREADY_MS = 15_000;
/** The end of an operation causes no event of Docker. */
const INTERRUPTED_MS = 10_000;
/** This check reads only memory. */
const POLL_MS = 1000;
/** The plugin has 8.5 s for its whole shutdown. */
const CLOSE_MS = 4000;
/** `kill` is included because users send a signal to make a container reload its changed files. */
const ACTIONS = new Set(['create', 'start', 'die', 'destroy', 'rename', 'update', 'kill']);

/** What this process remembers about a project of this host. */
interface FollowedProject {
  observed: Observed;
  compose?: { readonly containers: string; readonly files: ComposeFiles };
  delivered?: Delivered | null;
  memoryBytes?: number;
  failedCopies?: Map<string, FailedCopy>;
  unfitHosts?: Set<string>;
  storingNodes?: readonly string[];
  /** The result of `quorumProblems` at its last check. */
  quorumProblems?: readonly string[];
}

/**
 * Prepares the projects of this host, and acts as a standby for other hosts, until the signal aborts. Without
 * such projects, no timer runs.
 */
export class Preparation {
  readonly #ctx: Ctx;
  readonly #deps: FailoverDeps;
  readonly #projects = new Map<string, FollowedProject>();
  readonly #searches: WorkQueue;
  readonly #recordings: WorkQueue;
  readonly #preparations: WorkQueue;
  readonly #watch: WorkQueue;
  readonly #standby: Standby;
  readonly #stops: Stops;
  #clusterState = '';

  constructor(ctx: Ctx, deps: FailoverDeps) {
    this.#ctx = ctx;
    this.#deps = deps;
    this.#stops = new Stops(deps.config.heartbeatMs + deps.failoverAfterMs);
    this.#standby = new Standby(deps);
    this.#standby.serve(ctx);
    const queue = (what: string, run: WorkQueueOptions['run']) =>
      new WorkQueue(ctx, { what, run, ...QUEUE_PACE });
    this.#searches = queue('list the containers that ask for failover', () => this.#search());
    this.#recordings = queue('record a project for its failover', (name) => this.#record(name));
    this.#preparations = queue('find a standby', (name) => this.#prepareStandby(name));
    this.#watch = queue('watch the standbys', () => Promise.resolve(this.#followClusterState()));
    deps.failovers.onChange((name) => {
      if (this.#recordings.has(name) || this.#isAboutThisHost(deps.failovers.get(name))) this.check(name);
    });
  }

  /** Queues a new check of the project. */
  check(name: string): void {
    if (failoverName.safeParse(name).success) this.#recordings.add(name);
  }

  /** Like `check`, for a project whose protection may have changed. */
  checkIfConcerned(name: string): void {
    if (this.#recordings.has(name) || this.#deps.isAskedByProtection(name, [])) this.check(name);
  }

  /** Returns the projects of all hosts that have asked for failover. */
  views(): FailoverView[] {
    return listFailovers(this.#deps);
  }

  /** Follows Docker's events. The stream begins with a dropout. */
  onEvent(item: StreamItem): void {
    this.#standby.onEvent(item);
    if (item.kind === 'event') this.#onDockerEvent(item.event);
    else if (item.dropout.reason !== 'renewed') this.#searches.add('');
  }

  /**
   * Lets each stop count, because the user may have stopped a project in order to shut the host down. Call it
   * after the signal has aborted. Never rejects.
   */
  async close(): Promise<void> {
    const { failovers, node } = this.#deps;
    const ctx = withDeadline({ ...this.#ctx, signal: new AbortController().signal }, CLOSE_MS);
    const settled = (record: FailoverRecord | null) =>
      record?.node === node && !record.takeover ? withSettledStops(record) : record;
    const due = failovers.all().filter((record) => settled(record) !== record);
    await Promise.allSettled(due.map(({ name }) => failovers.change(ctx, name, settled)));
  }

  #onDockerEvent({ type, action, attributes }: DockerEvent): void {
    if (type === 'network')
      for (const [name, { observed }] of this.#projects)
        if (
          observed.containers.some(({ id }) => id === attributes['container']) ||
          bridgesOf(observed).includes(attributes['name'] ?? '')
        )
          this.check(name);
    if (type !== 'container' || !ACTIONS.has(action)) return;
    for (const name of namesOf(attributes[PROJECT_LABEL], [attributes['name'], attributes['oldName']]))
      if (FAILOVER_LABEL in attributes) this.check(name);
      else this.checkIfConcerned(name);
  }

  #isAboutThisHost(record: FailoverRecord | null): boolean {
    const { node } = this.#deps;
    return record !== null && (record.node === node || record.nameConflicts.includes(node));
  }

  async #search(): Promise<null> {
    const { failovers, engine } = this.#deps;
    for (const record of failovers.all()) if (this.#isAboutThisHost(record)) this.check(record.name);
    for (const container of await engine.list(this.#ctx, 'containers', { label: [FAILOVER_LABEL] }))
      for (const name of namesOf(container.Labels[PROJECT_LABEL], container.Names)) this.check(name);
    return null;
  }

  async #record(name: string): Promise<number | null> {
    const [ctx, deps] = [this.#ctx, this.#deps];
    if (!deps.isSettled(name)) return POLL_MS;
    // Reads the record first: if a takeover ends during the observation, the observation may miss its
    // containers.
    const before = deps.failovers.get(name);
    const observed = await observe(ctx, deps, name);
    const local = await this.#readLocalProject(name, observed, before?.node === deps.node ? before : null);
    if (before?.node === deps.node && !hasNewContainer(before, local)) await deps.disks.require(ctx);
    if (local) await adoptIfStartedByHand(ctx, deps, local);
    const isConcerned = local !== null || this.#isAboutThisHost(before);
    const record = isConcerned ? await this.#write(name, local, before) : null;
    this.#follow(name, needsStandby(record, deps.node) && !local?.isRollingBack ? observed : null);
    const pauseMs = pauseAfter(before?.node === deps.node ? before.takeover : undefined, local);
    return pauseMs && Math.max(POLL_MS, Math.min(pauseMs, this.#stops.msToNext(name)));
  }

  /**
   * Reads the running operations only if a container has stopped.
   * @param own the record, if it is that of this host
   */
  async #readLocalProject(
    name: string,
    observed: Observed | null,
    own: FailoverRecord | null,
  ): Promise<LocalProject | null> {
    const [ctx, deps] = [this.#ctx, this.#deps];
    const isRemoved = own && !observed && (await inspectContainersOf(ctx, deps, name)).length === 0;
    const local = isRemoved ? removedProjectOf(own) : observed && localProjectOf(observed);
    const stopped = (own?.running ?? []).filter(
      (one) => local && !local.running.includes(one) && !local.unstarted.includes(one),
    );
    const isInterrupted =
      stopped.length > 0 && observed !== null && (await deps.projects.isInterrupted(ctx, name, observed));
    const lastingStops = this.#stops.note(name, isInterrupted || own?.takeover ? [] : stopped);
    const isRollingBack = stopped.length > 0 && (await deps.projects.changeOf(ctx, name)) === 'rollback';
    return local && { ...local, isInterrupted, isRollingBack, lastingStops };
  }

  async #write(
    name: string,
    local: LocalProject | null,
    before: FailoverRecord | null,
  ): Promise<FailoverRecord | null> {
    const { failovers, isSettled, liveness, node, records } = this.#deps;
    const writer: Writer = {
      node,
      isOfCluster: (other) => records.isOfCluster(other),
      isAvailable: (other) => !isUnavailable(liveness, other),
      userOf(name) {
        const volume = records.readableVolume(name);
        return (volume && records.usedBy(volume)) ?? null;
      },
    };
    const change = (record: FailoverRecord | null) =>
      before?.takeover || !isSettled(name) ? record : withLocalProject(record, local, writer);
    const record = await failovers.change(this.#ctx, name, change, {
      // Checks the eviction in the transaction: the cache of a host that was cut off may not have it yet.
      if: [{ key: failoverKeys.projectEviction(node, name), absent: true }],
      then: [],
    });
    if (record?.nameConflicts.includes(node) && !before?.nameConflicts.includes(node)) {
      const problems = [`host ${records.nodeName(record.node)} runs one with the same name`];
      this.#report(name, { standby: null, version: null, problems });
    }
    return record;
  }

  /** @param observed null if the project needs no standby from this host */
  #follow(name: string, observed: Observed | null): void {
    if (observed === null) {
      this.#projects.delete(name);
      return;
    }
    const isNew = !this.#projects.has(name);
    this.#projects.set(name, Object.assign(this.#projects.get(name) ?? {}, { observed }));
    // They may have taken its containers for neighbours that stay behind.
    for (const one of [{ name }, ...(isNew ? this.#partnersOf(name) : [])]) this.#preparations.add(one.name);
    this.#watch.add('');
  }

  async #prepareStandby(name: string): Promise<number | null> {
    const { failovers, node } = this.#deps;
    const [project, record] = [this.#projects.get(name), failovers.get(name)];
    if (!project || !record || !needsStandby(record, node)) return null;
    const local = localProjectOf(project.observed);
    const assignment = await this.#findStandby(project, record).catch((reason: unknown) => {
      // An engine that stops or restarts changes nothing about the standby.
      if (hasCode(reason, 'unavailable', 'canceled')) throw reason;
      // After any other error, such as a changed path, the standby keeps the version that it has.
      return { standby: record.standby, version: record.version, problems: [AppError.from(reason).message] };
    });
    await this.#deps.disks.require(this.#ctx);
    const isSent = assignment.version !== null && assignment.version !== record.version;
    const dated = isSent ? { ...assignment, sentAt: new Date().toISOString() } : assignment;
    const after = await failovers.change(this.#ctx, name, (current) =>
      current?.number === record.number ? withAssignment(current, local, dated, node) : current,
    );
    const before = withQuorumProblems(record, project);
    project.quorumProblems = quorumProblems(this.#deps, node);
    const now = withQuorumProblems(assignment, project);
    const isNews = !isDeepStrictEqual([now.standby, now.problems], [before.standby, before.problems]);
    if (assignment.standby !== record.standby)
      for (const one of this.#partnersOf(name)) this.#preparations.add(one.name);
    if (isNews && isDeepStrictEqual(after?.problems, assignment.problems)) this.#report(name, now);
    return assignment.problems.length > 0 ? UNREADY_MS : null;
  }

  async #findStandby(project: FollowedProject, record: FailoverRecord): Promise<StandbyAssignment> {
    const [ctx, deps, { observed }] = [this.#ctx, this.#deps, project];
    const containers = observed.containers.map(({ id, wasRunning }) => [id, wasRunning]).join();
    // Reads the Compose files only when the containers change. Later edits do not describe the running
    // containers.
    if (project.compose?.containers !== containers) {
      project.compose = { containers, files: await readComposeFiles(ctx, deps, observed) };
      project.failedCopies?.clear();
    }
    const failedCopies = (project.failedCopies ??= new Map<string, FailedCopy>());
    const assessment = await assess(ctx, deps, observed, project.compose.files);
    project.memoryBytes = assessment.memoryBytes;
    const promisedBytes = (standby: string) =>
      [...this.#projects]
        .filter(([name]) => name !== record.name && deps.failovers.get(name)?.standby === standby)
        .reduce((sum, [, { memoryBytes = 0 }]) => sum + memoryBytes, 0);
    project.storingNodes = assessment.storingNodes;
    const unfitHosts = (project.unfitHosts ??= new Set<string>());
    const unfitBefore = [...unfitHosts].join();
    const partners = this.#partnersOf(record.name);
    const neighbours = await this.#stayingNeighbours(assessment);
    const search = { record, assessment, last: project.delivered ?? null, promisedBytes, failedCopies };
    const { assignment, delivered, isCurrent } = await chooseStandby(ctx, deps, {
      ...search,
      unfitHosts,
      partners,
      neighbours,
    });
    project.delivered = delivered;
    // Until the standby has these files, this host has their only copy.
    if (isCurrent) await deps.bundles.noteFiles(record.name, await ownFilesOf(assessment));
    if ([...unfitHosts].join() !== unfitBefore) for (const { name } of partners) this.#preparations.add(name);
    return assignment;
  }

  #partnersOf(name: string): Partner[] {
    const networks = new Map(Array.from(this.#projects, ([key, { observed }]) => [key, bridgesOf(observed)]));
    return Array.from(connectedTo(name, networks), ([other, network]) => {
      const { storingNodes = [], unfitHosts = new Set<string>() } = this.#projects.get(other) ?? {};
      return {
        name: other,
        network,
        standby: this.#deps.failovers.get(other)?.standby ?? null,
        storingNodes,
        unfitHosts,
      };
    });
  }

  async #stayingNeighbours({ needs }: Assessment): Promise<Neighbour[]> {
    const moving = new Set(
      [...this.#projects.values()].flatMap(({ observed }) => observed.containers.map(({ name }) => name)),
    );
    return (await neighboursIn(this.#ctx, this.#deps, needs.networks)).filter(
      ({ container }) => !moving.has(container),
    );
  }

  #report(name: string, { standby, problems, version }: StandbyAssignment): void {
    const { events, records } = this.#deps;
    const [log, reason] = [this.#ctx.log, problems.join('; ')];
    const attributes = reason === '' ? { standby: records.nodeName(standby ?? '') } : { reason };
    if (reason === '') log.info(attributes, `${titleOf(name)} can fail over`);
    else if (version === null) log.warn(attributes, `${titleOf(name)} cannot fail over`);
    else log.warn(attributes, `${titleOf(name)} is not ready for a failover`);
    events.note({
      type: 'project',
      action: reason === '' ? 'failover-ready' : 'failover-unready',
      actorId: name,
      attributes,
    });
  }

  /** Chooses all standbys again when a host comes or goes, or a volume has moved. */
  #followClusterState(): number | null {
    const { etcdHosts, failovers, liveness, records } = this.#deps;
    const names = [...this.#projects.keys()];
    const volumes = names.flatMap((name) => failovers.get(name)?.volumes ?? []);
    const now = JSON.stringify([
      records.nodes().map((node) => [node, isUnavailable(liveness, node), records.isDrained(node)]),
      volumes.flatMap((name) => records.readableVolume(name) ?? []).map(storingNode),
      etcdHosts(),
    ]);
    if (now !== this.#clusterState) for (const name of names) this.#preparations.add(name);
    this.#clusterState = now;
    return names.length > 0 ? msToNextTick(POLL_MS) : null;
  }
}

/**
 * Returns path -> digest. A file outside of the project's directory may belong to the host, or to other
 * projects too.
 */
async function ownFilesOf({ archives, compose }: Assessment): Promise<Record<string, string>> {
  const { directory } = compose.source;
  const own = [...archives].filter(([path]) => directory !== '' && `${path}/`.startsWith(`${directory}/`));
  const digests = own.map(async ([path, archive]) => [path, await digestOf(archive)] as const);
  return Object.fromEntries(await Promise.all(digests));
}

/**
 * Returns the time until the next check of the project.
 * @param takeover only if this host is taking the project over
 */
function pauseAfter(takeover: FailoverRecord['takeover'], local: LocalProject | null): number | null {
  if (takeover) return takeover.state === 'starting' ? POLL_MS : RECHECK_MS;
  return local && (local.isInterrupted ? INTERRUPTED_MS : RECHECK_MS);
}

function needsStandby(record: FailoverRecord | null, node: string): boolean {
  return record?.node === node && !record.takeover && record.running.length > 0;
}

/**
 * Returns the names of both records to which a container may belong. It may be a single container even with a
 * Compose label, which it can inherit from its image.
 */
function namesOf(project: unknown, names: readonly unknown[]): string[] {
  const singles = names.map(asText).filter((name) => name !== '');
  return [asText(project), ...singles.map((name) => SINGLE_CONTAINER + name.replace(/^\//, ''))];
}

function withQuorumProblems(assignment: StandbyAssignment, project: FollowedProject): StandbyAssignment {
  const { problems } = assignment;
  return problems.length > 0 ? assignment : { ...assignment, problems: project.quorumProblems ?? [] };
}
