/**
 * Implements `docker ps` for all hosts. An engine knows only its own containers, so this module applies the
 * limit and the filters that compare containers with each other.
 */
import type { EngineHost } from '../engines/engines.js';
import { type Ctx, withDeadline } from '../../context.js';
import { isOwnContainer } from '../../docker/container-labels.js';
import type { HttpAnswer } from '../../lib/http-call.js';
import { asObject, asText, type JsonObject } from '../../lib/json.js';
import { type ApiProxy, ANSWER_TIMEOUT_MS } from './api-proxy.js';
import { type RequestFilters, filtersIn, HOST_LABEL, labelFiltersFor, withFilters } from './filters.js';
import { answerWith, type Listed, listedIn, missingIn, displayNames, refusalIn } from './listed.js';
import { type Lookup, type ObjectLocation, placeholderId } from './lookup.js';
import { type ApiRequest, isDockerCommand } from './request.js';

export interface ContainerListDeps {
  readonly proxy: ApiProxy;
  readonly lookup: Lookup;
}

/**
 * Answers `docker ps` with the containers of all hosts, the newest first. It leaves out the plugin's own,
 * because `docker rm -f $(docker ps -aq)` would otherwise stop the volumes and etcd on all hosts at once.
 */
export async function listContainers(
  ctx: Ctx,
  deps: ContainerListDeps,
  request: ApiRequest,
): Promise<HttpAnswer> {
  const { proxy, lookup } = deps;
  const { query, version } = request;
  const period = await periodOf(ctx, deps, filtersIn(query));
  // Let the engine produce its usual error for a container that does not exist.
  if (!period) return proxy.ask(ctx, proxy.own(), { path: `/containers/json?${query.toString()}`, version });
  const answers = await askForLists(ctx, proxy, request);
  const refusal = refusalIn(answers);
  if (refusal) return refusal;
  const listed = listedIn(answers);
  for (const { host, object } of listed) lookup.remember(asText(object['Id']), host);
  const all = listed.filter(({ object }) => !isOwnContainer(object));
  const shownName = displayNames(all, containerName);
  const selected = await select(ctx, proxy, all, { ...period, limit: limitIn(query) });
  // Only people get placeholders for unavailable hosts. A program would try to inspect each listed container.
  const isForPeople = isDockerCommand(request) && !query.has('filters');
  return answerWith([
    ...selected.map((one) => show(one, shownName(one))),
    ...(isForPeople ? missingIn(answers).map(({ host }) => placeholder(host)) : []),
  ]);
}

function limitIn(query: URLSearchParams): number {
  const limit = Number(query.get('limit'));
  return limit > 0 ? limit : Infinity;
}

async function askForLists(ctx: Ctx, proxy: ApiProxy, { query, version }: ApiRequest) {
  const filters = filtersIn(query);
  const ancestor = await withImageIds(ctx, proxy, filters['ancestor'] ?? []);
  const common = withFilters(query, { ancestor, before: [], since: [] });
  if (limitIn(query) < Infinity) {
    // The engine's limit would also count the plugin's containers. In Docker, a limit implies `all`.
    common.delete('limit');
    common.set('all', '1');
  }
  const hosts = proxy.hosts().filter((host) => filtersFor(host, filters) !== null);
  const requestFor = (host: EngineHost) => ({
    path: `/containers/json?${withFilters(common, filtersFor(host, filters) ?? {}).toString()}`,
    version,
  });
  return proxy.askAll(ctx, requestFor, { hosts });
}

/**
 * Adds the IDs of the images, because another host can have the same image under another name, or under none.
 */
async function withImageIds(ctx: Ctx, proxy: ApiProxy, images: readonly string[]): Promise<string[]> {
  const ids = images.map(async (image) => (await proxy.inspect(ctx, proxy.own(), 'images', image))?.Id ?? '');
  return [...images, ...(await Promise.all(ids)).filter((id) => id !== '')];
}

/**
 * Removes the parts of the filters that no engine knows: the host label, and the host in `web@node-2`.
 * Returns null if nothing on this host can match.
 */
function filtersFor({ name: host }: EngineHost, filters: RequestFilters): RequestFilters | null {
  const labels = labelFiltersFor(host, filters);
  if (labels === null) return null;
  const changes: Record<string, readonly string[] | undefined> = { ...labels };
  for (const filter of ['name', 'network', 'volume']) {
    const values = filters[filter] ?? [];
    const here = values.flatMap((value) => {
      const [, name = value, named = host] = /^([^/]+)@([\w.-]+)$/.exec(value) ?? [];
      return named === host ? [name] : [];
    });
    if (here.length === 0 && values.length > 0) return null;
    changes[filter] = here;
  }
  return changes;
}

