/** Where the Compose projects are. All containers of a project are on one host. */
import { isDeepStrictEqual } from 'node:util';
import type { EngineHost } from '../engines/engines.js';
import { type Ctx, withDeadline } from '../../context.js';
import type { Filters } from '../../docker/client.js';
import { PROJECT_LABEL } from '../../docker/containers.js';
import {
  type ContainerSpec,
  createdShape,
  type Network,
  networkShape,
  type TextMap,
  type Volume,
  volumeShape,
  volumeSpecShape,
} from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import type { HttpAnswer } from '../../lib/http-call.js';
import { asText, parseJson } from '../../lib/json.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import type { HostChoice } from './choice.js';
import type { HostAnswers, ApiProxy } from './api-proxy.js';
import { unavailableError, type Lookup } from './lookup.js';
import { findMembers } from './project-members.js';

/**
 * A network or volume that Compose has created on this host before the first container of the project. It may
 * have to move, because only that container decides the host of the project.
 */
interface NewObject {
  /** `networks` or `volumes`. */
  readonly collection: string;
  readonly id: string;
  readonly name: string;
  /** The body of the request that created it. */
  readonly body: string;
  /** When it was created (monotonic clock). */
  readonly at: number;
}

interface SearchResult {
  readonly host: EngineHost | null;
  /** Why a host that may have the project has not answered. */
  readonly uncertainty?: string;
}

interface PendingChoice {
  /** The specs of the containers that are being created. */
  readonly specs: Set<ContainerSpec>;
  readonly choice: Promise<HostChoice>;
  /** When it began, by the monotonic clock. */
  readonly at: number;
}

/** Whether a directory of this host has no entries. Rejects if it cannot be read. */
export type IsEmpty = (directory: string) => Promise<boolean>;

type Choose = (specs: readonly ContainerSpec[]) => Promise<HostChoice>;

const BATCH_MS = 200;
const CHECKED_MS = 3000;
const REMOVAL_MS = 60_000;
/**
 * Compose creates the first container within this time, even on busy hosts. An older volume was created for
 * another purpose, and is never moved.
 */
const NEW_MS = 600_000;

/** Finds the host of a project, and makes sure that the host of a new one is chosen only once. */
export class ProjectLocator {
  readonly #proxy: ApiProxy;
  readonly #lookup: Lookup;
  readonly #isEmpty: IsEmpty;
  readonly #new = new Map<string, readonly NewObject[]>();

  /** The choice of a host for each new project, while its first containers are being created. */
  readonly #choices = new Map<string, PendingChoice>();

  readonly #checks = new Map<string, Promise<void>>();

  constructor(proxy: ApiProxy, lookup: Lookup, isEmpty: IsEmpty) {
    this.#proxy = proxy;
    this.#lookup = lookup;
    this.#isEmpty = isEmpty;
  }

  /**
   * Returns the host that has the project's containers, or else its local volumes or networks. Null if there
   * are none.
   * @throws `conflict` if several hosts have a project with this name, `unavailable` if its host is
   * unavailable
   */
  async find(ctx: Ctx, project: string): Promise<EngineHost | null> {
    const prompt = await this.#search(ctx, project, false);
    const { host, uncertainty } =
      prompt.uncertainty === undefined ? prompt : await this.#search(ctx, project, true);
    if (uncertainty === undefined) return host;
    throw new AppError(
      'unavailable',
      `cannot find out on which host project ${project} is: ${uncertainty}; try again`,
    );
  }

