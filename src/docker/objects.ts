/**
 * Lists and inspects the objects of an engine for the registrator. They stay as the engine has sent them,
 * without the defaults of shapes.ts, because users write policies against `docker inspect`.
 */
import type { Readable } from 'node:stream';
import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { hasOwnComposeLabels, type InspectImage, isComposeLabel, labelsOf } from './container-labels.js';
import { asObject, asText } from '../lib/json.js';
import { linesOf } from '../lib/lines.js';
import { type DockerEvent, parseDockerEvent } from './docker-event.js';
import { call, openEngine, orAbsent, request } from './engine-call.js';
import { mayBeManager, saysNoManager } from './swarm.js';

/** The kinds of objects that an engine has. */
export const objectKinds = [
  'container',
  'image',
  'plugin',
  'volume',
  'network',
  'daemon',
  'service',
  'node',
  'secret',
  'config',
] as const;

export type ObjectKind = (typeof objectKinds)[number];

const swarmKinds: readonly ObjectKind[] = ['service', 'node', 'secret', 'config'];

/** Identifies one object of an engine. */
export interface ObjectName {
  readonly kind: ObjectKind;
  readonly id: string;
}

/** Returns a text that identifies an object among all kinds, such as `container 4f2a…`. */
export function objectKeyOf({ kind, id }: ObjectName): string {
  return `${kind} ${id}`;
}

/** As the engine's API returns it. */
export type Inspected = Readonly<Record<string, unknown>>;

const TIMEOUT_MS = 15_000;
const PAST_EVENTS_MS = 3_000;
const MAX_EVENT_CHARS = 4 * 2 ** 20;
/** Limit for a chain of containers that each use the network of the next one. */
const MAX_NETWORK_CHAIN = 5;

/** Lists and inspects the objects of one engine. */
export interface EngineObjects {
  /**
   * IDs; for volumes, names. Empty for swarm's kinds if the engine is not a manager.
   * @throws AppError `unavailable`
   */
  list(ctx: Ctx, kind: ObjectKind): Promise<string[]>;
  /**
   * Returns the inspection, or null if the object is gone.
   * A container that was started by the ID of its image also has the field `ImageTags`, and one
   * that uses the network of another container has that one's name and network settings as `NetworkOwner`.
   * Labels of Compose are left out if all of them come from the image.
   * @throws AppError `unavailable`; `internal` if the engine fails to inspect it.
   */
  inspect(ctx: Ctx, kind: ObjectKind, id: string): Promise<Inspected | null>;
  /** The `kill` events among the engine's last 256 events. Empty if the engine does not return them. */
  pastSignals?(ctx: Ctx): Promise<DockerEvent[]>;
}

/** Creates the reader for the engine at this socket. `timeoutMs` limits each call. */
export function createEngineObjects(socketPath: string, timeoutMs = TIMEOUT_MS): EngineObjects {
  const docker = openEngine(socketPath);
  // All kinds are listed at the same time, and share one answer: the engine starts several programs for it.
  let managerQuery: Promise<boolean> | undefined;
  const hasKind = async (kind: ObjectKind, signal: AbortSignal) => {
    if (!swarmKinds.includes(kind)) return true;
    managerQuery ??= mayBeManager(docker, signal).finally(() => (managerQuery = undefined));
    return managerQuery;
  };
  return {
    list(ctx, kind) {
      const run = async (signal: AbortSignal) =>
        (await hasKind(kind, signal)) ? list(docker, kind, signal).catch(unlessManager(kind, [])) : [];
      return call(ctx, `list the objects of the kind ${kind}`, run, timeoutMs);
    },
    inspect(ctx, kind, id) {
      const run = (signal: AbortSignal) =>
        orAbsent(() => inspect(docker, { kind, id }, signal), null).catch(unlessManager(kind, null));
      return call(ctx, `inspect ${kind} ${id}`, run, timeoutMs);
    },
    pastSignals: (ctx) =>
      call(ctx, 'read past events', (signal) => pastSignals(docker, signal), PAST_EVENTS_MS).catch(() => []),
  };
}

async function pastSignals(docker: Docker, abortSignal: AbortSignal): Promise<DockerEvent[]> {
  const filters = { type: ['container' as const], event: ['kill'] };
  const period = { since: 1, until: Date.now() / 1000 };
  // The cast: dockerode's type does not say that this stream is the response of node:http.
  const response = (await docker.getEvents({ ...period, filters, abortSignal })) as unknown as Readable;
  const events: DockerEvent[] = [];
  for await (const line of linesOf(response, MAX_EVENT_CHARS)) {
    const event = parseDockerEvent(line ?? '');
    // Without the other attributes, which are all labels of the container.
    if (event?.action === 'kill')
      events.push({ ...event, attributes: { signal: event.attributes['signal'] ?? '' } });
  }
  return events;
}

