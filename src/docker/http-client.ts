/** Sends the requests of `DockerClient` to an engine. */
import { posix } from 'node:path';
import { Readable } from 'node:stream';
import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { asObject, asText, type JsonObject, parseJson } from '../lib/json.js';
import { engineReports } from './error-texts.js';
import { type EngineInfo, readInfo } from './about-engine.js';
import { DockerClient, type EventQuery, type Filters, type VolumeMetadata } from './client.js';
import { DEFAULT_STOP_SECONDS } from './container-spec.js';
import { execInContainer, type ShellCommand } from './container-commands.js';
import { type ChangedPath, readChangedPaths, readFileBytes, readLayerBytes } from './container-layer.js';
import { type DockerEvent, parseDockerEvent } from './docker-event.js';
import { RecentMap } from '../lib/recent-map.js';
import {
  call,
  openStream,
  orAbsent,
  readAnswer,
  readUpTo,
  refusalOf,
  request,
  type RequestOptions,
  statusOf,
} from './engine-call.js';
import {
  type Collection,
  type Endpoint,
  type Inspection,
  parseInspection,
  parseList,
  progressShape,
  type RestartPolicy,
  statsShape,
  type Summary,
  versionShape,
} from './shapes.js';
import { describeFailedStart, knownPhrasesOf } from './start-errors.js';
import { writeTar } from './tar.js';

const REMEMBERED_CONTAINERS = 256;
const PING_TIMEOUT_MS = 1000;
/** A change of a container can mount or unmount its volumes. This is long enough for one or two. */
const CHANGE_TIMEOUT_MS = 120_000;
/** How long to wait for a container whose stop timeout is unlimited. */
const UNLIMITED_STOP_SECONDS = 600;
/**
 * A name that the engine can mistake for the beginning of an ID. It shows IDs with at least 12 characters.
 */
const HEXADECIMAL_NAME = /^[\da-f]{1,11}$/;

export class HttpDockerClient extends DockerClient {
  readonly #docker: Docker;
  /** The names of the containers that it creates now. */
  readonly #creating = new Set<string>();
  /** By the IDs of the last ones that it has created. */
  readonly #created = new RecentMap<string, true>(REMEMBERED_CONTAINERS);
  /** The IDs of the containers that it stops now. */
  readonly #stopping = new Set<string>();

  /** @param docker from `openEngine` */
  constructor(docker: Docker) {
    super();
    this.#docker = docker;
  }