  async #search(ctx: Ctx, project: string, waitsIfBusy: boolean): Promise<SearchResult> {
    const label = [`${PROJECT_LABEL}=${project}`];
    const { found, missing } = await findMembers(ctx, this.#proxy, project, waitsIfBusy);
    const host = chooseOne(project, found);
    if (host) {
      this.#new.delete(project);
      return { host };
    }
    const reported = await this.#findInReports(ctx, project, missing);
    if (reported) return reported;
    // Another request can move the new objects while this one waits for a host, so remember their IDs now.
    const newBefore = this.#newOf(project).map(({ id }) => id);
    const [volumes, networks] = await Promise.all([
      this.#list(ctx, 'volumes', { label, driver: ['local'] }, waitsIfBusy),
      this.#list(ctx, 'networks', { label }, waitsIfBusy),
    ]);
    const reportedVolumes = await this.#findInReports(ctx, project, volumes.missing);
    if (reportedVolumes) return reportedVolumes;
    const isOld = (id: string) => !newBefore.includes(id) && !this.isNew(project, id);
    // Only objects on this host can be new. A volume with the same name on another host may contain data.
    const binding = (having: ObjectsByHost) =>
      having.filter(({ host, ids }) => host.peer !== null || ids.some(isOld));
    const rest = chooseOne(project, binding(volumes.found)) ?? chooseOne(project, binding(networks.found));
    // Its volumes could be on a host that is only slow. A new project must not get empty ones instead.
    const unanswered = [...missing, ...volumes.missing, ...networks.missing];
    const slow = unanswered.find((one) => !this.#proxy.isUnavailable(one.host));
    return !rest && slow ? { host: null, uncertainty: slow.reason } : { host: rest };
  }

  /**
   * Searches the last reports of the hosts that did not answer. If one lists the project, the result is
   * uncertain.
   * @throws `unavailable` if that host has no heartbeat
   */
  async #findInReports(
    ctx: Ctx,
    project: string,
    missing: HostAnswers['missing'],
  ): Promise<SearchResult | null> {
    for (const { host, reason } of missing) {
      const { containers, localVolumes } = await this.#lookup.lastSeen(ctx, host);
      if (![...containers, ...localVolumes].some((one) => one.project === project)) continue;
      if (this.#proxy.isUnavailable(host)) throw unavailableError(`project ${project}`, host);
      // The project may have been removed there since. New containers would then lack its network, which
      // Compose has created here.
      return { host: null, uncertainty: reason };
    }
    return null;
  }

  /**
   * Collects the containers that Compose creates at the same time, and chooses one host for them and for
   * those that follow. Call `finish` when the container exists or has failed.
   */
  async chooseOnce(project: string, spec: ContainerSpec, choose: Choose): Promise<HostChoice> {
    let choosing = this.#choices.get(project);
    if (!choosing) {
      const specs = new Set<ContainerSpec>();
      choosing = { specs, choice: sleep(BATCH_MS).then(() => choose([...specs])), at: performance.now() };
      this.#choices.set(project, choosing);
    }
    choosing.specs.add(spec);
    return choosing.choice;
  }

  /**
   * True while the host of a new project is being chosen. A container must then wait for `chooseOnce`,
   * because the chosen host may not have all networks and volumes yet.
   */
  isBeginning(project: string): boolean {
    return this.#choices.has(project);
  }

  /**
   * Checks a project once for all containers of one `compose up`. The next command checks again if this one
   * has failed.
   */
  checkOnce(project: string, check: () => Promise<void>): Promise<void> {
    const known = this.#checks.get(project);
    if (known) return known;
    const forget = () => this.#checks.delete(project);
    const checking = check();
    this.#checks.set(project, checking);
    checking.then(() => setTimeout(forget, CHECKED_MS).unref(), forget);
    return checking;
  }

  finish(project: string, spec: ContainerSpec): void {
    const choosing = this.#choices.get(project);
    choosing?.specs.delete(spec);
    if (choosing?.specs.size === 0) this.#choices.delete(project);
  }

  async #list(ctx: Ctx, collection: 'networks' | 'volumes', filters: Filters, waitsIfBusy: boolean) {
    const { found, missing } = await this.#proxy.listAll(ctx, collection, filters, { waitsIfBusy });
    // A volume has only its name.
    const idOf = ({ Id, Name }: Network | Volume) => asText(Id ?? Name);
    const hosts = found.map(({ host, value }) => ({ host, ids: value.map(idOf) }));
    return { found: hosts.filter(({ ids }) => ids.length > 0), missing };
  }

