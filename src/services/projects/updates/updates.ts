/**
 * Takes a snapshot before each update of a protected project. Docker reports a new container before it starts
 * it, so this holds the writers at each such event (early-snapshot.ts), and finds out afterwards whether the
 * container was an update (judge.ts).
 *
 * INVARIANTS
 * - Between the event and the freeze, it reads only memory.
 * - No stored definition changes before its new containers are judged. So an update whose event was missed is
 *   noticed too, and its manifest says that it has no data. No definition has a one-off: missed ones come
 *   from the engine's past events.
 */
import { type Ctx, withDeadline } from '../../../context.js';
import { type DockerClient, projectFilter } from '../../../docker/client.js';
import { hasOwnComposeLabels, labelsOf, PROJECT_LABEL } from '../../../docker/container-labels.js';
import { isHook, isOneOff, serviceOf } from '../../../docker/container-spec.js';
import type { DockerEvent, StreamItem } from '../../../docker/docker-event.js';
import { HASH_LABEL, saveContainer, type SavedContainer } from '../../../docker/saved-container.js';
import type { Container } from '../../../docker/shapes.js';
import { unlessAborted } from '../../../lib/sleep.js';
import { nameByTime } from '../../../lib/snapshot-names.js';
import { WorkQueue } from '../../../lib/work-queue.js';
import { versionOf } from '../comparison.js';
import type { ProjectDeps } from '../deps.js';
import type { Definition } from '../model/definition.js';
import type { Project } from '../model/project.js';
import { repositoryOf } from '../observation.js';
import type { ProjectLocks } from '../project-locks.js';
import { keptUpdatesOf } from '../model/kept-updates.js';
import { lastStep } from '../snapshots/history.js';
import { removeOldUpdates } from '../snapshots/retention.js';
import { settledContainers } from './former-containers.js';
import { EarlySnapshot } from './early-snapshot.js';
import { UpdateImages } from './images.js';
import { UpdateJudge } from './judge.js';
import { NAME_PREFIX } from './snapshots.js';
import { isStopSignal, type Stop, stopOf } from './stops.js';

/**
 * Names the image from which Compose has created a container: by its ID, or since Compose 5.4 by the digest
 * for this platform. Other updaters copy the former one.
 */
const IMAGE_LABEL = 'com.docker.compose.image';
/** How long a request waits for the snapshot of an update that has just begun. */
const SETTLE_MS = 15_000;
/** An inspection of the whole project after each start would delay the starts that follow. */
const MORE_STARTS_MS = 5000;
const MAX_HARMLESS_RUNS = 100;
const SIGKILL = '9';

/** A container of `compose run`, which no definition has. */
interface OneOff {
  readonly event: DockerEvent;
  /** Null if it was removed before the engine could answer. */
  readonly inspected: Promise<Container | null>;
}

/** What this process remembers about a protected project. */
interface Watched {
  project: Project;
  /** When this process began to watch it, in ms since 1970. Null once the earlier one-offs are judged. */
  missedUntilMs: number | null;
  /** The newest is last. */
  earlySnapshots: EarlySnapshot[];
  /** The names that its last early snapshots had. */
  names: string[];
  /** Those that are not judged yet. */
  readonly oneOffs: OneOff[];
  /**
   * What `runOf` returns for one-offs that were no update. A job that runs each minute then holds no writer.
   */
  readonly harmlessRuns: Set<string>;
  /** The IDs of its new containers that have not started yet. */
  readonly unstarted: Set<string>;
  /** The IDs of the containers that the plugin has created. An operation can end before they are judged. */
  readonly own: Set<string>;
  /** By the IDs of its containers that are stopping. A hold can begin after the signal. */
  readonly stops: Map<string, Stop>;
}

export class Updates {
  /** For what has to happen before the updater goes on. */
  readonly #urgent: Ctx;
  readonly #deps: ProjectDeps;
  readonly #judge: UpdateJudge;
  readonly #images: UpdateImages;
  readonly #queue: WorkQueue;
  /** The next update removes the containers of this one, so reading them waits for no other work. */
  readonly #readings: WorkQueue;
  /** Captures take space until their commit, so that does not wait for the reading of later updates. */
  readonly #completions: WorkQueue;
  readonly #retention: WorkQueue;
  readonly #watched = new Map<string, Watched>();

