/** What the snapshots of Compose projects need of the Docker engine. */
import type { Agent } from 'node:http';
import { posix } from 'node:path';
import { buffer } from 'node:stream/consumers';
import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { PROJECT_LABEL } from '../lib/container-labels.js';
import { asList, asObject, asText, type JsonObject } from '../lib/json.js';
import { writeTar } from '../lib/tar.js';
import { call, CALL_TIMEOUT_MS, openEngine, orAbsent, request, statusOf } from './engine-call.js';

/** The kinds of objects, as the paths of the engine's API name them. */
export type ObjectKind = 'containers' | 'images' | 'networks' | 'volumes';

/** One of the networks that have the same name. */
export interface NamedNetwork {
  readonly id: string;
  /** True if a container needs this very network, also one that has stopped. */
  readonly isUsed: boolean;
}

/**
 * Reads and changes the objects of users. Each change succeeds if it was made before, except the creation of a container or a network.
 *
 * Unlike for the engine, a name such as `db` never means another container or network whose ID begins with these characters.
 */
export interface ProjectEngine {
  /** Returns the IDs of all containers with the label of this project. The label alone proves nothing. */
  labeledContainers(ctx: Ctx, project: string): Promise<string[]>;
  /** Returns the names of all volumes with the label of this project. */
  labeledVolumes(ctx: Ctx, project: string): Promise<string[]>;
  /** Returns all tags of a repository, each with the repository in front. */
  tagsOf(ctx: Ctx, repository: string): Promise<string[]>;
  /** Returns the networks with exactly this name: those that containers use first, then the oldest. Engines before version 25 allow several. */
  networksNamed(ctx: Ctx, name: string): Promise<NamedNetwork[]>;
  /** Returns what `docker inspect` shows for a name or an ID, or null if there is no such object. Of `networksNamed`, it shows the first. */
  inspect(ctx: Ctx, kind: ObjectKind, key: string): Promise<JsonObject | null>;
  /**
   * Removes an object without force. A container leaves its volumes, and an image with other tags loses only this one.
   * @throws `conflict` if an image is in use
   */
  remove(ctx: Ctx, kind: ObjectKind, key: string): Promise<void>;
  /** Creates a container, a network or a volume from the body that the engine's API takes. */
  create(ctx: Ctx, kind: ObjectKind, name: string, body: JsonObject): Promise<void>;
  tag(ctx: Ctx, imageId: string, reference: string): Promise<void>;
  connect(ctx: Ctx, network: string, container: string, endpoint: JsonObject): Promise<void>;
  /** Returns a file of a container as a tar archive, or null if it does not exist. */
  readFile(ctx: Ctx, containerId: string, path: string): Promise<Buffer | null>;
  /** Writes what `readFile` has returned, and creates missing directories. */
  writeFile(ctx: Ctx, container: string, path: string, archive: Buffer): Promise<void>;
  /** Sets the field `RestartPolicy` of a container. */
  setRestartPolicy(ctx: Ctx, containerId: string, policy: JsonObject): Promise<void>;
  start(ctx: Ctx, container: string): Promise<void>;
  /** Stops a container with its own signal and time limit. */
  stop(ctx: Ctx, container: string): Promise<void>;
}

/** Starting or creating a container mounts its volumes. */
const CHANGE_TIMEOUT_MS = 120_000;
/** A name that the engine can mistake for the beginning of an ID. It shows IDs with at least 12 characters. */
const HEXADECIMAL_NAME = /^[\da-f]{1,11}$/;

/** Creates the client for the engine at this socket, or for the one to which this agent connects. */
export function createProjectEngine(way: string | Agent): ProjectEngine {
  // dockerode needs a socket in any case, which the agent ignores.
  return new DockerProjectEngine(typeof way === 'string' ? openEngine(way) : openEngine('/unused', way));
}

class DockerProjectEngine implements ProjectEngine {
  readonly #docker: Docker;

  constructor(docker: Docker) {
    this.#docker = docker;
  }