  /** Remembers a network or volume that was created on this host for a project without a host. */
  noteNew(
    project: string,
    { collection, body }: Pick<NewObject, 'collection' | 'body'>,
    answer: HttpAnswer,
  ): void {
    const { Driver, Labels, Name, Options } = volumeShape.parse(parseJson(answer.text));
    // The engine also returns 201 for a volume that already existed. Volumes of other drivers exist on all
    // hosts.
    const isVolume = Driver === 'local' && Labels[PROJECT_LABEL] === project;
    if (answer.status !== 201) return;
    const name = Name || networkShape.parse(parseJson(body)).Name;
    const id = createdShape.parse(parseJson(answer.text)).Id || Name;
    // An earlier volume with this name may have had other options.
    const others = this.#newOf(project).filter((one) => one.id !== id);
    const staysHere = collection === 'volumes' && (!isVolume || !worksOnAnyHost(Options));
    this.#new.set(
      project,
      staysHere ? others : [...others, { collection, id, name, body, at: performance.now() }],
    );
  }

  #newOf(project: string): readonly NewObject[] {
    // Measure the age at the start of the choice, which can wait long for busy hosts. A volume that counted
    // as new then must still move with the project.
    const now = this.#choices.get(project)?.at ?? performance.now();
    const isNew = ({ collection, at }: NewObject) => collection === 'networks' || now - at < NEW_MS;
    return (this.#new.get(project) ?? []).filter(isNew);
  }

  /** Such a network or volume does not bind a container to this host. */
  isNew(project: string, reference: string): boolean {
    return this.#newOf(project).some(({ id, name }) => id === reference || name === reference);
  }

  /**
   * Removes the networks and volumes of a new project that no host can run. Keeps volumes with data. Never
   * rejects.
   */
  async discard(ctx: Ctx, project: string): Promise<void> {
    for (const object of this.#newOf(project)) await this.#removeHere(ctx, object).catch(() => undefined);
    this.#new.delete(project);
  }

  /**
   * Moves the new networks and volumes of a project to `host`. Call it before the first container is created.
   * It removes all of them here before it creates any there. So if `host` fails, nothing binds the project to
   * this host, and no removal happens late, after a wait for `host`.
   * @throws `conflict` if a volume is in use or has data. That volume stays, and binds the project to this
   * host
   */
  async move(ctx: Ctx, project: string, host: EngineHost): Promise<void> {
    const objects = host.peer === null ? [] : this.#newOf(project);
    const removed: NewObject[] = [];
    try {
      for (const object of objects) if (await this.#removeHere(ctx, object)) removed.push(object);
    } finally {
      this.#new.delete(project);
    }
    for (const { collection, name, body } of removed) {
      const create = { method: 'POST', path: `/${collection}/create`, version: '', body };
      const { status, text } = await this.#proxy.ask(ctx, host, create);
      if (status !== 201)
        throw new AppError(
          'unavailable',
          `cannot create ${name} of project ${project} on host ${host.name}: ${text.trim()}`,
        );
    }
  }

  /**
   * @returns false if Compose has removed it already
   * @throws `conflict` for a volume that is in use or has data
   */
  async #removeHere(caller: Ctx, { collection, id, name, body }: NewObject): Promise<boolean> {
    // Continue even if the client disconnects: a leftover object would bind the project to this host.
    const ctx = withDeadline({ ...caller, signal: new AbortController().signal }, REMOVAL_MS);
    const own = this.#proxy.own();
    const request = { path: `/${collection}/${encodeURIComponent(id)}`, version: '' };
    const remove = () => this.#proxy.ask(ctx, own, { ...request, method: 'DELETE' });
    if (collection === 'networks') return (await remove()).status !== 404;
    const { status, text } = await this.#proxy.ask(ctx, own, request);
    const { Driver, Mountpoint, Options } = volumeShape.parse(parseJson(text));
    // A volume of another driver may have the name by now.
    if (status === 404 || (status === 200 && Driver !== 'local')) return false;
    // The user may have replaced it with a volume whose data is elsewhere. Such a volume has an empty
    // directory, so compare the options too.
    const isSame = isDeepStrictEqual(Options, volumeSpecShape.parse(parseJson(body)).DriverOpts ?? {});
    const isEmpty = () => unlessAborted(this.#isEmpty(Mountpoint), ctx.signal).catch(() => false);
    if (status === 200 && isSame && (await isEmpty()) && (await remove()).status === 204) return true;
    throw new AppError(
      'conflict',
      `local volume ${name} on host ${own.name} is in use or may have data, so its project cannot begin on another host: ` +
        `to keep it on ${own.name}, run the command again, without a label for another host. Or remove the volume`,
    );
  }
}

/**
 * Whether a local volume with these options is a plain directory, memory, or a share of a server (`:/path`,
 * `//server/share`). Any other device is a directory or a disk of this host.
 */
function worksOnAnyHost(options: TextMap): boolean {
  const { device = '', o: flags = '' } = options;
  // The kernel ignores the type of a bind mount.
  if (/(^|,)r?bind(,|$)/.test(flags)) return false;
  if (device === '' || options['type'] === 'tmpfs') return true;
  const isShare = /^(\/\/|[^/]*:\/)/.test(device);
  const loopback = /(^|\/\/|addr=)\[?(localhost|127\.[\d.]+|::1)([\]:/,]|$)/;
  return isShare && !loopback.test(device) && !loopback.test(flags);
}

type ObjectsByHost = readonly { readonly host: EngineHost; readonly ids: readonly string[] }[];

function chooseOne(project: string, having: ObjectsByHost): EngineHost | null {
  const hosts = having.map(({ host }) => host);
  const [first, ...more] = hosts;
  if (!first || more.length === 0) return first ?? null;
  throw new AppError(
    'conflict',
    `project ${project} exists on the hosts ${hosts.map(({ name }) => name).join(', ')}: choose one, with "docker --context HOST compose". ` +
      'Without --context, it is this host',
  );
}