  /**
   * True if the API answers now. While the engine starts or stops, its socket is missing or does not answer.
   */
  answers(ctx: Ctx): Promise<boolean> {
    const ping = (signal: AbortSignal) => request(this.#docker, '/_ping', signal);
    return call(ctx, 'ping the engine', ping, PING_TIMEOUT_MS).then(
      () => true,
      () => false,
    );
  }

  info(ctx: Ctx): Promise<EngineInfo> {
    return readInfo(ctx, this.#docker);
  }

  architecture(ctx: Ctx): Promise<string> {
    return call(
      ctx,
      'query the Docker engine',
      async (signal) => versionShape.parse(await request(this.#docker, '/version', signal)).Arch,
    );
  }

  list<Of extends Collection>(ctx: Ctx, collection: Of, filters?: Filters): Promise<Summary<Of>[]> {
    const { path, query } = listRequestOf(collection, filters);
    return call(ctx, `list the ${collection}`, async (signal) =>
      parseList(collection, await request(this.#docker, path, signal, { query })),
    );
  }

  async inspect<Of extends Collection>(
    ctx: Ctx,
    collection: Of,
    key: string,
  ): Promise<Inspection<Of> | null> {
    if (await this.#isUnknownName(ctx, collection, key)) return null;
    const path = inspectionPathOf(collection, key);
    // An older version leaves out where an image came from.
    const options = { isNewest: collection === 'images' };
    try {
      return await call(ctx, `inspect ${nounOf(collection)} ${key}`, (signal) =>
        orAbsent(
          async () => parseInspection(collection, await request(this.#docker, path, signal, options)),
          null,
        ),
      );
    } catch (reason) {
      const isAmbiguous = collection === 'networks' && refusalOf(reason) === 400;
      const [first] = isAmbiguous ? await this.networksNamed(ctx, key) : [];
      if (!first) throw reason;
      return this.inspect(ctx, collection, first.id);
    }
  }

  async create(ctx: Ctx, collection: Collection, name: string, spec: JsonObject): Promise<void> {
    const isContainer = collection === 'containers';
    const options = isContainer ? { query: { name }, body: spec } : { body: { ...spec, Name: name } };
    const create = () =>
      this.#post(ctx, `create ${nounOf(collection)} ${name}`, `/${collection}/create`, {
        ...options,
        isNewest: collection !== 'volumes',
      });
    if (!isContainer) return create().then(() => undefined);
    this.#creating.add(name);
    try {
      this.#created.set(asText(asObject(await create())['Id']), true);
    } catch (reason) {
      // The engine mounts a volume to fill it from the image. As in `withPublicError`, there is no cause.
      if (!engineReports(reason, 'volume_mount')) throw reason;
      const { code, message } = AppError.from(reason);
      throw new AppError(code, `cannot create container ${name}: ${knownPhrasesOf(message)}`);
    } finally {
      this.#creating.delete(name);
    }
  }

  /**
   * True if this client is creating the container, or has just done so. Its event can come before the answer.
   */
  hasCreated({ id, name }: { readonly id: string; readonly name: string }): boolean {
    return this.#creating.has(name) || this.#created.has(id);
  }

  async remove(ctx: Ctx, collection: Collection, key: string): Promise<void> {
    if (await this.#isUnknownName(ctx, collection, key)) return;
    const remove = (signal: AbortSignal) =>
      orAbsent(() => request(this.#docker, pathOf(collection, key), signal, { method: 'DELETE' }), null);
    await call(ctx, `remove ${nounOf(collection)} ${key}`, remove, CHANGE_TIMEOUT_MS);
  }

  async startContainer(ctx: Ctx, container: string): Promise<void> {
    await this.#rejectUnknownName(ctx, 'containers', container);
    const path = `${pathOf('containers', container)}/start`;
    await withPublicError(container, this.#post(ctx, `start container ${container}`, path));
  }

  stopContainer(ctx: Ctx, container: string): Promise<void> {
    return this.#stop(ctx, container, 'stop');
  }

  restartContainer(ctx: Ctx, container: string): Promise<void> {
    return withPublicError(container, this.#stop(ctx, container, 'restart'));
  }

  async #stop(ctx: Ctx, container: string, verb: 'stop' | 'restart'): Promise<void> {
    const inspected = await this.inspect(ctx, 'containers', container);
    if (inspected === null) return;
    const seconds = inspected.Config.StopTimeout ?? DEFAULT_STOP_SECONDS;
    const graceMs = (seconds < 0 ? UNLIMITED_STOP_SECONDS : seconds) * 1000;
    const path = `${pathOf('containers', container)}/${verb}`;
    const stop = (signal: AbortSignal) =>
      orAbsent(() => request(this.#docker, path, signal, { method: 'POST' }), null);
    this.#stopping.add(inspected.Id);
    try {
      await call(ctx, `${verb} container ${container}`, stop, graceMs + CHANGE_TIMEOUT_MS);
    } finally {
      this.#stopping.delete(inspected.Id);
    }
  }

  /** True if the container with this ID gets its signals from this client now. */
  isStopping(id: string): boolean {
    return this.#stopping.has(id);
  }

  async setRestartPolicy(ctx: Ctx, container: string, policy: RestartPolicy): Promise<void> {
    const path = `${pathOf('containers', container)}/update`;
    const body = { RestartPolicy: policy };
    await this.#post(ctx, `change the restart policy of container ${container}`, path, { body });
  }

  async connect(ctx: Ctx, network: string, container: string, endpoint: Endpoint): Promise<void> {
    await this.#rejectUnknownName(ctx, 'networks', network);
    await this.#rejectUnknownName(ctx, 'containers', container);
    const path = `${pathOf('networks', network)}/connect`;
    const body = { Container: container, EndpointConfig: endpoint };
    await this.#post(ctx, `connect container ${container} to network ${network}`, path, {
      body,
      isNewest: true,
    });
  }

  /** Also works for a stopped container, and if the network is gone. */
  async disconnect(ctx: Ctx, network: string, containerId: string): Promise<void> {
    const body = { Container: containerId, Force: true };
    await this.#post(
      ctx,
      `disconnect a container from network ${network}`,
      `${pathOf('networks', network)}/disconnect`,
      { body },
    );
  }

  readFile(ctx: Ctx, container: string, path: string): Promise<Buffer | null> {
    const archive = `${pathOf('containers', container)}/archive`;
    const read = async (signal: AbortSignal) =>
      readAnswer(await openStream(this.#docker, archive, signal, { query: { path } }));
    const what = `read ${path} in container ${container}`;
    return call(ctx, what, (signal) => orAbsent(() => read(signal), null), CHANGE_TIMEOUT_MS);
  }

  async writeFile(ctx: Ctx, container: string, path: string, archive: Buffer): Promise<void> {
    await this.#rejectUnknownName(ctx, 'containers', container);
    // The archive has only the last part of the path, and the engine unpacks it only into a directory that
    // exists.
    await this.writeArchive(ctx, container, '/', writeTar([{ name: path.slice(1), content: '' }]));
    await this.writeArchive(ctx, container, posix.dirname(path), archive);
  }

  /**
   * Returns a path of a container as a tar archive. If that is longer than the limit, it is cut off somewhere
   * after it.
   */
  readArchive(ctx: Ctx, containerId: string, path: string, maxBytes: number): Promise<Buffer> {
    const archive = `${pathOf('containers', containerId)}/archive`;
    const read = async (signal: AbortSignal) =>
      readUpTo(await openStream(this.#docker, archive, signal, { query: { path } }), maxBytes);
    return call(ctx, `read ${path} in container ${containerId}`, read, CHANGE_TIMEOUT_MS);
  }

  /** Unpacks a tar archive into a directory that exists. */
  async writeArchive(ctx: Ctx, containerId: string, path: string, file: Buffer): Promise<void> {
    const archive = `${pathOf('containers', containerId)}/archive`;
    const write = (signal: AbortSignal) =>
      request(this.#docker, archive, signal, { method: 'PUT', query: { path }, file });
    await call(ctx, `write to ${path} in container ${containerId}`, write, CHANGE_TIMEOUT_MS);
  }

  runInContainer(ctx: Ctx, command: ShellCommand): Promise<number | null> {
    return execInContainer(ctx, this.#docker, command);
  }

  usedMemoryBytes(ctx: Ctx, container: string): Promise<number> {
    const path = `${pathOf('containers', container)}/stats`;
    const query = { stream: false, 'one-shot': true };
    return call(ctx, `measure container ${container}`, async (signal) => {
      const answer = await orAbsent(() => request(this.#docker, path, signal, { query }), null);
      const { anon, total_rss } = statsShape.parse(answer).memory_stats.stats;
      return anon ?? total_rss ?? 0;
    });
  }

  changedPaths(ctx: Ctx, containerId: string, maxBytes?: number): Promise<ChangedPath[]> {
    return readChangedPaths(ctx, this.#docker, containerId, maxBytes);
  }

  layerBytes(ctx: Ctx, containerId: string): Promise<number> {
    return readLayerBytes(ctx, this.#docker, containerId);
  }

  fileBytes(ctx: Ctx, containerId: string, path: string): Promise<number> {
    return readFileBytes(ctx, this.#docker, containerId, path);
  }

  exportFiles(ctx: Ctx, containerId: string): Promise<Readable> {
    const path = `${pathOf('containers', containerId)}/export`;
    const open = (signal: AbortSignal) => openStream(this.#docker, path, signal);
    return call(ctx, `read the files of container ${containerId}`, open, null);
  }

  async importFiles(ctx: Ctx, container: string, archive: AsyncIterable<Buffer>): Promise<void> {
    await this.#rejectUnknownName(ctx, 'containers', container);
    const file = Readable.from(archive, { objectMode: false });
    // Otherwise the engine would wait for the rest of an archive that has failed.
    const failed = new AbortController();
    file.on('error', (reason) => {
      failed.abort(reason);
    });
    const options = { method: 'PUT', query: { path: '/' }, file } as const;
    const path = `${pathOf('containers', container)}/archive`;
    const write = (signal: AbortSignal) =>
      request(this.#docker, path, AbortSignal.any([signal, failed.signal]), options);
    try {
      await call(ctx, `write the files of container ${container}`, write, null);
    } catch (reason) {
      throw failed.signal.aborted ? failed.signal.reason : reason;
    } finally {
      file.destroy();
    }
  }

  async tag(ctx: Ctx, imageId: string, reference: string): Promise<void> {
    // A colon before the last slash belongs to the port of a registry.
    const [, repo = reference, tag = 'latest'] = /^(.*):([^/]*)$/.exec(reference) ?? [];
    const path = `${pathOf('images', imageId)}/tag`;
    await this.#post(ctx, `tag image ${reference}`, path, { query: { repo, tag } });
  }

  /** Returns what `docker save` writes, as soon as it begins. */
  saveImage(ctx: Ctx, names: string): Promise<Readable> {
    const save = (signal: AbortSignal) =>
      openStream(this.#docker, '/images/get', signal, { query: { names } });
    return call(ctx, 'save the image', save, null);
  }

  /**
   * Loads what `saveImage` has returned. Returns the ID of an image that the archive has without a tag.
   * @throws `conflict` if the engine reports an error after its answer has begun
   */
  loadImage(ctx: Ctx, file: Readable): Promise<string | undefined> {
    const load = async (signal: AbortSignal) => {
      const options = { method: 'POST', query: { quiet: 1 }, file } as const;
      const answer = await readAnswer(await openStream(this.#docker, '/images/load', signal, options));
      let id: string | undefined;
      for (const line of answer.toString().split('\n')) {
        const { error, stream } = progressShape.parse(parseJson(line));
        if (error !== '') throw new AppError('conflict', error);
        id = /ID: (sha256:[0-9a-f]{64})/.exec(stream)?.[1] ?? id;
      }
      return id;
    };
    return call(ctx, 'load the image', load, null);
  }

  async registerVolume(ctx: Ctx, name: string, { labels, options }: VolumeMetadata): Promise<void> {
    // The plugin can be installed under any name.
    const driver = (await this.list(ctx, 'volumes')).find(({ Name }) => Name === name)?.Driver;
    if (driver === undefined) throw new AppError('unavailable', `Docker does not list volume ${name} yet`);
    if (driver === 'local')
      throw new AppError('conflict', `Docker has a local volume ${name}: remove it, or choose another name`);
    const body = { Name: name, Driver: driver, Labels: labels, DriverOpts: options };
    await call(ctx, `register volume ${name}`, (signal) =>
      request(this.#docker, '/volumes/create', signal, { method: 'POST', body }),
    );
  }

  pastEvents(ctx: Ctx, { sinceMs, untilMs, filters }: EventQuery): Promise<DockerEvent[]> {
    const [since, until] = [sinceMs, untilMs].map((ms) => (ms / 1000).toFixed(3));
    const query = { since, until, ...(filters && { filters }) };
    return call(ctx, 'read past events', async (signal) => {
      const answer = await readAnswer(await openStream(this.#docker, '/events', signal, { query }));
      return answer
        .toString()
        .split('\n')
        .flatMap((line) => parseDockerEvent(line) ?? []);
    });
  }

  /**
   * True if no object has this name, so that the engine would treat it as an ID prefix. Uses a list, because
   * an inspection fails if several IDs match.
   */
  async #isUnknownName(ctx: Ctx, collection: Collection, key: string): Promise<boolean> {
    if (!HEXADECIMAL_NAME.test(key)) return false;
    const filters = { name: [key] };
    if (collection === 'containers')
      return !(await this.list(ctx, collection, filters)).some(({ Names }) => Names.includes(`/${key}`));
    if (collection === 'networks')
      return !(await this.list(ctx, collection, filters)).some(({ Name }) => Name === key);
    return false;
  }

  async #rejectUnknownName(ctx: Ctx, collection: Collection, key: string): Promise<void> {
    if (await this.#isUnknownName(ctx, collection, key))
      throw new AppError('conflict', `${nounOf(collection)} ${key} no longer exists`);
  }

  /**
   * Sends a change. The engine answers 404 if an image or a network is missing. That is a final error: an
   * operation must not retry it as it retries while the engine is down.
   */
  async #post(ctx: Ctx, what: string, path: string, options: RequestOptions = {}): Promise<unknown> {
    const post = (signal: AbortSignal) =>
      request(this.#docker, path, signal, { ...options, method: 'POST' }).catch((cause: unknown) => {
        throw statusOf(cause) === 404 ? AppError.from(cause, 'conflict', `cannot ${what}`) : cause;
      });
    return call(ctx, what, post, CHANGE_TIMEOUT_MS);
  }
}

/** The request for all objects of a collection, also for stopped containers. */
export function listRequestOf(collection: Collection, filters?: Filters) {
  const isLong = collection === 'containers' || collection === 'images';
  const query = {
    ...(collection === 'containers' && { all: '1' }),
    ...(filters && { filters: JSON.stringify(filters) }),
  };
  return { path: isLong ? `/${collection}/json` : `/${collection}`, query };
}

export function inspectionPathOf(collection: Collection, key: string): string {
  const path = pathOf(collection, key);
  return collection === 'networks' || collection === 'volumes' ? path : `${path}/json`;
}

function pathOf(collection: Collection, key: string): string {
  // The reference of an image can contain slashes.
  return `/${collection}/${key.split('/').map(encodeURIComponent).join('/')}`;
}

function nounOf(collection: Collection): string {
  return collection.slice(0, -1);
}

/** The error can reach shared state and notifications. It has no cause, because the log would show that. */
async function withPublicError(container: string, start: Promise<unknown>): Promise<void> {
  try {
    await start;
  } catch (reason) {
    if (refusalOf(reason) === undefined) throw reason;
    const { code, message } = AppError.from(reason);
    throw new AppError(code, `cannot start container ${container}: ${describeFailedStart(message)}`);
  }
}