  async labeledContainers(ctx: Ctx, project: string): Promise<string[]> {
    const path = '/containers/json?';
    const options = { all: true, filters: { label: [`${PROJECT_LABEL}=${project}`] } };
    const found = await call(ctx, `list the containers of project ${project}`, (signal) =>
      request(this.#docker, path, signal, { options }),
    );
    return asList(found).map((container) => asText(asObject(container)['Id']));
  }

  async labeledVolumes(ctx: Ctx, project: string): Promise<string[]> {
    const options = { filters: { label: [`${PROJECT_LABEL}=${project}`] } };
    const found = await call(ctx, `list the volumes of project ${project}`, (signal) =>
      request(this.#docker, '/volumes?', signal, { options }),
    );
    return asList(asObject(found)['Volumes']).map((volume) => asText(asObject(volume)['Name']));
  }

  async tagsOf(ctx: Ctx, repository: string): Promise<string[]> {
    const options = { filters: { reference: [repository] } };
    const found = await call(ctx, `list the images ${repository}`, (signal) =>
      request(this.#docker, '/images/json?', signal, { options }),
    );
    const tags = asList(found).flatMap((image) => asList(asObject(image)['RepoTags']).map(asText));
    return tags.filter((tag) => tag.startsWith(`${repository}:`));
  }

  async networksNamed(ctx: Ctx, name: string): Promise<NamedNetwork[]> {
    const list = (path: string, options: object) =>
      call(ctx, `find network ${name}`, async (signal) =>
        asList(await request(this.#docker, path, signal, { options })).map(asObject),
      );
    const networks = (await list('/networks?', {})).filter(({ Name }) => Name === name);
    if (networks.length === 0) return [];
    const used = (await list('/containers/json?', { all: true }))
      .flatMap(({ NetworkSettings }) => Object.values(asObject(asObject(NetworkSettings)['Networks'])))
      .map((endpoint) => asObject(endpoint)['NetworkID']);
    const createdMs = ({ Created }: JsonObject) => Date.parse(asText(Created));
    return networks
      .toSorted(
        (one, other) =>
          createdMs(one) - createdMs(other) || asText(one['Id']).localeCompare(asText(other['Id'])),
      )
      .map(({ Id }) => ({ id: asText(Id), isUsed: used.includes(Id) }))
      .toSorted((one, other) => Number(other.isUsed) - Number(one.isUsed));
  }

  async inspect(ctx: Ctx, kind: ObjectKind, key: string): Promise<JsonObject | null> {
    if (await this.#isUnknownName(ctx, kind, key)) return null;
    const path = pathOf(kind, key) + (kind === 'containers' || kind === 'images' ? '/json' : '');
    try {
      return await call(ctx, `inspect ${nounOf(kind)} ${key}`, (signal) =>
        orAbsent(async () => asObject(await request(this.#docker, path, signal)), null),
      );
    } catch (reason) {
      const isAmbiguous = kind === 'networks' && statusOf(AppError.from(reason).cause) === 400;
      const [first] = isAmbiguous ? await this.networksNamed(ctx, key) : [];
      if (!first) throw reason;
      return this.inspect(ctx, kind, first.id);
    }
  }

  async remove(ctx: Ctx, kind: ObjectKind, key: string): Promise<void> {
    if (await this.#isUnknownName(ctx, kind, key)) return;
    const remove = (signal: AbortSignal) =>
      orAbsent(() => request(this.#docker, pathOf(kind, key), signal, { method: 'DELETE' }), null);
    await call(ctx, `remove ${nounOf(kind)} ${key}`, remove, CHANGE_TIMEOUT_MS);
  }

  create(ctx: Ctx, kind: ObjectKind, name: string, body: JsonObject): Promise<void> {
    const options =
      kind === 'containers'
        ? { _query: { name }, _body: body }
        : { _query: {}, _body: { ...body, Name: name } };
    return this.#post(ctx, `create ${nounOf(kind)} ${name}`, { path: `/${kind}/create?`, options });
  }

  tag(ctx: Ctx, imageId: string, reference: string): Promise<void> {
    // A colon before the last slash belongs to the port of a registry.
    const [, repo = reference, tag = 'latest'] = /^(.*):([^/]*)$/.exec(reference) ?? [];
    const options = { _query: { repo, tag }, _body: {} };
    return this.#post(ctx, `tag image ${reference}`, { path: `${pathOf('images', imageId)}/tag?`, options });
  }

  async connect(ctx: Ctx, network: string, container: string, endpoint: JsonObject): Promise<void> {
    await this.#rejectUnknownName(ctx, 'networks', network);
    await this.#rejectUnknownName(ctx, 'containers', container);
    const path = `${pathOf('networks', network)}/connect`;
    const options = { Container: container, EndpointConfig: endpoint };
    return this.#post(ctx, `connect container ${container} to network ${network}`, { path, options });
  }

  readFile(ctx: Ctx, container: string, path: string): Promise<Buffer | null> {
    const read = async (abortSignal: AbortSignal) =>
      buffer(await this.#docker.getContainer(container).getArchive({ path, abortSignal }));
    const what = `read ${path} in container ${container}`;
    return call(ctx, what, (signal) => orAbsent(() => read(signal), null), CHANGE_TIMEOUT_MS);
  }

  async writeFile(ctx: Ctx, container: string, path: string, archive: Buffer): Promise<void> {
    await this.#rejectUnknownName(ctx, 'containers', container);
    const target = this.#docker.getContainer(container);
    const write = async (abortSignal: AbortSignal) => {
      // The archive has only the last part of the path, and the engine unpacks it only into a directory that exists.
      await target.putArchive(writeTar([{ name: path.slice(1), content: '' }]), { path: '/', abortSignal });
      await target.putArchive(archive, { path: posix.dirname(path), abortSignal });
    };
    await call(ctx, `write ${path} in container ${container}`, write, CHANGE_TIMEOUT_MS);
  }

  setRestartPolicy(ctx: Ctx, container: string, policy: JsonObject): Promise<void> {
    const path = `${pathOf('containers', container)}/update`;
    const options = { RestartPolicy: policy };
    return this.#post(ctx, `change the restart policy of container ${container}`, { path, options });
  }

  async start(ctx: Ctx, container: string): Promise<void> {
    await this.#rejectUnknownName(ctx, 'containers', container);
    return this.#post(ctx, `start container ${container}`, {
      path: `${pathOf('containers', container)}/start`,
    });
  }

  async stop(ctx: Ctx, container: string): Promise<void> {
    const inspected = await this.inspect(ctx, 'containers', container);
    if (inspected === null) return;
    const graceMs = Math.max(0, Number(asObject(inspected['Config'])['StopTimeout'] ?? 10)) * 1000;
    const path = `${pathOf('containers', container)}/stop`;
    const stop = (signal: AbortSignal) =>
      orAbsent(() => request(this.#docker, path, signal, { method: 'POST' }), null);
    await call(ctx, `stop container ${container}`, stop, graceMs + CALL_TIMEOUT_MS);
  }

  /** True if nothing has this name, and the engine would search the IDs instead. It asks for a list, because several matching IDs are an error. */
  async #isUnknownName(ctx: Ctx, kind: ObjectKind, key: string): Promise<boolean> {
    if (kind === 'images' || kind === 'volumes' || !HEXADECIMAL_NAME.test(key)) return false;
    const path = kind === 'containers' ? '/containers/json?' : '/networks?';
    const options = { all: true, filters: { name: [key] } };
    const found = await call(ctx, `find ${nounOf(kind)} ${key}`, (signal) =>
      request(this.#docker, path, signal, { options }),
    );
    return !asList(found)
      .map(asObject)
      .some(({ Name, Names }) => Name === key || asList(Names).includes(`/${key}`));
  }

  async #rejectUnknownName(ctx: Ctx, kind: ObjectKind, key: string): Promise<void> {
    if (await this.#isUnknownName(ctx, kind, key))
      throw new AppError('conflict', `${nounOf(kind)} ${key} no longer exists`);
  }

  /** The engine also answers 404 for a missing image or network. An operation must not retry that, as it does when the engine is down. */
  async #post(ctx: Ctx, what: string, { path, options = {} }: Post): Promise<void> {
    const post = (signal: AbortSignal) =>
      request(this.#docker, path, signal, { method: 'POST', options }).catch((cause: unknown) => {
        throw statusOf(cause) === 404 ? AppError.from(cause, 'conflict', `cannot ${what}`) : cause;
      });
    await call(ctx, what, post, CHANGE_TIMEOUT_MS);
  }
}

interface Post {
  readonly path: string;
  /** The body. With `_query` and `_body`, dockerode keeps the two apart; otherwise it would put secrets into the URL. */
  readonly options?: object;
}

function pathOf(kind: ObjectKind, key: string): string {
  // The reference of an image can contain slashes.
  return `/${kind}/${key.split('/').map(encodeURIComponent).join('/')}`;
}

function nounOf(kind: ObjectKind): string {
  return kind.slice(0, -1);
}
