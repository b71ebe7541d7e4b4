/**
 * Keeps what each `up` of a protected project has created, until the definition has it. On a busy host, a
 * capture can take longer than the user needs to edit the files and to run the next `up`. So this reads the
 * files and the containers at Docker's events, without waiting for anything else.
 */
import type { Ctx } from '../../../context.js';
import type { SavedFile } from '../../../dataplane/user-files/shapes.js';
import { hasOwnComposeLabels } from '../../../docker/container-labels.js';
import { networksOf, volumesOf } from '../../../docker/container-spec.js';
import { inDependencyOrder, saveContainer, type SavedContainer } from '../../../docker/saved-container.js';
import type { Core } from '../../core.js';
import type { Definition, ProjectObjects } from '../model/definition.js';
import { settledContainers } from '../updates/former-containers.js';
import { MAX_BYTES } from './reader.js';
import { withSecrets } from './secrets.js';

/** The containers that Docker has created before it started any of them. */
interface Batch {
  /** By ID: the container at its start. Null until then, and if the engine did not answer. */
  readonly containers: Map<string, Promise<SavedContainer | null> | null>;
  files: Promise<SavedFile[]>;
  isReading: boolean;
  hasStarted: boolean;
}

/** An `up` that another one has followed before the definition had its containers. */
export interface Overtaken {
  readonly containers: readonly SavedContainer[];
  readonly files: readonly SavedFile[];
}

export class Creations {
  readonly #deps: Pick<Core, 'engine' | 'node' | 'userDisk'>;
  /** By project, the oldest first. */
  readonly #batches = new Map<string, readonly Batch[]>();

  constructor(deps: Pick<Core, 'engine' | 'node' | 'userDisk'>) {
    this.#deps = deps;
  }

