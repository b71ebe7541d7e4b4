/**
 * Keeps the definition of each project on its host: all that `docker compose up` needs on an empty one.
 *
 * INVARIANTS
 * - The stored files are those from which Compose has created the containers. They are read again only after
 *   it has created others, because users edit the files before an update. The exceptions are a file that was
 *   missing, one that now sets a variable of the shell, a service that was removed, files that
 *   could not be parsed, and mounted files after a restart.
 * - Nothing is forgotten because it is gone: not the containers after `down`, nor a deleted file.
 * - A host reads the files of another one only if both have CLUSTER_API=on.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../../context.js';
import type { SavedFile } from '../../../dataplane/user-files/shapes.js';
import { type ComposeSource, composeSourceOf } from '../../../docker/compose-source.js';
import { projectOf } from '../../../docker/container-spec.js';
import { isOwnDriver } from '../../../docker/containers.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { hasCode } from '../../../errors.js';
import { isAnonymousVolume } from '../../../lib/anonymous-volumes.js';
import { AppError } from '../../../errors.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { isWithin } from '../../../lib/paths.js';
import type { Core } from '../../core.js';
import type { Definition, ProjectObjects, SavedVolume } from '../model/definition.js';
import {
  type Deployment,
  deploymentShape,
  hasComposeFile,
  type UnparsedFile,
  unparsedFilesOf,
  withMountedFilesOf,
} from '../model/deployment.js';
import { observeOrigin } from '../../../docker/compose-objects.js';
import { observeImages, observeProject } from '../observation.js';
import { readOnlyPathsOf } from '../places/places.js';
import { mountsOf } from '../../../docker/container-spec.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import type { Forwarding } from '../hosts/forwarding.js';
import type { ProjectStore } from '../store.js';
import { Creations, definitionAfter, type Overtaken } from './creations.js';
import { findManager } from './managers.js';
import type { Parser } from './parser.js';
import { type ReadFiles, readProjectFiles, type ReadRequest } from './reader.js';
import { RemovedReplicas } from './replicas.js';
import { withSecrets } from './secrets.js';

export interface DefinitionDeps extends Core {
  readonly store: ProjectStore;
  readonly parser: Parser;
  readonly forwarding: Forwarding;
}

/** Gets the stored definition and the one that is about to replace it. It must not capture the project. */
export type BeforeNewContainers = (ctx: Ctx, stored: Definition, next: Definition) => Promise<void>;

export class Definitions {
  readonly creations: Creations;
  /** A copy of a project gets no definition. So nothing follows, protects or moves it. */
  isCopy: (project: string) => Promise<boolean> = () => Promise.resolve(false);
  readonly #deps: DefinitionDeps;
  readonly #locks = new KeyedMutex();
  readonly #replicas = new RemovedReplicas();
  readonly #listeners: ((project: string) => void)[] = [];
  /** By project: the IDs of the containers that have restarted since its last capture. */
  readonly #restarted = new Map<string, readonly string[]>();
  #beforeNewContainers: BeforeNewContainers | undefined;

  constructor(deps: DefinitionDeps) {
    this.#deps = deps;
    this.creations = new Creations(deps);
  }

  /**
   * Reads files of this host as they are now, also those that a manager keeps. With a project, it also reads
   * those that root has accepted for it on this host.
   */
  async readHere(ctx: Ctx, asked: ReadRequest, earlier: readonly SavedFile[] = []): Promise<ReadFiles> {
    const deps = this.#deps;
    const { project } = asked;
    const request = project === undefined ? asked : { ...asked, accepted: await this.#acceptedOf(project) };
    const manager = await findManager(ctx, deps.engine, request.source);
    if (manager === null) return readProjectFiles(ctx, deps, request, earlier);
    const { name, source } = manager;
    const read = await readProjectFiles(ctx, deps, { ...request, source }, earlier);
    // Portainer has a /data in its container, and the host can have one with projects of its own.
    const own = hasComposeFile(read) ? read : await readProjectFiles(ctx, deps, request, earlier);
    if (own !== read && hasComposeFile(own)) return own;
    return read.contents ? { ...read, contents: { ...read.contents, manager: { name } } } : read;
  }

  /**
   * Brings the stored definition up to date, and returns it. Null if this host has never had a container of
   * the project, and for a copy.
   */
  capture(ctx: Ctx, project: string): Promise<Definition | null> {
    return this.#locks.run(project, ctx.signal, async () => {
      if (await this.isCopy(project)) return null;
      let stored = await this.#deps.store.findDefinition(project);
      const declared = (stored?.volumes ?? []).map(({ name }) => name);
      const observe = async () => {
        const now = await observeProject(ctx, this.#deps, project, { declared });
        stored &&= await this.#withReplicas(stored, now);
        return now;
      };
      const present = await this.creations.observe(project, observe, async (overtaken, now) => {
        stored &&= await this.#catchUp(ctx, stored, overtaken, now);
      });
      const definition = await this.#describe(ctx, project, stored, present);
      if (definition) await this.#replace(ctx, stored, definition);
      return definition;
    });
  }

