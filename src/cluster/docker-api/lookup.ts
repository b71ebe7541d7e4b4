/**
 * Finds the host that has an object. Resolves a reference in the same order as an engine: full ID, name, ID
 * prefix.
 */
import { hash } from 'node:crypto';
import type { EngineHost } from '../engines/engines.js';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import type { ListedContainer } from '../../docker/containers.js';
import type { HostInventory, Inventory } from '../inventory/inventory.js';
import { asObject, asText, parseJson } from '../../lib/json.js';
import { RecentMap } from '../../lib/recent-map.js';
import type { ApiProxy } from './api-proxy.js';

export interface LookupDeps {
  readonly proxy: ApiProxy;
  readonly inventory: Inventory;
  /** Returns the node that has used an openebs volume last. */
  readonly lastUserOf?: ((volume: string) => string | undefined) | undefined;
}

export interface ObjectQuery {
  /** `containers`, `exec`, `networks` or `volumes`. */
  readonly collection: string;
  /** ID or name; `web@node-2` is that of one host. */
  readonly reference: string;
  /** The API version. Empty means the newest version of each engine. */
  readonly version?: string;
  /** The object will be deleted, so the match must be unambiguous. */
  readonly isRemoval?: boolean;
}

/** A host and the name that the object has there. */
export interface ObjectLocation {
  readonly host: EngineHost;
  readonly name: string;
}

/** How well an object matches what was asked for. Lower is better. */
const FULL_ID = 0;
const NAME = 1;
const ID_PREFIX = 2;

interface Match {
  readonly host: EngineHost;
  readonly rank: number;
  /** The volume has the scope `global`, so every host has it. */
  readonly isShared?: boolean;
  /** Containers run in this network, and it ends at this host. */
  readonly hasNeighbours?: boolean;
  /** False if the host is only slow. */
  readonly isUnavailable?: boolean;
}

interface SearchResult {
  readonly matches: readonly Match[];
  /** The hosts that did not answer, and whose answer could change the result. */
  readonly needed: readonly EngineHost[];
}

const SINGULAR: Readonly<Record<string, string>> = { containers: 'container', volumes: 'volume' };
const REMEMBERED = 10_000;
const NOTHING: LastSeen = { containers: [], localVolumes: [] };
/** A host reports its new containers within this time, also when it is busy. */
const REPORT_MS = 30_000;
const CREATED_MS = 3_600_000;

interface LastSeen extends Pick<HostInventory, 'localVolumes'> {
  readonly containers: readonly Pick<ListedContainer, 'id' | 'name' | 'project'>[];
}

interface Created extends Pick<ListedContainer, 'id' | 'name' | 'project'> {
  readonly node: string;
  /** By the monotonic clock. */
  readonly at: number;
}

/** Resolves the name or ID of an object to its host. */
export class Lookup {
  readonly #deps: LookupDeps;
  /**
   * Full ID of a container or exec -> node; null: several hosts have it, because one was copied with its
   * containers.
   */
  readonly #known = new RecentMap<string, string | null>(REMEMBERED);

  #created: readonly Created[] = [];
  /** The nodes that were asked to create an exec, the latest first. */
  #execNodes: readonly string[] = [];

  constructor(deps: LookupDeps) {
    this.#deps = deps;
  }

  /**
   * Finds the host of an object. If no host has it, returns this host, whose engine then produces the usual
   * error.
   * @throws `conflict` if several hosts have an object with this name, `unavailable` if its host is
   * unavailable
   */
  async find(ctx: Ctx, search: ObjectQuery): Promise<ObjectLocation> {
    const { proxy } = this.#deps;
    const { collection, reference } = search;
    const known = this.#withHost(reference) ?? this.#remembered(reference);
    if (known) return known;
    const matches = await this.#search(ctx, search);
    const [best] = matches;
    if (!best) {
      rejectPlaceholder(reference, proxy.hosts());
      return { host: proxy.own(), name: reference };
    }
    if (matches.length > 1 && !canBeAny(best, search)) throw ambiguousError(reference, matches);
    if (best.isUnavailable === true)
      throw unavailableError(`${SINGULAR[collection] ?? ''} ${reference}`, best.host);
    if (best.rank === FULL_ID) this.remember(reference, best.host);
    const removesShared = best.isShared === true && search.isRemoval === true;
    return { host: (removesShared ? this.#lastUser(reference) : null) ?? best.host, name: reference };
  }

  /** Other engines may not remove the volume of a project. */
  #lastUser(volume: string): EngineHost | null {
    const { lastUserOf, proxy } = this.#deps;
    const node = lastUserOf?.(volume);
    return proxy.hosts().find((host) => host.node === node && !proxy.isUnavailable(host)) ?? null;
  }

  #remembered(id: string): ObjectLocation | null {
    const node = this.#known.get(id);
    const host = this.#deps.proxy.hosts().find((one) => one.node === node);
    return host ? { host, name: id } : null;
  }