/**
 * The ID of a container's image, if the container was started by this ID or its beginning instead of a name.
 */
export function imageIdOf(container: Inspected): string | null {
  const id = asText(container['Image']);
  const given = asText(asObject(container['Config'])['Image']).replace(/^sha256:/, '');
  return given !== '' && id.startsWith(`sha256:${given}`) ? id : null;
}

/** The ID of the container whose network this one uses. */
export function networkOwnerOf(container: Inspected): string | null {
  return /^container:(.+)$/.exec(asText(asObject(container['HostConfig'])['NetworkMode']))?.[1] ?? null;
}

/**
 * Returns an error handler that gives `otherwise` for Swarm's kinds if the engine is not, or no longer, a
 * manager.
 */
function unlessManager<T>(kind: ObjectKind, otherwise: T): (reason: unknown) => T {
  return (reason) => {
    if (swarmKinds.includes(kind) && saysNoManager(reason)) return otherwise;
    throw reason;
  };
}

/** Each kind has its own name for the ID. */
interface Listed {
  readonly Id?: string;
  readonly ID?: string;
  readonly Name?: string;
}

async function list(docker: Docker, kind: ObjectKind, signal: AbortSignal): Promise<string[]> {
  const idsOf = (found: readonly Listed[]) => found.map(({ Id, ID, Name }) => Id ?? ID ?? Name ?? '');
  if (kind === 'daemon') return idsOf([(await request(docker, '/info', signal)) as Listed]);
  if (kind === 'volume') {
    const { Volumes } = (await request(docker, '/volumes', signal)) as { Volumes: Listed[] | null };
    return idsOf(Volumes ?? []);
  }
  const query = kind === 'container' ? { all: true } : {};
  const path = ['container', 'image'].includes(kind) ? `/${kind}s/json` : `/${kind}s`;
  return idsOf((await request(docker, path, signal, { query })) as Listed[]);
}

async function inspect(
  docker: Docker,
  { kind, id }: ObjectName,
  signal: AbortSignal,
): Promise<Inspected | null> {
  if (kind === 'daemon') {
    const info = (await request(docker, '/info', signal)) as Inspected;
    // By now, another engine may use the socket, or this one has a new ID.
    return info['ID'] === id ? info : null;
  }
  const path = ['container', 'image', 'plugin'].includes(kind) ? `/${kind}s/${id}/json` : `/${kind}s/${id}`;
  const inspected = (await request(docker, path, signal)) as Inspected;
  return kind === 'container' ? withRelated(docker, inspected, signal) : inspected;
}

async function withRelated(docker: Docker, container: Inspected, signal: AbortSignal): Promise<Inspected> {
  const ask = async (path: string) => asObject(await orAbsent(() => request(docker, path, signal), null));
  const imageId = imageIdOf(container);
  const image = imageId === null ? null : await ask(`/images/${imageId}/json`);
  let owner: Inspected | null = null;
  for (let link = 0; link < MAX_NETWORK_CHAIN; link += 1) {
    const ownerId = networkOwnerOf(owner ?? container);
    if (ownerId === null) break;
    owner = await ask(`/containers/${encodeURIComponent(ownerId)}/json`);
  }
  const { Name, HostConfig, NetworkSettings } = owner ?? {};
  return {
    ...(await withoutInheritedProject(container, (id) =>
      orAbsent(() => request(docker, `/images/${id}/json`, signal), null),
    )),
    ...(image && { ImageTags: image['RepoTags'] ?? [] }),
    ...(owner && { NetworkOwner: { Name, HostConfig, NetworkSettings } }),
  };
}

/**
 * Removes Compose labels that come from the image. Otherwise `docker run` of an image that Compose has built
 * would get the names and routes of that Compose service.
 */
async function withoutInheritedProject(container: Inspected, inspectImage: InspectImage): Promise<Inspected> {
  const labels = Object.entries(labelsOf(container));
  const others = labels.filter(([name]) => !isComposeLabel(name));
  if (others.length === labels.length || (await hasOwnComposeLabels(container, inspectImage)))
    return container;
  return { ...container, Config: { ...asObject(container['Config']), Labels: Object.fromEntries(others) } };
}
