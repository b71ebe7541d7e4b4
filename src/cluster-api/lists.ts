/**
 * Lists of the objects of all hosts, in the form of one engine's answer. An object whose name exists on several hosts is shown as
 * `web@node-2`: with a slash instead, `docker ps` would show no name.
 */
import type { EngineHost } from '../cluster/engines/engines.js';
import type { Ctx } from '../context.js';
import { CLUSTER_WARNING } from '../lib/engine-api.js';
import { isOwnContainer } from '../lib/container-labels.js';
import type { HttpAnswer } from '../lib/http-call.js';
import { asObject, asText, type JsonObject, parseJson } from '../lib/json.js';
import type { Answers, EngineClient } from './engine-client.js';
import { type Lookup, placeholderId } from './lookup.js';
import { type ApiRequest, isDockerCommand } from './request.js';

interface Parsed extends Pick<Answers, 'missing'> {
  readonly found: readonly { readonly host: EngineHost; readonly body: unknown }[];
}

type List = (answers: Parsed, request: ApiRequest) => unknown;

const lists: Readonly<Record<string, List>> = {
  containers: listContainers,
  info: addUp,
  networks: listNetworks,
  volumes: listVolumes,
};

export async function answerList(
  ctx: Ctx,
  { client, lookup }: { readonly client: EngineClient; readonly lookup: Pick<Lookup, 'remember'> },
  request: ApiRequest,
): Promise<HttpAnswer> {
  const { collection, name, query, version } = request;
  const path = `/${[collection, name].filter(Boolean).join('/')}?${query.toString()}`;
  const answers = await client.askAll(ctx, { path, version });
  const found = answers.found
    .filter(({ status }) => status === 200)
    .map(({ host, text }) => ({ host, body: parseJson(text) }));
  // For example a wrong filter: every engine has the same answer. With the filter `since`, only the host of that container has one.
  const [refusal] = answers.found;
  if (refusal && found.length === 0) return refusal;
  if (collection === 'containers')
    for (const { host, object } of found.flatMap((answer) => objectsIn(answer)))
      lookup.remember(asText(object['Id']), host);
  const merged = lists[collection]?.({ ...answers, found }, request);
  return { status: 200, text: `${JSON.stringify(merged)}\n` };
}

interface Found {
  readonly host: EngineHost;
  readonly object: JsonObject;
}

const objectsIn = ({ host, body }: Parsed['found'][number], list = body): Found[] =>
  (Array.isArray(list) ? list : []).map((object) => ({ host, object: asObject(object) }));

function firstOfEach(found: readonly Found[], keyOf: (one: Found) => unknown): Found[] {
  const seen = new Set<unknown>();
  return found.filter((one) => !seen.has(keyOf(one)) && seen.add(keyOf(one)));
}

/** Returns the name to show for each object. */
function namesOf(found: readonly Found[], nameOf: (object: JsonObject) => string) {
  const counts = new Map<string, number>();
  for (const { object } of found) counts.set(nameOf(object), (counts.get(nameOf(object)) ?? 0) + 1);
  return ({ host, object }: Found) => {
    const name = nameOf(object);
    return (counts.get(name) ?? 0) > 1 ? `${name}@${host.name}` : name;
  };
}

/** A container also has the names of links to it, which contain a second slash. */
const containerName = ({ Names }: JsonObject) =>
  (Array.isArray(Names) ? Names.map(String) : []).find((name) => name.lastIndexOf('/') === 0) ?? '';

function listContainers({ found, missing }: Parsed, request: ApiRequest): unknown {
  // Without the plugin's own containers: "docker rm -f $(docker ps -aq)" would end the volumes and etcd on all hosts at once.
  const all = found.flatMap((answer) => objectsIn(answer)).filter(({ object }) => !isOwnContainer(object));
  const shownName = namesOf(all, containerName);
  const shown = all
    .map((one) => {
      const name = containerName(one.object);
      const names = Array.isArray(one.object['Names']) ? one.object['Names'] : [];
      const Labels = { ...asObject(one.object['Labels']), 'openebs.host': one.host.name };
      return {
        ...one.object,
        Names: names.map((other) => (other === name ? shownName(one) : (other as unknown))),
        Labels,
      };
    })
    .sort((one, other) => createdAt(other) - createdAt(one));
  const limit = Number(request.query.get('limit') ?? 0);
  // Programs ask for details of each container that they get.
  const isForPeople = isDockerCommand(request) && !request.query.has('filters');
  return [
    ...(limit > 0 ? shown.slice(0, limit) : shown),
    ...(isForPeople ? missing.map(({ host }) => placeholder(host)) : []),
  ];
}

const createdAt = (object: JsonObject) => Number(object['Created'] ?? 0);

/** A line of `docker ps` that stands for all containers of a host that does not answer. */
function placeholder({ name, node }: EngineHost) {
  return {
    Id: placeholderId({ node }),
    Names: [`/@${name}`],
    ...{
      Image: '-',
      ImageID: '',
      Command: '-',
      Created: Math.round(Date.now() / 1000),
      Ports: [],
      Labels: {},
      Mounts: [],
    },
    ...{ State: 'dead', Status: 'Host does not answer', HostConfig: {}, NetworkSettings: { Networks: {} } },
  };
}

/** Networks that every engine has. */
const BUILT_IN = ['bridge', 'host', 'none'];

function listNetworks({ found }: Parsed, request: ApiRequest): unknown {
  const all = found
    .flatMap((answer) => objectsIn(answer))
    .filter(({ host, object }) => host.peer === null || !BUILT_IN.includes(asText(object['Name'])));
  // Several hosts have the same network of a Swarm.
  const different = firstOfEach(all, ({ object }) => object['Id']);
  // Compose looks for external networks by their names.
  if (!isDockerCommand(request))
    return firstOfEach(different, ({ object }) => object['Name']).map(({ object }) => object);
  const shownName = namesOf(different, ({ Name }) => asText(Name));
  return different.map((one) => ({ ...one.object, Name: shownName(one) }));
}

/** Each host lists the volumes of our driver, so they are shown once. Those of Docker's own driver, for example, are on one host. */
function listVolumes({ found, missing }: Parsed): unknown {
  const all = found.flatMap((answer) => objectsIn(answer, asObject(answer.body)['Volumes']));
  const keyOf = ({ host, object: { Driver, Name, Scope } }: Found) =>
    JSON.stringify([Driver, Name, Scope === 'global' ? '' : host.node]);
  const different = firstOfEach(all, keyOf);
  const shownName = namesOf(different, ({ Name }) => asText(Name));
  const warnings = missing.map(({ reason }) => reason);
  return {
    Volumes: different.map((one) => ({ ...one.object, Name: shownName(one) })),
    Warnings: warnings.length === 0 ? null : warnings,
  };
}

const SUMS = ['Containers', 'ContainersRunning', 'ContainersPaused', 'ContainersStopped', 'NCPU', 'MemTotal'];

/** All other facts are those of this host: builds and images are here. */
function addUp({ found, missing }: Parsed): unknown {
  const all = found.map(({ body }) => asObject(body));
  const own = asObject(all[0]);
  const sums = SUMS.map((name) => [name, all.reduce((sum, info) => sum + Number(info[name] ?? 0), 0)]);
  const Warnings = [
    ...(Array.isArray(own['Warnings']) ? (own['Warnings'] as unknown[]) : []),
    ...missing.map(({ reason }) => `${CLUSTER_WARNING}${reason}`),
  ];
  return { ...own, ...Object.fromEntries(sums), Warnings };
}