  /** All hosts that have an object with this name. */
  async hostsWith(ctx: Ctx, search: ObjectQuery): Promise<readonly EngineHost[]> {
    const named = this.#withHost(search.reference);
    if (named) return [named.host];
    const matches = await this.#search(ctx, search);
    const available = matches.filter(({ isUnavailable }) => isUnavailable !== true);
    const [lost] = matches;
    if (lost && available.length === 0) throw unavailableError(`volume ${search.reference}`, lost.host);
    return available.map(({ host }) => host);
  }

  /** Returns the hosts on which containers run in a bridge network with this name. */
  async hostsWithNeighbours(ctx: Ctx, network: string): Promise<readonly EngineHost[]> {
    const matches = await this.#search(ctx, { collection: 'networks', reference: network });
    return matches.filter(({ hasNeighbours }) => hasNeighbours).map(({ host }) => host);
  }

  /** Returns the best matches. A match on this host comes first. */
  async #search(ctx: Ctx, search: ObjectQuery): Promise<readonly Match[]> {
    const { proxy } = this.#deps;
    const { collection, reference, version = '' } = search;
    const path = pathOf(search);
    const here = await proxy.ask(ctx, proxy.own(), { path, version });
    const own = here.status === 200 ? matchOf(collection, reference, here) : null;
    // No other host can have a better match.
    if (own?.isShared === true || (own?.rank === FULL_ID && this.#known.get(reference) !== null))
      return [own];
    const matches = [...(own ? [own] : []), ...(await this.#searchOthers(ctx, search, own))];
    const best = Math.min(...matches.map(({ rank }) => rank));
    return matches.filter(({ rank }) => rank === best);
  }

  /** @throws `unavailable` if a host that does not answer could change the result */
  async #searchOthers(ctx: Ctx, search: ObjectQuery, own: Match | null): Promise<readonly Match[]> {
    const prompt = await this.#askOthers(ctx, search, own, false);
    if (prompt.needed.length === 0) return prompt.matches;
    // The host may only be busy, for example with the other containers of the same project.
    const { matches, needed } = await this.#askOthers(ctx, search, own, true);
    const [silent] = needed;
    if (silent) throw silentError(search.reference, silent, (own ?? matches[0])?.host ?? silent);
    return matches;
  }

  async #askOthers(
    ctx: Ctx,
    search: ObjectQuery,
    own: Match | null,
    waitsIfBusy: boolean,
  ): Promise<SearchResult> {
    const { proxy } = this.#deps;
    const { collection, reference, version = '', isRemoval = false } = search;
    const hosts = proxy.hosts().filter(({ peer }) => peer !== null);
    const { found, missing } = await proxy.askAll(
      ctx,
      { path: pathOf(search), version },
      { hosts, waitsIfBusy },
    );
    const matches = found
      .filter(({ status }) => status === 200)
      .map((answer) => matchOf(collection, reference, answer));
    const lastSeen = missing.map(({ host }) => this.#matchLastSeen(ctx, host, search));
    matches.push(...(await Promise.all(lastSeen)).filter((match) => match !== null));
    if (collection === 'containers') return { matches, needed: [] };
    const guessed = collection === 'exec' ? this.#guessExec(missing) : [];
    if (guessed.length > 0) return { matches: [...matches, ...guessed], needed: [] };
    if (isConclusive(own ? [own, ...matches] : matches, search)) return { matches, needed: [] };
    const silent = missing.map(({ host }) => host);
    return { matches, needed: silent.filter((host) => isRemoval || !proxy.isUnavailable(host)) };
  }

  /** Call it before a host is asked to create an exec. */
  noteExec({ node }: EngineHost): void {
    this.#execNodes = [node, ...this.#execNodes.filter((other) => other !== node)];
  }

  /**
   * Guesses the host of an exec. No inventory lists execs, but `docker exec` must also work on a host that is
   * too slow for a search. A wrong guess does no harm, because the ID is unique. The guess has the worst
   * rank, so a real match wins.
   */
  #guessExec(missing: readonly { readonly host: EngineHost }[]): Match[] {
    const slow = missing.map(({ host }) => host).filter((host) => !this.#deps.proxy.isUnavailable(host));
    const [host] = this.#execNodes.flatMap((node) => slow.filter((one) => one.node === node));
    return host ? [{ host, rank: ID_PREFIX }] : [];
  }

  /** Reads `web@node-2`. */
  #withHost(reference: string): ObjectLocation | null {
    const at = reference.lastIndexOf('@');
    // `@node-2` alone is the placeholder that `docker ps` shows for a host that does not answer.
    if (at <= 0) return null;
    const hosts = this.#deps.proxy.hosts();
    const name = reference.slice(at + 1);
    const host = hosts.find((one) => one.name === name);
    if (host) return { host, name: reference.slice(0, at) };
    const names = hosts.map((one) => one.name).join(', ');
    throw new AppError(
      'not_found',
      `the cluster has no host ${name} with CLUSTER_API=on; the hosts are: ${names}`,
    );
  }

  /**
   * Call it for each container ID that a client receives. The next request with this ID then needs no search.
   */
  remember(id: string, { node }: EngineHost): void {
    const before = this.#known.get(id);
    this.#known.set(id, before === undefined || before === node ? node : null);
  }

  /** A container or local volume that the host had when it was last seen. */
  async #matchLastSeen(
    ctx: Ctx,
    host: EngineHost,
    { collection, reference }: ObjectQuery,
  ): Promise<Match | null> {
    // If etcd does not answer, only the answers of the engines count.
    const seen = await this.lastSeen(ctx, host).catch(() => NOTHING);
    const objects = {
      containers: seen.containers,
      volumes: seen.localVolumes.map(({ name }) => ({ id: name, name })),
    }[collection];
    const ranks = (objects ?? []).flatMap(({ id, name }) => {
      if (id === reference) return [FULL_ID];
      return name === reference ? [NAME] : id.startsWith(reference) ? [ID_PREFIX] : [];
    });
    const isUnavailable = this.#deps.proxy.isUnavailable(host);
    return ranks.length === 0 ? null : { host, rank: Math.min(...ranks), isUnavailable };
  }