  constructor(life: Ctx, deps: ProjectDeps, locks: ProjectLocks) {
    this.#urgent = { ...life, isUrgent: true };
    this.#deps = deps;
    this.#judge = new UpdateJudge(deps, locks);
    this.#images = new UpdateImages(life, deps);
    this.#queue = new WorkQueue(life, {
      what: 'save the snapshot of an update',
      run: (project) => this.#follow(life, project),
    });
    this.#readings = new WorkQueue(life, {
      what: 'read the containers of an update',
      run: (project) => deps.definitions.capture(life, project).then(() => null),
    });
    this.#completions = new WorkQueue(life, {
      what: 'complete the snapshot of an update',
      run: (project) => this.#complete(life, project).then(() => null),
    });
    this.#retention = new WorkQueue(life, {
      what: 'remove the older snapshots of updates',
      run: (project) =>
        locks.run(life, project, () => removeOldUpdates(life, deps, project)).then(() => null),
    });
    deps.tracker.onInspection((name, project) => {
      this.#watch(name, project);
    });
    deps.definitions.beforeNewContainers((ctx, stored, next) => this.#judgeDefinition(ctx, stored, next));
  }

  /** Takes the events of Docker, and those of the plugin. */
  onEvent(item: StreamItem): void {
    if (item.kind !== 'event') return;
    const { event } = item;
    if (event.type === 'container') this.#onContainerEvent(event);
    if (event.type === 'image' && ['pull', 'tag'].includes(event.action)) this.#onNewImage(event);
    if (event.type === 'image' && event.action === 'untag') this.#onUntag(event);
    if (event.type === 'project') this.#onSnapshotEvent(event);
  }

  /**
   * Waits briefly until the manifests show the updates that have begun, so that a rollback finds them.
   * Returns false if they may still lack one.
   */
  async settled(ctx: Ctx, project: string): Promise<boolean> {
    const { signal } = withDeadline(ctx, SETTLE_MS);
    const idle = this.#readings.untilIdle(project).then(() => this.#queue.untilIdle(project));
    await unlessAborted(idle, signal).catch(() => undefined);
    const { earlySnapshots = [] } = this.#watched.get(project) ?? {};
    return !signal.aborted || earlySnapshots.every((early) => early.unjudged().length === 0);
  }

  #watch(name: string, project: Project | null): void {
    const known = this.#watched.get(name);
    if (project === null || keptUpdatesOf(project.state) === 0) {
      if (!this.#watched.delete(name)) return;
      for (const early of known?.earlySnapshots ?? []) void early[Symbol.asyncDispose]();
      void this.#images.settle(name);
    } else if (known) {
      const hasChanged =
        versionOf(known.project.definition.containers) !== versionOf(project.definition.containers);
      known.project = project;
      if (hasChanged) known.harmlessRuns.clear();
      if (hasChanged) this.#images.checkLater(name);
    } else {
      const empty = { earlySnapshots: [], names: [], oneOffs: [] };
      this.#watched.set(name, {
        project,
        missedUntilMs: Date.now(),
        ...empty,
        harmlessRuns: new Set(),
        unstarted: new Set(),
        own: new Set(),
        stops: new Map(),
      });
      // An earlier process may have left a pending manifest.
      this.#queue.add(name);
    }
  }

  #onContainerEvent(event: DockerEvent): void {
    const { action, actorId, attributes } = event;
    if (action === 'die') this.#images.noteEnd(attributes['name'] ?? '');
    const name = attributes[PROJECT_LABEL] ?? '';
    const watched = this.#watched.get(name);
    if (watched === undefined) return;
    if (action === 'create') this.#onCreate(watched, event);
    if (action === 'start')
      for (const early of watched.earlySnapshots) early.noteStart(actorId, timeMsOf(event));
    if (action === 'kill') this.#onSignal(watched, event);
    if (action === 'die' || action === 'destroy') watched.stops.delete(actorId);
    if (action === 'die') for (const early of watched.earlySnapshots) early.noteEnd(actorId);
    if (action === 'start') this.#onStart(watched, actorId);
    if (action === 'destroy') watched.own.delete(actorId);
    if (action === 'die' || action === 'start') this.#images.noteChange(name, actorId);
    // Only now does it have its name and its secrets.
    if (!['start', 'destroy'].includes(action) || !watched.unstarted.delete(actorId)) return;
    const { creations } = this.#deps.definitions;
    if (action === 'start') creations.noteStart(this.#urgent, watched.project.definition, actorId);
    if (action === 'start') this.#readings.add(name);
    this.#queue.addAfter(name, watched.unstarted.size > 0 ? MORE_STARTS_MS : 0);
  }

  #onSignal(watched: Watched, event: DockerEvent): void {
    const { earlySnapshots, project, stops } = watched;
    const { actorId: id, attributes } = event;
    const { name = '', signal: number = '' } = attributes;
    this.#pinIfStopping(watched, id, number);
    if (number === SIGKILL) for (const early of earlySnapshots) early.noteKill(id, name);
    const stop = stopOf(this.#deps.engine, project.definition, { id, name, number, atMs: timeMsOf(event) });
    if (stop === null) return;
    stops.set(id, stop);
    for (const early of earlySnapshots) early.noteStop(stop);
  }

  /** An update has pinned the images that it replaces, and an operation pins those that it needs. */
  #pinIfStopping(
    { earlySnapshots, project: { definition }, unstarted }: Watched,
    id: string,
    signal: string,
  ): void {
    const container = definition.containers.find((one) => one.id === id);
    const isUpdating = earlySnapshots.length > 0 && unstarted.size > 0;
    if (container === undefined || isUpdating || this.#deps.engine.isStopping(id)) return;
    if (signal === SIGKILL || isStopSignal(container.spec, signal))
      this.#images.pinStopping(definition.project, container);
  }

  /** After `restart`, the project runs with its mounted files as they are now. */
  #onStart({ project: { definition }, unstarted }: Watched, id: string): void {
    const isRestart = !unstarted.has(id) && definition.containers.some((one) => one.id === id);
    if (!isRestart || definition.deployment.files.every(({ mount }) => mount === undefined)) return;
    this.#deps.definitions.noteRestart(definition.project, id);
    this.#deps.tracker.lookAgain(definition.project);
  }

  #onCreate(watched: Watched, event: DockerEvent): void {
    const { engine } = this.#deps;
    const { actorId, attributes: Labels } = event;
    const { definition } = watched.project;
    const isRun = isOneOff({ Labels });
    if (isHook({ Labels })) watched.earlySnapshots.at(-1)?.joinAsHook(actorId);
    // An image that Compose has built gives the labels of its project and service to any container.
    if (serviceOf({ Labels }) !== '' && !isRun && !(HASH_LABEL in Labels)) return;
    if (engine.hasCreated({ id: actorId, name: Labels['name'] ?? '' })) watched.own.add(actorId);
    if (watched.own.has(actorId) || (isRun && watched.harmlessRuns.has(runOf(event)))) return;
    this.#joinableSnapshot(watched).join(actorId);
    if (isRun) {
      const inspected = engine.inspect(this.#urgent, 'containers', actorId).catch(() => null);
      watched.oneOffs.push({ event, inspected });
    } else {
      watched.unstarted.add(actorId);
      this.#deps.definitions.creations.noteCreation(this.#urgent, definition, actorId);
      const label = Labels[IMAGE_LABEL];
      for (const former of settledContainers(definition))
        if (former.service === serviceOf({ Labels }) && label !== undefined && !hasImage(former, label))
          this.#images.pinReplaced(definition.project, former.image.id);
    }
    this.#queue.add(definition.project);
  }

  #joinableSnapshot(watched: Watched): EarlySnapshot {
    const last = watched.earlySnapshots.at(-1);
    if (last && last.joinableMs > 0) return last;
    const name = nameByTime(new Date(), new Set(watched.names), NAME_PREFIX);
    const early = new EarlySnapshot(this.#urgent, this.#deps, watched.project, name);
    for (const stop of watched.stops.values()) early.noteStop(stop);
    watched.names = [...watched.names.slice(-10), name];
    watched.earlySnapshots = [...watched.earlySnapshots, early];
    return early;
  }

  #onNewImage(event: DockerEvent): void {
    const reference = event.attributes['name'] ?? '';
    this.#judge.notePull(reference, timeMsOf(event));
    for (const [name, { project }] of this.#watched) {
      const images = new Map(project.definition.containers.map(({ image }) => [image.id, image]));
      const affected = [...images.values()].filter(
        (one) => repositoryOf(one.reference) === repositoryOf(reference),
      );
      if (affected.length > 0) void this.#images.pinUntagged(name, affected);
    }
  }

  #onUntag({ actorId }: DockerEvent): void {
    for (const [name, { project }] of this.#watched)
      if (project.definition.containers.some(({ image }) => image.id === actorId))
        this.#images.tagAgain(name);
  }

  #onSnapshotEvent({ action, actorId, attributes }: DockerEvent): void {
    const [project = ''] = actorId.split('@');
    const watched = this.#watched.get(project);
    // After a rollback or a snapshot by hand, a new update begins, also if the last one has never started.
    const isOfUser = action === 'snapshot' && !['schedule', 'update'].includes(attributes['kind'] ?? '');
    if (action === 'rollback' || isOfUser) for (const early of watched?.earlySnapshots ?? []) early.close();
    if (action === 'rollback') watched?.harmlessRuns.clear();
    if (action === 'rollback' || attributes['kind'] === 'update') this.#images.check(project);
  }

  /** Returns when to run again: an early snapshot stays while more containers can join it. */
  async #follow(ctx: Ctx, name: string): Promise<number | null> {
    const watched = this.#watched.get(name);
    const earlySnapshots = watched?.earlySnapshots ?? [];
    // No container can join these, so this run judges all of theirs.
    const closed = earlySnapshots.filter(({ joinableMs }) => joinableMs === 0);
    try {
      if (watched) await this.#judgeMissedOneOffs(ctx, watched);
      // Until then, the processors are needed for the freeze.
      await Promise.all(earlySnapshots.map(({ released }) => released));
      if (watched) await this.#judgeOneOffs(ctx, watched);
      await this.#deps.tracker.inspect(ctx, name);
      await this.#complete(ctx, name);
    } finally {
      // Also after a failure, because captures take space.
      const unneeded = closed.filter((early) => !this.#judge.needs(early));
      if (watched) watched.earlySnapshots = watched.earlySnapshots.filter((one) => !unneeded.includes(one));
      await Promise.all(unneeded.map((early) => early[Symbol.asyncDispose]()));
    }
    const open = watched?.earlySnapshots.at(-1);
    if (open) return Math.ceil(open.joinableMs);
    void this.#images.settle(name);
    return null;
  }

  async #complete(ctx: Ctx, name: string): Promise<void> {
    if (await this.#judge.complete(ctx, name)) this.#retention.add(name);
  }

  /**
   * Without this, the `up` after a migration that ran while the plugin was down would get a snapshot of the
   * migrated data, under the name "before update".
   */
  async #judgeMissedOneOffs(ctx: Ctx, watched: Watched): Promise<void> {
    const { engine, store } = this.#deps;
    const { missedUntilMs, project } = watched;
    if (missedUntilMs === null) return;
    const name = project.definition.project;
    // A job from before the last update has run images that the project no longer has.
    const last = lastStep((await store.list(name)).manifests);
    const sinceMs = last ? Date.parse(last.update?.noticedAt ?? last.createdAt) : 1000;
    const untilMs = Math.min(missedUntilMs, Date.now());
    const filters = { ...projectFilter(name), type: ['container'], event: ['create'] };
    const events = sinceMs < untilMs ? await engine.pastEvents(ctx, { sinceMs, untilMs, filters }) : [];
    for (const event of events.filter(({ attributes }) => isOneOff({ Labels: attributes }))) {
      const inspected = engine.inspect(ctx, 'containers', event.actorId);
      await this.#judgeOneOff(ctx, { project, earlySnapshots: [] }, { event, inspected });
    }
    watched.missedUntilMs = null;
  }

  async #judgeOneOffs(ctx: Ctx, watched: Watched): Promise<void> {
    const { harmlessRuns, oneOffs } = watched;
    for (const oneOff of [...oneOffs]) {
      const isUpdate = await this.#judgeOneOff(ctx, watched, oneOff);
      if (!isUpdate && harmlessRuns.size < MAX_HARMLESS_RUNS && IMAGE_LABEL in oneOff.event.attributes)
        harmlessRuns.add(runOf(oneOff.event));
      oneOffs.shift();
    }
  }

  async #judgeOneOff(
    ctx: Ctx,
    { earlySnapshots, project }: Pick<Watched, 'earlySnapshots' | 'project'>,
    oneOff: OneOff,
  ): Promise<boolean> {
    const { definitions, engine, store } = this.#deps;
    const inspected = await oneOff.inspected;
    const stored = await store.findDefinition(project.definition.project);
    const inspectImage = (id: string) => engine.inspect(ctx, 'images', id);
    if (stored === null || (inspected && !(await hasOwnComposeLabels(inspected, inspectImage)))) return false;
    return this.#judge.judge(ctx, {
      stored,
      containers: [
        inspected ? saveContainer(inspected) : await guessOneOff(ctx, engine, stored, oneOff.event),
      ],
      areOneOffs: true,
      deployment: (await definitions.withPresentFiles(ctx, stored)).deployment,
      earlySnapshots,
    });
  }

  async #judgeDefinition(ctx: Ctx, stored: Definition, next: Definition): Promise<void> {
    const watched = this.#watched.get(stored.project);
    const created = next.containers.filter(({ id }) => !stored.containers.some((one) => one.id === id));
    const isUpdate = await this.#judge.judge(ctx, {
      stored,
      containers: created.filter(({ id }) => !watched?.own.has(id)),
      areOneOffs: false,
      deployment: next.deployment,
      earlySnapshots: watched?.earlySnapshots ?? [],
    });
    if (!isUpdate) return;
    this.#completions.add(stored.project);
    this.#queue.add(stored.project);
  }
}

