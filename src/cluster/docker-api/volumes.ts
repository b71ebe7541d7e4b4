/**
 * The volumes of all hosts. Each engine has all volumes of a driver such as ours, but only its own view of
 * them: it knows labels and options only if it has created the volume, and only its own containers as users.
 */
import type { EngineHost } from '../engines/engines.js';
import type { Ctx } from '../../context.js';
import type { Inventory } from '../inventory/inventory.js';
import type { HttpAnswer } from '../../lib/http-call.js';
import { asObject, asText, type JsonObject, parseJson } from '../../lib/json.js';
import type { HostAnswers, ApiProxy, EngineRequest } from './api-proxy.js';
import { filtersIn, withFilters } from './filters.js';
import { answerWith, type Listed, listedIn, missingIn, displayNames, refusalIn } from './listed.js';
import type { Lookup } from './lookup.js';
import type { ProjectLocator } from './projects.js';
import { type ApiRequest, isDockerCommand, projectIn } from './request.js';

export interface VolumesDeps {
  readonly proxy: ApiProxy;
  readonly inventory: Inventory;
  readonly lookup: Lookup;
  /** All hosts of the cluster, also those whose setting CLUSTER_API is off. */
  readonly nodes: () => readonly string[];
  readonly projects: ProjectLocator;
}

const isShared = ({ Scope }: JsonObject) => Scope === 'global';

/** All hosts' views of one shared volume get the same key. */
const keyOf = ({ host, object }: Listed) =>
  JSON.stringify([object['Driver'], object['Name'], isShared(object) ? '' : host.node]);

/** The first view, with the labels and options of all. */
function mergeViews(views: readonly JsonObject[]): JsonObject {
  const [first = {}] = views;
  const union = (field: string) => {
    const entries = views.toReversed().flatMap((view) => Object.entries(asObject(view[field])));
    return entries.length === 0 ? first[field] : Object.fromEntries(entries);
  };
  return { ...first, Labels: union('Labels'), Options: union('Options') };
}

/** The values that an engine accepts for the filter `dangling`. */
const DANGLING = new Map([
  ['true', true],
  ['1', true],
  ['false', false],
  ['0', false],
]);

/** Lists a shared volume once. */
export async function listClusterVolumes(
  ctx: Ctx,
  deps: VolumesDeps,
  request: ApiRequest,
): Promise<HttpAnswer> {
  const { query, version } = request;
  const isDangling = DANGLING.get(filtersIn(query)['dangling']?.join() ?? '');
  const sent = isDangling === undefined ? query : withFilters(query, { dangling: [] });
  const only = await onlyHostFor(ctx, deps, request);
  const answers = await askAllAndWaitFor(ctx, deps.proxy, only, {
    path: `/volumes?${sent.toString()}`,
    version,
  });
  const refusal = refusalIn(answers);
  if (refusal) return refusal;
  const views = listedIn(answers, 'Volumes').filter(
    ({ host, object }) => only === null || host.node === only.node || isShared(object),
  );
  const all = [...Map.groupBy(views, keyOf).values()].flatMap((same) =>
    same.slice(0, 1).map(({ host }) => ({ host, object: mergeViews(same.map(({ object }) => object)) })),
  );
  const shownName = displayNames(all, ({ Name }) => asText(Name));
  const isUsed = isDangling === undefined ? null : await findUsed(ctx, deps, version);
  const warnings = missingIn(answers).map(({ reason }) => reason);
  return answerWith({
    Volumes: all
      .filter((one) => isUsed === null || isUsed(one) !== isDangling)
      .map((one) => ({ ...one.object, Name: shownName(one) })),
    Warnings: warnings.length === 0 ? null : warnings,
  });
}

/**
 * Returns the host of the project that a request names, because Compose must see the local volumes of only
 * one engine. Null for other requests.
 */