  /** @param known says which files to read */
  noteCreation(ctx: Ctx, known: Definition, id: string): void {
    const batch = this.#openBatch(known.project);
    batch.containers.set(id, null);
    if (batch.isReading) return;
    batch.isReading = true;
    batch.files = this.#readFiles(ctx, known).finally(() => {
      batch.isReading = false;
    });
  }

  /**
   * Only now does a container have its name, its secrets and all its networks.
   * @param known says which secrets to read
   */
  noteStart(ctx: Ctx, known: Definition, id: string): void {
    const batch = this.#batchesOf(known.project).find(({ containers }) => containers.get(id) === null);
    if (batch === undefined) return;
    batch.hasStarted = true;
    batch.containers.set(
      id,
      this.#inspect(ctx, known, id).catch(() => null),
    );
  }

  /**
   * Observes the project, and calls `catchUp` for each earlier `up` that the observation would hide, in
   * order. Call it with the lock of the project's definition.
   */
  async observe(
    project: string,
    observeNow: () => Promise<ProjectObjects>,
    catchUp: (overtaken: Overtaken, present: ProjectObjects) => Promise<void>,
  ): Promise<ProjectObjects> {
    const before = this.#batchesOf(project);
    const present = await observeNow();
    const batches = this.#batchesOf(project);
    const exists = ({ containers }: Batch) => present.containers.some(({ id }) => containers.has(id));
    const newest = batches.findLastIndex(exists);
    for (const [index, batch] of batches.entries()) {
      if (index >= newest && (exists(batch) || !before.includes(batch))) break;
      const inspected = await Promise.all([...batch.containers.values()].flatMap((one) => one ?? []));
      await catchUp({ containers: inspected.flatMap((one) => one ?? []), files: await batch.files }, present);
      this.#keepOnly(project, (one) => one !== batch);
    }
    return present;
  }

  /** Returns the files from which Compose has created all of these containers, as far as they are known. */
  async filesOf(project: string, created: readonly SavedContainer[]): Promise<readonly SavedFile[]> {
    const hasAll = ({ containers }: Batch) => created.every(({ id }) => containers.has(id));
    return created.length > 0 ? ((await this.#batchesOf(project).find(hasAll)?.files) ?? []) : [];
  }

  /** Returns the secrets that a new container had at its start, so that no capture reads them again. */
  async secretsOf(project: string, id: string): Promise<SavedContainer['copiedFiles']> {
    const batch = this.#batchesOf(project).find(({ containers }) => containers.has(id));
    return (await batch?.containers.get(id))?.copiedFiles ?? [];
  }

  /** Call it when the stored definition has these containers. */
  noteCaptured({ containers, project }: Definition): void {
    for (const batch of this.#batchesOf(project))
      for (const { id } of containers) batch.containers.delete(id);
    this.#keepOnly(project, (batch) => batch.containers.size > 0);
  }

  #openBatch(project: string): Batch {
    const batches = this.#batchesOf(project);
    const last = batches.at(-1);
    if (last?.hasStarted === false) return last;
    const batch = { containers: new Map(), files: Promise.resolve([]), isReading: false, hasStarted: false };
    this.#batches.set(project, [...batches, batch]);
    return batch;
  }

  #batchesOf(project: string): readonly Batch[] {
    return this.#batches.get(project) ?? [];
  }

  #keepOnly(project: string, stays: (batch: Batch) => boolean): void {
    const batches = this.#batchesOf(project).filter(stays);
    if (batches.length > 0) this.#batches.set(project, batches);
    else this.#batches.delete(project);
  }

  /** The capture reads the others, and reports a failure. */
  async #readFiles(ctx: Ctx, { deployment: { files, home } }: Definition): Promise<SavedFile[]> {
    const { node, userDisk } = this.#deps;
    if (home !== undefined && home !== node) return [];
    const known = files.filter(({ copy, mount }) => copy !== null && mount === undefined);
    const read = known.map(({ path }) => userDisk.readFile(ctx, path, MAX_BYTES).catch(() => null));
    return (await Promise.all(read)).flatMap((file) => (file?.copy ? file : []));
  }

  async #inspect(ctx: Ctx, { deployment }: Definition, id: string): Promise<SavedContainer | null> {
    const { engine } = this.#deps;
    const inspected = await engine.inspect(ctx, 'containers', id);
    const inspectImage = (image: string) => engine.inspect(ctx, 'images', image);
    return inspected && (await hasOwnComposeLabels(inspected, inspectImage))
      ? withSecrets(ctx, engine, saveContainer(inspected), { deployment })
      : null;
  }
}

/**
 * Returns the definition that a project had after an overtaken `up`. A container that was removed before its
 * secrets could be read has those of the former one.
 */
export function definitionAfter(
  stored: Definition,
  { containers, files }: Overtaken,
  present: ProjectObjects,
): Definition {
  const former = settledContainers(stored);
  const formerOf = ({ name }: SavedContainer) => former.find((one) => one.name === name);
  const created = containers.map((one) =>
    one.copiedFiles.length > 0 ? one : { ...one, copiedFiles: formerOf(one)?.copiedFiles ?? [] },
  );
  const isReplaced = ({ name }: SavedContainer) => containers.some((one) => one.name === name);
  const added = <Item extends { readonly name: string }>(
    known: readonly Item[],
    existing: readonly Item[],
    used: readonly string[],
  ) => existing.filter(({ name }) => used.includes(name) && !known.some((one) => one.name === name));
  const networks = created.flatMap(({ spec }) => networksOf(spec));
  const volumes = created.flatMap(({ spec }) => volumesOf(spec));
  const newer = (file: SavedFile) => files.find(({ path }) => path === file.path) ?? file;
  return {
    ...stored,
    containers: inDependencyOrder([...former.filter((one) => !isReplaced(one)), ...created]),
    networks: [...stored.networks, ...added(stored.networks, present.networks, networks)],
    volumes: [...stored.volumes, ...added(stored.volumes, present.volumes, volumes)],
    deployment: { ...stored.deployment, files: stored.deployment.files.map(newer) },
  };
}
