/**
 * The cluster as one Docker engine: a unix socket that speaks Docker's API. Each connection carries one
 * request, because the next one may be for another host. Most requests are copied to an engine byte for byte;
 * `answers.ts` has the others.
 */
import type { Socket } from 'node:net';
import { answerClient, connectClient, refuse } from '../engines/docker-client.js';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { serveSockets } from '../../lib/socket-server.js';
import { type AnswerDeps, type Answerer, answerers, answerRequest } from './answers.js';
import { ApiProxy, type ApiProxyDeps } from './api-proxy.js';
import { FormerContainers, type FormerDeps } from './former-containers.js';
import { HostFiles } from '../../docker/host-files.js';
import type { EngineHost } from '../engines/engines.js';
import { Images } from './images.js';
import { Lookup, type LookupDeps, type ObjectLocation } from './lookup.js';
import { reportLostHost } from './lost-host.js';
import { type IsEmpty, ProjectLocator } from './projects.js';
import {
  type ApiRequest,
  formatTarget,
  headFor,
  inspectedImage,
  isDockerCommand,
  mayEndContainer,
  parseRequest,
  projectIn,
  readRequestHead,
} from './request.js';

export interface ClusterApiDeps
  extends
    ApiProxyDeps,
    Pick<FormerDeps, 'state'>,
    Pick<LookupDeps, 'lastUserOf'>,
    Pick<AnswerDeps, 'inventory' | 'nodes' | 'reserveName' | 'scheduling' | 'storedOn'> {
  readonly socketPath: string;
  readonly isEmpty: IsEmpty;
}

interface ClusterApi extends AnswerDeps {
  readonly engines: ClusterApiDeps['engines'];
}

/** Serves Docker's API for the whole cluster, until the signal aborts. */
export function serveClusterApi(ctx: Ctx, deps: ClusterApiDeps): Promise<void> {
  const { engines, inventory, nodes, reserveName, scheduling, state, storedOn } = deps;
  const proxy = new ApiProxy(deps);
  const lookup = new Lookup({ proxy, inventory, lastUserOf: deps.lastUserOf });
  const projects = new ProjectLocator(proxy, lookup, deps.isEmpty);
  const api: ClusterApi = {
    engines,
    inventory,
    nodes,
    reserveName,
    scheduling,
    storedOn,
    proxy,
    lookup,
    projects,
    filesOf: (host: EngineHost) => new HostFiles(proxy.engineOf(ctx, host), 'openebs-compose-files'),
    formers: new FormerContainers({ proxy, state, storedOn }),
    images: new Images(ctx, proxy),
  };
  const sockets = new Map([[deps.socketPath, (socket: Socket) => void serve(ctx, api, socket)]]);
  return serveSockets(ctx, () => sockets);
}

/** Serves one connection: answers its request, or connects it to an engine. Never rejects. */
async function serve(ctx: Ctx, api: ClusterApi, socket: Socket): Promise<void> {
  socket.on('error', () => undefined);
  const first = await readRequestHead(socket).catch(() => null);
  if (first === null) {
    socket.destroy();
    return;
  }
  const { head, rest, received } = first;
  const request = parseRequest(head);
  try {
    const route = await findRoute(ctx, api, request);
    if (typeof route === 'function') {
      socket.unshift(received);
      answerClient(socket, 1, (incoming, response) => {
        void answerRequest(ctx, api, route, { request, incoming, response });
      });
      return;
    }
    const version = await api.proxy.versionFor(ctx, route.host, request.version);
    const isChanged = route.name !== request.name || version !== request.version;
    const url = isChanged ? formatTarget({ ...request, name: route.name, version }) : null;
    const engine = await api.engines.open(ctx, route.host);
    engine.write(headFor(head, url));
    if (rest.length > 0) socket.unshift(rest);
    if (route.host.peer !== null) reportLostHost(request, route.host, socket, engine);
    connectClient(socket, engine);
  } catch (reason) {
    socket.unshift(received);
    refuse(socket, AppError.from(reason), 1);
  }
}

/**
 * Chooses the host for a request of the kind `own`. Compose and other programs pull an image unless they can
 * inspect it. So their inspection goes to a host that has the image, and their container later gets a copy.
 * The `docker` command sees only the images of this host.
 */
async function hostForOwn(
  ctx: Ctx,
  { proxy, images }: ClusterApi,
  request: ApiRequest,
): Promise<ObjectLocation['host']> {
  const image = isDockerCommand(request) ? null : inspectedImage(request);
  return image === null ? proxy.own() : images.hostOf(ctx, image);
}

async function findObject(
  ctx: Ctx,
  { proxy, formers, lookup }: ClusterApi,
  request: ApiRequest,
): Promise<ObjectLocation> {
  const { collection, method, name: reference, version } = request;
  const location = await lookup.find(ctx, { collection, reference, version, isRemoval: method === 'DELETE' });
  if (request.action === '/exec') lookup.noteExec(location.host);
  if (mayEndContainer(request) && !proxy.isUnavailable(location.host)) await formers.note(ctx, location);
  return location;
}

/**
 * True if the host of a Compose project answers for the project. Its shared volumes can be known to any host
 * (volumes.ts).
 */
function isForOneEngine(request: ApiRequest): boolean {
  const { collection, kind } = request;
  return kind === 'events' || (kind === 'list' && collection !== 'volumes' && !isDockerCommand(request));
}

/** Returns the host to which the request is forwarded, or the function that answers it in this process. */
async function findRoute(ctx: Ctx, api: ClusterApi, request: ApiRequest): Promise<ObjectLocation | Answerer> {
  const { kind, name } = request;
  const own = { host: api.proxy.own(), name };
  if (kind === 'own') return { host: await hostForOwn(ctx, api, request), name };
  if (kind === 'object') return findObject(ctx, api, request);
  if (kind === 'pull' && !api.images.isOffered(request)) {
    api.images.notePull(request);
    return own;
  }
  const project = isForOneEngine(request) ? projectIn(request) : '';
  if (project === '') return answerers[kind];
  // Compose must see one engine. Otherwise it would take a project with the same name on another host for its
  // own.
  const host = await api.projects.find(ctx, project);
  if (host) return { host, name };
  // While Compose waits for the events of a new project, the project can start on any host.
  return kind === 'events' ? answerers.events : own;
}