  /**
   * What an unavailable host had when it was last seen.
   * @throws `unavailable` without etcd
   */
  async lastSeen(ctx: Ctx, host: EngineHost): Promise<LastSeen> {
    const { proxy, inventory } = this.#deps;
    const { containers, localVolumes } = (await inventory.read(ctx, host.node)) ?? NOTHING;
    // Add the containers that the host may not have reported before it became unavailable.
    const since = performance.now() - proxy.unavailableMs(host) - REPORT_MS;
    const created = this.#created.filter(({ at, node }) => node === host.node && at > since);
    return { containers: [...containers, ...created], localVolumes };
  }

  /** Call it for each container that was created through this socket. */
  noteCreated(container: Pick<ListedContainer, 'id' | 'name' | 'project'>, host: EngineHost): void {
    this.remember(container.id, host);
    const at = performance.now();
    this.#created = [
      ...this.#created.filter((one) => at - one.at < CREATED_MS),
      { ...container, node: host.node, at },
    ];
  }
}

/** True if the answers of further hosts would not change the result. */
function isConclusive(matches: readonly Match[], { isRemoval = false }: ObjectQuery): boolean {
  return matches.some(({ rank }) => rank === FULL_ID) || (matches.length > 0 && !isRemoval);
}

function pathOf({ collection, reference }: ObjectQuery): string {
  const isJson = collection === 'containers' || collection === 'exec';
  return `/${collection}/${encodeURIComponent(reference)}${isJson ? '/json' : ''}`;
}

function matchOf(
  collection: string,
  reference: string,
  { host, text }: { readonly host: EngineHost; readonly text: string },
): Match {
  const { Containers, Driver, Id, ID, Name, Scope } = asObject(parseJson(text));
  if (asText(Id ?? ID) === reference) return { host, rank: FULL_ID };
  if (collection === 'volumes') return { host, rank: NAME, isShared: Scope === 'global' };
  const hasNeighbours = Driver === 'bridge' && Object.keys(asObject(Containers)).length > 0;
  return { host, rank: asText(Name).replace(/^\//, '') === reference ? NAME : ID_PREFIX, hasNeighbours };
}

/**
 * True if any of several matches will do. Each host has a network `bridge`. Inspecting a volume is harmless,
 * and Compose inspects each volume before it creates it.
 */
function canBeAny({ isShared = false }: Match, { collection, isRemoval = false }: ObjectQuery): boolean {
  return isShared || (!isRemoval && (collection === 'networks' || collection === 'volumes'));
}

/** The ID of the line in `docker ps` that stands for all containers of a host that does not answer. */
export function placeholderId({ node }: Pick<EngineHost, 'node'>): string {
  return hash('sha256', node);
}

/** `docker ps -q` prints this number of characters. */
const SHORT_ID = 12;

function rejectPlaceholder(reference: string, hosts: readonly EngineHost[]): void {
  const isId = (host: EngineHost) =>
    reference.length >= SHORT_ID && placeholderId(host).startsWith(reference);
  const host = hosts.find((one) => reference === `@${one.name}` || isId(one));
  if (host)
    throw new AppError(
      'unavailable',
      `${reference} stands for the containers of host ${host.name}, which did not answer: start or reconnect the host, then list them again`,
    );
}

/** @param example a host that the user may mean */
function silentError(reference: string, silent: EngineHost, example: EngineHost): AppError {
  return new AppError(
    'unavailable',
    `host ${silent.name} does not answer, and may have ${reference} too: try again, or name the host of the one that you mean, for example ${reference}@${example.name}`,
  );
}

/** The error for a name that several hosts have. It lists the names that are unambiguous. */
export function ambiguousError(reference: string, matches: readonly Pick<Match, 'host'>[]): AppError {
  const names = matches.map(({ host }) => `${reference}@${host.name}`).join(', ');
  return new AppError('conflict', `several hosts have ${reference}; use one of: ${names}`);
}

/** The error for an object on a host that does not answer. */
export function unavailableError(what: string, { name }: EngineHost): AppError {
  return new AppError(
    'unavailable',
    `${what} is on host ${name}, which does not answer: start it or reconnect it. If it is lost, run "docker openebs host rm ${name}"`,
  );
}