function timeMsOf({ timeNano }: DockerEvent): number {
  return Number(BigInt(timeNano) / 1_000_000n);
}

/** Returns a text that is equal for two runs of the same command. */
function runOf({ attributes }: DockerEvent): string {
  return [serviceOf({ Labels: attributes }), attributes[IMAGE_LABEL], attributes[HASH_LABEL]].join(' ');
}

/** @param label a value of `IMAGE_LABEL` */
function hasImage({ image, spec }: SavedContainer, label: string): boolean {
  return label === image.id || label === labelsOf(spec)[IMAGE_LABEL];
}

/** An event has no variables, so these count as unchanged. */
async function guessOneOff(
  ctx: Ctx,
  engine: DockerClient,
  { containers }: Definition,
  { actorId, attributes }: DockerEvent,
): Promise<SavedContainer> {
  const service = serviceOf({ Labels: attributes });
  const known = containers.find((one) => one.service === service);
  const [reference = '', label = known?.image.id ?? ''] = [attributes['image'], attributes[IMAGE_LABEL]];
  const idOf = async (key: string) =>
    key === '' ? undefined : (await engine.inspect(ctx, 'images', key))?.Id;
  // A digest for one platform finds no image, but the reference has just been run.
  const id =
    containers.find((one) => hasImage(one, label))?.image.id ??
    (await idOf(label)) ??
    (await idOf(reference));
  const image = { reference, id: id ?? label };
  return {
    id: actorId,
    name: '',
    service,
    image,
    wasRunning: false,
    spec: known?.spec ?? {},
    copiedFiles: [],
  };
}