/** The filters `since` and `before`, in seconds since 1970. */
interface Period {
  readonly since: number;
  readonly before: number;
}

/**
 * Converts the filters `since` and `before` to times. Returns null if one names a container that does not
 * exist.
 */
async function periodOf(ctx: Ctx, deps: ContainerListDeps, filters: RequestFilters): Promise<Period | null> {
  const timesOf = (references: readonly string[] = []) =>
    Promise.all(
      references.map(async (reference) => {
        const location = await deps.lookup.find(ctx, { collection: 'containers', reference });
        return creationTime(ctx, deps.proxy, location);
      }),
    );
  const since = Math.max(...(await timesOf(filters['since'])));
  const before = Math.min(...(await timesOf(filters['before'])));
  return Number.isNaN(since) || Number.isNaN(before) ? null : { since, before };
}

/** Returns the time in seconds, with the fraction that a list omits. NaN if there is no such container. */
async function creationTime(ctx: Ctx, proxy: ApiProxy, { host, name }: ObjectLocation): Promise<number> {
  const created = (await proxy.inspect(ctx, host, 'containers', name))?.Created ?? '';
  const [fraction = ''] = /\.\d+/.exec(created) ?? [];
  return Date.parse(created.replace(fraction, '')) / 1000 + Number(fraction);
}

interface Selection extends Period {
  readonly limit: number;
}

/**
 * Returns the matching containers, newest first. A list has only whole seconds, so this inspects the
 * containers whose exact time affects the result.
 */
async function select(
  ctx: Ctx,
  proxy: ApiProxy,
  all: readonly Listed[],
  { before, limit, since }: Selection,
): Promise<Listed[]> {
  const bySecond = Map.groupBy(all, ({ object }) => Number(object['Created'] ?? 0));
  const selected: Listed[] = [];
  for (const [second, group] of [...bySecond].toSorted(([one], [other]) => other - one)) {
    if (selected.length >= limit) break;
    const isAtBound = [since, before].map(Math.floor).includes(second);
    const isMixed = limit < Infinity && new Set(group.map(({ host }) => host.node)).size > 1;
    const timed =
      isAtBound || isMixed ? await withTimes(ctx, proxy, group) : group.map((one) => ({ one, at: second }));
    selected.push(...timed.filter(({ at }) => at > since && at < before).map(({ one }) => one));
  }
  return selected.slice(0, limit);
}

/**
 * Adds the exact creation times, newest first. A container that cannot be inspected keeps the time from the
 * list.
 */
async function withTimes(ctx: Ctx, proxy: ApiProxy, group: readonly Listed[]) {
  const limited = withDeadline(ctx, ANSWER_TIMEOUT_MS);
  const timed = group.map(async (one) => {
    const location = { host: one.host, name: asText(one.object['Id']) };
    const exact = await creationTime(limited, proxy, location).catch(() => NaN);
    return { one, at: exact || Number(one.object['Created'] ?? 0) };
  });
  return (await Promise.all(timed)).toSorted((one, other) => other.at - one.at);
}

/** A container also has the names of links to it, which contain a second slash. */
const containerName = ({ Names }: JsonObject) =>
  (Array.isArray(Names) ? Names.map(String) : []).find((name) => name.lastIndexOf('/') === 0) ?? '';

function show({ host, object }: Listed, shownName: string): JsonObject {
  const name = containerName(object);
  const names = Array.isArray(object['Names']) ? object['Names'].map(String) : [];
  return {
    ...object,
    Names: names.map((other) => (other === name ? shownName : other)),
    Labels: { ...asObject(object['Labels']), [HOST_LABEL]: host.name },
  };
}

/** A line of `docker ps` that stands for all containers of a host that does not answer. */
function placeholder({ name, node }: EngineHost): JsonObject {
  return {
    Id: placeholderId({ node }),
    Names: [`/@${name}`],
    Image: '-',
    ImageID: '',
    Command: '-',
    Created: Math.round(Date.now() / 1000),
    Ports: [],
    Labels: { [HOST_LABEL]: name },
    Mounts: [],
    State: 'dead',
    Status: 'Host does not answer',
    HostConfig: {},
    NetworkSettings: { Networks: {} },
  };
}