  async #withReplicas(stored: Definition, now: ProjectObjects): Promise<Definition> {
    const whole = this.#replicas.addTo(stored, now.containers);
    if (whole === stored) return stored;
    await this.#deps.store.saveDefinition(whole);
    this.#replicas.note(stored, whole);
    return whole;
  }

  /** @throws `conflict` */
  async rejectIfCopy(project: string): Promise<void> {
    if (!(await this.isCopy(project))) return;
    const text = `project ${project} is a copy, which gets no snapshots, backups or copies of its own: name its original, which "docker openebs project ls" shows`;
    throw new AppError('conflict', text);
  }

  async #catchUp(
    ctx: Ctx,
    stored: Definition,
    overtaken: Overtaken,
    now: ProjectObjects,
  ): Promise<Definition> {
    if (overtaken.containers.length === 0) return stored;
    const next = definitionAfter(stored, overtaken, now);
    const images = await observeImages(ctx, this.#deps, next.containers, next.deployment.images);
    const definition = { ...next, deployment: { ...next.deployment, images } };
    await this.#replace(ctx, stored, definition);
    return definition;
  }

  async #replace(ctx: Ctx, stored: Definition | null, definition: Definition): Promise<void> {
    const isNew = ({ id }: SavedContainer) => !stored?.containers.some((one) => one.id === id);
    if (stored && definition.containers.some(isNew))
      await this.#beforeNewContainers?.(ctx, stored, definition);
    // The stored one has its fields in another order, and none that is undefined.
    if (!isDeepStrictEqual(JSON.parse(JSON.stringify(definition)), stored))
      await this.#deps.store.saveDefinition(definition);
    if (stored) this.#replicas.note(stored, definition);
    this.creations.noteCaptured(definition);
  }

  /** Returns the secrets and configs that the last capture has found in a container. */
  async copiedFilesOf({ id, spec }: SavedContainer): Promise<SavedContainer['copiedFiles']> {
    const project = projectOf(spec);
    // Any text can be in that label, and the store rejects one that is no name of a file.
    const stored = project === '' ? null : await this.#deps.store.findDefinition(project).catch(() => null);
    return stored?.containers.find((one) => one.id === id)?.copiedFiles ?? [];
  }

  /** Makes the next capture read the mounted files of a container again, because it has started with them. */
  noteRestart(project: string, container: string): void {
    this.#restarted.set(project, [...(this.#restarted.get(project) ?? []), container]);
  }

  /** No stored definition gets a new container until this call has succeeded. */
  beforeNewContainers(call: BeforeNewContainers): void {
    this.#beforeNewContainers = call;
  }

  /** Calls the listener when the files of a project can no longer be parsed, or can be parsed again. */
  onUnparsedEdits(listener: (project: string) => void): void {
    this.#listeners.push(listener);
  }

  /**
   * Returns a definition with its files as they are now. It keeps those that are gone, and those that a file
   * named before it exceeded a limit of the parser.
   */
  async withPresentFiles(ctx: Ctx, definition: Definition): Promise<Definition> {
    const { containers, deployment, project } = definition;
    const read = await this.#read(ctx, project, deployment, containers);
    const unparsed = read.contents?.unparsed ?? [];
    await this.#saveUnparsedEdits(ctx, definition, unparsed);
    if (unparsed.length > 0) {
      const isRead = (file: SavedFile) => read.files.some(({ path }) => path === file.path);
      const files = [...read.files, ...deployment.files.filter((file) => !isRead(file))];
      const contents = deployment.contents && { ...deployment.contents, unparsed };
      return { ...definition, deployment: { ...deployment, files, contents, unparsedEdits: undefined } };
    }
    // The stored paths are those of the host, so they no longer show a manager.
    const { manager } = deployment.contents ?? {};
    const contents = read.contents && { ...(manager && { manager }), ...read.contents };
    return { ...definition, deployment: { ...deployment, ...read, contents, unparsedEdits: undefined } };
  }

  async #saveUnparsedEdits(
    ctx: Ctx,
    { deployment, project }: Definition,
    unparsed: UnparsedFile[],
  ): Promise<void> {
    if (JSON.stringify(unparsed) === JSON.stringify(unparsedFilesOf(deployment))) return;
    const { store } = this.#deps;
    await this.#locks.run(project, ctx.signal, async () => {
      const stored = await store.findDefinition(project);
      if (stored === null || !isParsed(stored.deployment)) return;
      await store.saveDefinition({
        ...stored,
        deployment: { ...stored.deployment, unparsedEdits: unparsed },
      });
    });
    for (const listener of this.#listeners) listener(project);
  }

  async #acceptedOf(project: string): Promise<readonly string[]> {
    const { protection } = (await this.#deps.store.findState(project)) ?? {};
    return (protection?.kept ?? []).filter((key) => key.startsWith('/'));
  }

  async #describe(
    ctx: Ctx,
    project: string,
    stored: Definition | null,
    present: ProjectObjects,
  ): Promise<Definition | null> {
    if (present.containers.length === 0 && stored === null) return null;
    // A move brings the mounted files before the containers, and the Compose files after them.
    const known = stored !== null && hasComposeFile(stored.deployment) ? stored.containers : [];
    const created = present.containers.filter(({ id }) => !known.some((one) => one.id === id));
    const absent = (stored?.containers ?? []).filter(
      ({ service }) => !present.containers.some((one) => one.service === service),
    );
    const restarted = this.#restarted.get(project);
    this.#restarted.delete(project);
    const deployment =
      stored && created.length === 0 && hasComposeFile(stored.deployment)
        ? await this.#corrected(
            ctx,
            restarted ? await this.#withMountedFiles(ctx, stored, restarted) : stored,
            present.containers,
          )
        : await this.#readDeployment(
            ctx,
            project,
            stored,
            [...present.containers, ...absent],
            await this.creations.filesOf(project, created),
          );
    // Without its files, nothing shows that a service was removed for good.
    const services =
      hasComposeFile(deployment) && isParsed(deployment) ? deployment.contents?.services : undefined;
    const kept = absent.filter(({ service }) => services?.some(({ name }) => name === service) ?? true);
    const existing = await Promise.all(
      present.containers.map(async (container) => {
        const earlier = stored?.containers.find(({ id }) => id === container.id);
        const atStart = await this.creations.secretsOf(project, container.id);
        return withSecrets(ctx, this.#deps.engine, container, { deployment, earlier, atStart });
      }),
    );
    const containers = [...existing, ...kept];
    const volumes = await this.#volumesOf(ctx, project, { present: present.volumes, kept, stored });
    const formerNetworks = (kept.length > 0 ? (stored?.networks ?? []) : []).filter(
      ({ name }) => !present.networks.some((one) => one.name === name),
    );
    return {
      project,
      containers,
      networks: [...present.networks, ...formerNetworks],
      volumes,
      deployment: {
        ...deployment,
        volumes: volumes.map(({ name }) => name),
        shellVariables: await this.#shellVariablesOf(ctx, deployment, { containers, created, stored }),
      },
    };
  }

  /** The files of the other containers stay: a user may have edited them for an update. */
  async #withMountedFiles(ctx: Ctx, stored: Definition, restarted: readonly string[]): Promise<Definition> {
    const { containers, deployment, project } = stored;
    const read = await this.#read(ctx, project, deployment, containers);
    const mounts = readOnlyPathsOf(containers.filter(({ id }) => restarted.includes(id)));
    const isRead = ({ mount, path }: SavedFile) =>
      mount !== undefined && mounts.some((one) => isWithin(path, one));
    const now = read.files.filter(isRead);
    if (!isParsed(read) || isDeepStrictEqual(now, deployment.files.filter(isRead))) return stored;
    const files = withMountedFilesOf(deployment.files, [
      ...deployment.files.filter((one) => !isRead(one)),
      ...now,
    ]);
    return { ...stored, deployment: { ...deployment, files, restartedAt: new Date().toISOString() } };
  }

  /**
   * Adds a file that was missing, or that now sets a variable of the shell, and drops a service that was
   * removed. The other files stay as they were.
   */
  async #corrected(ctx: Ctx, stored: Definition, containers: readonly SavedContainer[]): Promise<Deployment> {
    const { deployment, project } = stored;
    const { contents, files } = deployment;
    const gone = stored.containers.filter(
      ({ service }) => !containers.some((one) => one.service === service),
    );
    const variables = (deployment.shellVariables ?? []).map(({ name }) => name);
    if (
      !contents ||
      containers.length === 0 ||
      gone.length + contents.lacking.length + variables.length + unparsedFilesOf(deployment).length === 0
    )
      return deployment;
    const now = await this.#readDeployment(ctx, project, stored, stored.containers);
    if (!isParsed(deployment)) return hasComposeFile(now) ? now : deployment;
    if (!isParsed(now)) return { ...deployment, unparsedEdits: now.contents?.unparsed };
    const isRemoved = (name: string) =>
      gone.some(({ service }) => service === name) &&
      now.contents?.services.every((one) => one.name !== name);
    const nowSet = variables.filter((name) => now.contents?.setVariables?.includes(name));
    const setting =
      nowSet.length > 0
        ? await this.#deps.parser.call(ctx, 'filesThatSet', [nowSet, now.files]).catch(noneIfOverLimit(ctx))
        : [];
    const found = now.files.filter(
      (file) =>
        file.copy && (contents.lacking.some(({ path }) => path === file.path) || setting.includes(file.path)),
    );
    const isFound = ({ path }: { readonly path: string }) => found.some((one) => one.path === path);
    const accepted = await this.#acceptedOf(project);
    // A file that root has accepted can still lack a copy, for another reason.
    const lacking = contents.lacking.flatMap((one) =>
      one.isUntrusted && accepted.includes(one.path)
        ? (now.contents?.lacking ?? []).filter(({ path }) => path === one.path)
        : one,
    );
    return {
      ...deployment,
      unparsedEdits: undefined,
      files: [...files.filter((one) => !isFound(one)), ...found],
      contents: {
        ...contents,
        services: contents.services.filter(({ name }) => !isRemoved(name)),
        ...(found.length > 0 && { copiedPaths: now.contents?.copiedPaths }),
        lacking: lacking.filter((one) => !isFound(one)),
        setVariables: contents.setVariables && [...contents.setVariables, ...nowSet],
        unsetVariables: contents.unsetVariables.filter((name) => !nowSet.includes(name)),
      },
    };
  }

  /** Older containers may come from older files, so what was found for them stays until a file sets it. */
  async #shellVariablesOf(
    ctx: Ctx,
    deployment: Deployment,
    { containers, created, stored }: ContainerChanges,
  ): Promise<Deployment['shellVariables']> {
    const has = (some: readonly SavedContainer[], name: string) =>
      some.some(({ service }) => service === name);
    const earlier = (stored?.deployment.shellVariables ?? []).filter(
      ({ name, service }) =>
        has(containers, service) &&
        !has(created, service) &&
        !deployment.contents?.setVariables?.includes(name),
    );
    const found =
      created.length > 0 && hasComposeFile(deployment) && isParsed(deployment)
        ? await this.#deps.parser
            .call(ctx, 'variablesFromShell', [created, deployment])
            .catch(noneIfOverLimit(ctx))
        : [];
    const all = [...earlier, ...found];
    return all.length > 0 ? all : undefined;
  }

  /** Only the stored definition says how the containers that are gone have used a volume. */
  async #volumesOf(
    ctx: Ctx,
    project: string,
    { present, kept, stored }: VolumeSources,
  ): Promise<SavedVolume[]> {
    const labeled = await this.#deps.engine.labeledVolumes(ctx, project);
    const needed = kept.flatMap(({ spec }) => mountsOf(spec)).map(({ source }) => source);
    // Its backups must fail, and a restore must bring it back. An anonymous volume ends with its container.
    const removed = (stored?.volumes ?? []).filter(
      ({ name, spec }) =>
        spec.Driver === 'local' &&
        needed.includes(name) &&
        !isAnonymousVolume(name) &&
        !present.some((one) => one.name === name),
    );
    const existing = present.flatMap((volume) => {
      if (volume.isMounted || volume.path !== undefined) return volume;
      if (!needed.includes(volume.name)) return labeled.includes(volume.name) ? volume : [];
      const former = stored?.volumes.find(({ name }) => name === volume.name);
      const wasBorrowed = former?.id === null && isOwnDriver(former.spec.Driver ?? '');
      return { ...volume, isMounted: true, id: wasBorrowed ? null : volume.id };
    });
    return [...existing, ...removed];
  }

  async #readDeployment(
    ctx: Ctx,
    project: string,
    stored: Definition | null,
    containers: readonly SavedContainer[],
    asRead: readonly SavedFile[] = [],
  ): Promise<Deployment> {
    const observed = await observeOrigin(ctx, this.#deps.engine, project);
    const { source, home } = observed ??
      stored?.deployment ?? { source: composeSourceOf({}), home: undefined };
    // Compose has just done without a file that is missing now, unless all are gone.
    const present = await this.#read(ctx, project, { source, home, files: [], asRead }, containers);
    const isGone = stored !== null && !hasComposeFile(present);
    const read = isGone
      ? await this.#read(ctx, project, { source, home, files: stored.deployment.files }, containers)
      : present;
    const images = await observeImages(ctx, this.#deps, containers, stored?.deployment.images ?? []);
    return { ...read, home, services: null, volumes: [], images };
  }

  /** A move or a failover has put copies on this host, so they take the place of a home that is lost. */
  async #read(
    ctx: Ctx,
    project: string,
    { source, home, files, asRead }: Origin,
    containers: readonly SavedContainer[],
  ): Promise<ReadFiles> {
    const { engine, node } = this.#deps;
    const mounted = readOnlyPathsOf(containers).filter((one) => engine.pathMounts.at(one) === undefined);
    const request = { source, mounted, more: [], accepted: await this.#acceptedOf(project) };
    const atHome =
      home === undefined || home === node ? null : await readOnOtherHost(ctx, this.#deps, home, request);
    return atHome?.files.some(({ path }) => source.files.includes(path))
      ? atHome
      : this.readHere(ctx, { ...request, project, asRead }, files);
  }
}

function isParsed({ contents }: ReadFiles): boolean {
  return (contents?.unparsed ?? []).length === 0;
}

/** The search for variables of a shell only gives advice, so the definition does without its result. */
function noneIfOverLimit(ctx: Ctx): (reason: unknown) => never[] {
  return (reason) => {
    if (!hasCode(reason, 'invalid_argument')) throw reason;
    ctx.log.warn({ cause: reason.message }, "cannot search a project's files for the variables of a shell");
    return [];
  };
}

interface ContainerChanges {
  /** All that the definition has now. */
  readonly containers: readonly SavedContainer[];
  /** Those that are new since the files were read. */
  readonly created: readonly SavedContainer[];
  readonly stored: Definition | null;
}

interface VolumeSources {
  readonly present: readonly SavedVolume[];
  /** The containers that are gone, and whose services still exist. */
  readonly kept: readonly SavedContainer[];
  readonly stored: Definition | null;
}

interface Origin {
  readonly source: ComposeSource;
  readonly home?: string | undefined;
  /** An earlier reading. */
  readonly files: readonly SavedFile[];
  /** As in `ReadRequest`. */
  readonly asRead?: readonly SavedFile[] | undefined;
}

const readFilesShape = deploymentShape.pick({ source: true, files: true, contents: true });

/** Returns null if that host may not be asked, or is known to be down. */
async function readOnOtherHost(
  ctx: Ctx,
  { config, forwarding, liveness, records }: DefinitionDeps,
  home: string,
  request: ReadRequest,
): Promise<ReadFiles | null> {
  if (!config.clusterApi || !records.isOfCluster(home) || isUnavailable(liveness, home)) return null;
  try {
    return readFilesShape.parse(
      await forwarding.call(ctx, home, { method: 'POST', path: '/v1/projects/read-files' }, request),
    );
  } catch (reason) {
    // Its setting CLUSTER_API is off now.
    if (hasCode(reason, 'invalid_argument')) return null;
    throw reason;
  }
}