async function onlyHostFor(
  ctx: Ctx,
  { proxy, projects }: VolumesDeps,
  request: ApiRequest,
): Promise<EngineHost | null> {
  const project = isDockerCommand(request) ? '' : projectIn(request);
  return project === '' ? null : ((await projects.find(ctx, project)) ?? proxy.own());
}

/** @param needed a host whose answer is required, even if it is slow. That answer comes first */
async function askAllAndWaitFor(
  ctx: Ctx,
  proxy: ApiProxy,
  needed: EngineHost | null,
  request: EngineRequest,
): Promise<HostAnswers> {
  if (needed === null) return proxy.askAll(ctx, request);
  const others = proxy.hosts().filter(({ node }) => node !== needed.node);
  const [first, { found, missing }] = await Promise.all([
    proxy.ask(ctx, needed, request),
    proxy.askAll(ctx, request, { hosts: others }),
  ]);
  return { found: [first, ...found], missing };
}

/**
 * Returns a check of whether a container on any host uses a volume. If that is unknown, the check returns
 * true, because users delete the volumes that are listed as dangling.
 */
async function findUsed(
  ctx: Ctx,
  { proxy, inventory, nodes }: VolumesDeps,
  version: string,
): Promise<(volume: Listed) => boolean> {
  const query = withFilters(new URLSearchParams(), { dangling: ['false'] });
  const answers = await proxy.askAll(ctx, { path: `/volumes?${query.toString()}`, version });
  const used = new Set(listedIn(answers, 'Volumes').map(keyOf));
  const answered = answers.found.filter(({ status }) => status === 200).map(({ host }) => host.node);
  const silent = nodes().filter((node) => !answered.includes(node));
  const reports = await Promise.all(silent.map((node) => inventory.read(ctx, node).catch(() => null)));
  const reported = new Set(reports.flatMap((one) => one?.containers ?? []).flatMap(({ volumes }) => volumes));
  return (volume) => {
    if (used.has(keyOf(volume))) return true;
    if (!isShared(volume.object)) return !answered.includes(volume.host.node);
    return reports.includes(null) || reported.has(asText(volume.object['Name']));
  };
}

const pathOf = (name: string) => `/volumes/${encodeURIComponent(name)}`;

function viewsIn({ found }: HostAnswers): Listed[] {
  return found
    .map(({ host, text }) => ({ host, object: asObject(parseJson(text)) }))
    .filter(({ object }) => isShared(object));
}

/** Inspects or removes one volume. */
export async function answerVolume(
  ctx: Ctx,
  { proxy, lookup }: VolumesDeps,
  { method, name: reference, query, version }: ApiRequest,
): Promise<HttpAnswer> {
  const isRemoval = method === 'DELETE';
  const { host, name } = await lookup.find(ctx, { collection: 'volumes', reference, version, isRemoval });
  const answer = await proxy.ask(ctx, host, {
    method,
    path: `${pathOf(name)}?${query.toString()}`,
    version,
  });
  const others = proxy.hosts().filter(({ node }) => node !== host.node);
  const askOthers = () => proxy.askAll(ctx, { path: pathOf(name), version }, { hosts: others });
  // Make the other engines notice the removal. Otherwise they keep the volume's labels, and a new volume with
  // this name inherits them.
  if (isRemoval && answer.status === 204) await askOthers();
  const volume = asObject(parseJson(answer.text));
  if (!isShared(volume)) return answer;
  return answerWith(mergeViews([volume, ...viewsIn(await askOthers()).map(({ object }) => object)]));
}

/** The host whose engine has created a shared volume with labels or options; otherwise this host. */
export async function creatorOf(ctx: Ctx, proxy: ApiProxy, name: string): Promise<EngineHost> {
  const views = viewsIn(await proxy.askAll(ctx, { path: pathOf(name), version: '' }));
  const knows = ({ object: { Labels, Options } }: Listed) =>
    Object.keys({ ...asObject(Labels), ...asObject(Options) }).length > 0;
  return views.find(knows)?.host ?? proxy.own();
}
