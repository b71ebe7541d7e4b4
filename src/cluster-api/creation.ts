/** Creates containers, networks and volumes on the host where they belong. */
import { isDeepStrictEqual } from 'node:util';
import type { EngineHost } from '../cluster/engines/engines.js';
import type { Ctx } from '../context.js';
import { isOwnDriver } from '../docker/containers.js';
import { AppError } from '../errors.js';
import type { HttpAnswer } from '../lib/http-call.js';
import { asObject, asText, type JsonObject, parseJson } from '../lib/json.js';
import { type ContainerSpec, projectOf, withoutHosts } from './container-spec.js';
import type { Images } from './images.js';
import { chooseHost, type PlacementDeps } from './placement.js';
import { type ApiRequest, isDockerCommand } from './request.js';

export interface CreationDeps extends PlacementDeps {
  readonly images: Images;
  /** Runs the action while no other host creates a container with this name. @throws `conflict` if one does */
  readonly reserveName: <T>(ctx: Ctx, name: string, action: () => Promise<T>) => Promise<T>;
}

/** Passes the answer of the engine on. @throws if no host can have the object */
export async function createObject(
  ctx: Ctx,
  deps: CreationDeps,
  request: ApiRequest,
  body: string,
): Promise<HttpAnswer> {
  const { client, projects } = deps;
  const spec = asObject(parseJson(body));
  if (request.collection === 'containers') {
    const name = request.query.get('name') ?? '';
    const create = () => createContainer(ctx, deps, request, { name, spec, body });
    try {
      return await (name === '' ? create() : deps.reserveName(ctx, name, create));
    } finally {
      projects.finish(projectOf(spec), spec);
    }
  }
  const project = projectOf(spec);
  if (project === '')
    return client.ask(ctx, await hostFor(ctx, deps, request, spec), toEngine(request, body));
  const host = await projects.find(ctx, project);
  const answer = await client.ask(ctx, host ?? client.own(), toEngine(request, body));
  // Whoever creates a volume by hand may fill it before the project starts, so it must not be replaced by an empty one.
  const isByHand = request.collection === 'volumes' && isDockerCommand(request);
  if (host === null && !isByHand) projects.noteNew(project, { collection: request.collection, body }, answer);
  return answer;
}

function toEngine({ collection, query, version }: ApiRequest, body: string) {
  return { method: 'POST', path: `/${collection}/create?${query.toString()}`, version, body };
}

/** A volume or network that exists on another host must not be created a second time here. */
async function hostFor(
  ctx: Ctx,
  { client, lookup }: CreationDeps,
  { collection }: ApiRequest,
  spec: JsonObject,
): Promise<EngineHost> {
  const [reference, driver] = [asText(spec['Name']), asText(spec['Driver'])];
  const isShared = collection === 'volumes' && isOwnDriver(driver);
  if (reference === '' || isShared) return client.own();
  const [host] = await lookup.hostsWith(ctx, { collection, reference });
  return host ?? client.own();
}

interface NewContainer {
  /** Empty: the engine chooses one. */
  readonly name: string;
  readonly spec: ContainerSpec;
  readonly body: string;
}

async function createContainer(
  ctx: Ctx,
  deps: CreationDeps,
  request: ApiRequest,
  { name, spec, body }: NewContainer,
): Promise<HttpAnswer> {
  const { client, images, lookup } = deps;
  const { host } = await chooseHost(ctx, deps, name, spec);
  if (name !== '') await rejectTaken(ctx, deps, name, host);
  const Image = await images.bring(ctx, asText(spec['Image']), host, isDockerCommand(request));
  const wanted = { ...withoutHosts(spec), Image };
  // Numbers in the body can be too long for JavaScript, so it is only changed if necessary.
  const sent = isDeepStrictEqual(wanted, spec) ? body : JSON.stringify(wanted);
  const answer = await client.ask(ctx, host, toEngine(request, sent));
  if (answer.status === 201) {
    const id = asText(asObject(parseJson(answer.text))['Id']);
    lookup.noteCreated({ id, name, project: projectOf(spec) }, host);
  }
  return answer;
}

export async function renameContainer(
  ctx: Ctx,
  deps: CreationDeps,
  { name: reference, query, version }: ApiRequest,
): Promise<HttpAnswer> {
  const name = query.get('name') ?? '';
  const { host, name: id } = await deps.lookup.find(ctx, { collection: 'containers', reference });
  const path = `/containers/${encodeURIComponent(id)}/rename?name=${encodeURIComponent(name)}`;
  return deps.reserveName(ctx, name, async () => {
    await rejectTaken(ctx, deps, name, host);
    return deps.client.ask(ctx, host, { method: 'POST', path, version });
  });
}

/** As each engine does for its own containers. `host` checks its own. */
async function rejectTaken(
  ctx: Ctx,
  { client, lookup }: CreationDeps,
  name: string,
  host: EngineHost,
): Promise<void> {
  const others = client.hosts().filter(({ node }) => node !== host.node);
  const request = { path: `/containers/${encodeURIComponent(name)}/json`, version: '' };
  const { found, missing } = await client.askAll(ctx, request, others);
  for (const answer of found) {
    const { Id, Name } = asObject(parseJson(answer.text));
    if (Name === `/${name}`) throw takenError(name, asText(Id), answer.host);
  }
  for (const one of missing) {
    const container = (await lookup.lastSeen(ctx, one.host)).containers.find(
      (listed) => listed.name === name,
    );
    if (container) throw takenError(name, container.id, one.host);
  }
}

function takenError(name: string, id: string, { name: host }: EngineHost): AppError {
  const text =
    `Conflict. The container name "/${name}" is already in use by container "${id}" on host ${host}. You have to remove (or rename) ` +
    'that container to be able to reuse that name.';
  return new AppError('conflict', text);
}
