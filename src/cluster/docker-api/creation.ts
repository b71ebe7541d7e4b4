/** Creates containers, networks and volumes on the host where they belong. */
import { isDeepStrictEqual } from 'node:util';
import type { EngineHost } from '../engines/engines.js';
import type { Ctx } from '../../context.js';
import { HOME_LABEL } from '../../docker/compose-source.js';
import { isOwnDriver } from '../../docker/containers.js';
import { AppError } from '../../errors.js';
import type { HttpAnswer } from '../../lib/http-call.js';
import { asObject, asText, type JsonObject, parseJson } from '../../lib/json.js';
import { parseContainerSpec, projectOf } from '../../docker/container-spec.js';
import type { FormerContainers } from './former-containers.js';
import { withoutHosts } from './host-suffixes.js';
import type { ResolvedImage, Images } from './images.js';
import { chooseContainerHost, type NewContainer, type PlacementDeps } from './placement.js';
import { type ApiRequest, isCompose, isDockerCommand } from './request.js';
import { creatorOf } from './volumes.js';

export interface CreationDeps extends PlacementDeps {
  readonly formers: FormerContainers;
  readonly images: Images;
  /**
   * Runs the action while no other host creates a container with this name.
   * @throws `conflict` if another host is creating one
   */
  readonly reserveName: <T>(ctx: Ctx, name: string, action: () => Promise<T>) => Promise<T>;
}

/**
 * Chooses the host for a new object, creates it there, and returns the answer of that engine.
 * @throws if no host can have the object
 */
export async function createObject(
  ctx: Ctx,
  deps: CreationDeps,
  request: ApiRequest,
  body: string,
): Promise<HttpAnswer> {
  const { proxy, projects } = deps;
  const spec = parseContainerSpec(body);
  if (request.collection === 'containers') {
    const name = newNameIn(request);
    const create = () => createContainer(ctx, deps, request, { name, spec, body });
    try {
      return await (name === '' ? create() : deps.reserveName(ctx, name, create));
    } finally {
      projects.finish(projectOf(spec), spec);
    }
  }
  const project = projectOf(spec);
  if (project === '') return proxy.ask(ctx, await hostFor(ctx, deps, request, spec), toEngine(request, body));
  const host = await projects.find(ctx, project);
  const answer = await proxy.ask(ctx, host ?? proxy.own(), toEngine(request, body));
  // A user who creates a volume by hand may fill it before the project starts, so the plugin must not replace
  // it with an empty one.
  const isByHand = request.collection === 'volumes' && isDockerCommand(request);
  if (host === null && !isByHand) projects.noteNew(project, { collection: request.collection, body }, answer);
  return answer;
}

/** Update tools copy the name from an inspection, where it begins with a slash. */
const newNameIn = ({ query }: ApiRequest) => (query.get('name') ?? '').replace(/^\//, '');

function toEngine({ collection, query, version }: ApiRequest, body: string) {
  return { method: 'POST', path: `/${collection}/create?${query.toString()}`, version, body };
}

/** A volume or network that exists on another host must not be created a second time here. */
async function hostFor(
  ctx: Ctx,
  { proxy, lookup }: CreationDeps,
  { collection }: ApiRequest,
  spec: JsonObject,
): Promise<EngineHost> {
  const [reference, driver] = [asText(spec['Name']), asText(spec['Driver'])];
  if (reference === '') return proxy.own();
  if (collection === 'volumes' && isOwnDriver(driver)) return creatorOf(ctx, proxy, reference);
  const [host] = await lookup.hostsWith(ctx, { collection, reference });
  return host ?? proxy.own();
}

interface Creation extends Pick<NewContainer, 'name' | 'spec'> {
  readonly body: string;
}

async function createContainer(
  ctx: Ctx,
  deps: CreationDeps,
  request: ApiRequest,
  { name, spec, body }: Creation,
): Promise<HttpAnswer> {
  const { proxy, images, lookup } = deps;
  const { host, keepsName = false } = await chooseContainerHost(ctx, deps, {
    name,
    spec,
    isByCompose: isCompose(request),
  });
  if (name !== '' && !keepsName) await rejectTaken(ctx, deps, name, host);
  const image = await images.bring(ctx, spec.Image ?? '', host, isDockerCommand(request));
  // Parse the body again: `spec` omits invalid fields, and the engine must see them to reject them.
  const given = asObject(parseJson(body));
  const placed = withImage(withoutHosts(given), image);
  const wanted = projectOf(spec) !== '' && isCompose(request) ? withHome(placed, proxy.own()) : placed;
  // JavaScript would round large numbers in the body, so the original text is sent unless something has
  // changed.
  const sent = isDeepStrictEqual(wanted, given) ? body : JSON.stringify(wanted);
  const answer = await proxy.ask(ctx, host, toEngine(request, sent));
  if (answer.status !== 201) return answer;
  const created = asObject(parseJson(answer.text));
  lookup.noteCreated({ id: asText(created['Id']), name, project: projectOf(spec) }, host);
  if (!image.kept) return answer;
  const Warnings = [created['Warnings'] ?? [], image.kept.warning].flat();
  return { ...answer, text: JSON.stringify({ ...created, Warnings }) };
}

/** The labels of Compose name its files, but not their host. Snapshots and backups need that. */
function withHome(spec: JsonObject, { node }: EngineHost): JsonObject {
  return { ...spec, Labels: { ...asObject(spec['Labels']), [HOME_LABEL]: node } };
}

/**
 * Compose stores the expected image in a label, and replaces the container if this host has a different
 * image. Compose 1 has no such label: the image is part of the hash.
 */
const IMAGE_LABELS = ['com.docker.compose.image', 'com.docker.compose.config-hash'];

/**
 * If the container gets another image than Compose expects, Compose must know: otherwise it would skip a
 * later rollback.
 */
function withImage(spec: JsonObject, { kept, name }: ResolvedImage): JsonObject {
  const labels = asObject(spec['Labels']);
  const label = IMAGE_LABELS.find((one) => one in labels);
  if (!kept || label === undefined) return { ...spec, Image: name };
  return { ...spec, Image: name, Labels: { ...labels, [label]: kept.id } };
}

/** Renames a container. The new name must be free on all hosts, unless the container had this name before. */
export async function renameContainer(
  ctx: Ctx,
  deps: CreationDeps,
  request: ApiRequest,
): Promise<HttpAnswer> {
  const { proxy, formers, lookup } = deps;
  const { name: reference, version } = request;
  const name = newNameIn(request);
  const location = await lookup.find(ctx, { collection: 'containers', reference });
  const { host } = location;
  const path = `/containers/${encodeURIComponent(location.name)}/rename?name=${encodeURIComponent(name)}`;
  return deps.reserveName(ctx, name, async () => {
    const spec = await formers.note(ctx, location);
    if (!spec || !(await formers.hadName(ctx, { host, name }, spec)))
      await rejectTaken(ctx, deps, name, host);
    return proxy.ask(ctx, host, { method: 'POST', path, version });
  });
}

/**
 * Rejects a name that a container on another host has, as each engine does for its own. `host` checks its own
 * containers.
 */
async function rejectTaken(
  ctx: Ctx,
  { proxy, lookup }: CreationDeps,
  name: string,
  host: EngineHost,
): Promise<void> {
  const others = proxy.hosts().filter(({ node }) => node !== host.node);
  const { found, missing } = await proxy.inspectAll(ctx, 'containers', name, { hosts: others });
  const taken = found.find(({ value }) => value.Name === `/${name}`);
  if (taken) throw takenError(name, taken.value.Id, taken.host);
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
