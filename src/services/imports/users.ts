/**
 * Stops and replaces the containers that have the local volumes of an import. Docker removes no volume that a container has, and a
 * container keeps the driver of its volume for ever.
 *
 * INVARIANTS
 * - A container is in a file of this host before anything happens to it. The file has its secrets, so only root can read it.
 * - While it is stopped, its restart policy is not `always`: an engine that restarts would start it with the original.
 * - A container that ran comes back, also if it was removed meanwhile: a prune takes it, and its networks, because the import stopped it.
 */
import { mkdir, rm } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { containersOf, networksOf } from '../../docker/container-spec.js';
import { obstacleOf } from '../../docker/container-state.js';
import { nameOf } from '../../docker/containers.js';
import type { Container, ContainerSpec, Mount } from '../../docker/shapes.js';
import { AppError, isTemporary } from '../../errors.js';
import { composeProjectOf, isOwnContainer } from '../../docker/container-labels.js';
import { failPoint } from '../../lib/fail-points.js';
import { readJsonFile, syncPath, writeFileAtomic } from '../../lib/files.js';
import { few } from '../../lib/text.js';
import { rejectUnlessRestartable } from '../../operations/stopped-containers.js';
import { startContainers, stopContainers, switchRestartPolicies } from '../projects/lifecycle.js';
import { type SavedContainer, savedContainerShape, savedNetworkShape } from '../projects/manifest.js';
import { observeNetwork } from '../projects/observation.js';
import { createNetworks, restoreContainer } from '../projects/replacement.js';
import { inDependencyOrder, isRunning, saveContainer, withNewIds } from '../projects/saved-container.js';
import type { ImportDeps } from './deps.js';
import { boundDirectoryOf, type ImportPlan, type Source } from './plan.js';

/** Has a file for each import that has stopped containers, with their configuration. */
export const IMPORTS_DIRECTORY = 'imports';

type Deps = Pick<ImportDeps, 'engine' | 'paths'>;

const savedShape = z.object({
  containers: z.array(savedContainerShape),
  networks: z.array(savedNetworkShape),
});

/** What the file of an import has. */
type Saved = z.infer<typeof savedShape>;

const NOTHING: Saved = { containers: [], networks: [] };

/** The inspected containers of this host. */
interface HostContainers {
  /** Those that have a local volume of the import, and those that need them. */
  readonly users: readonly Container[];
  readonly others: readonly Container[];
}

/**
 * Returns the containers that the import has to create again: those that have one of its local volumes, and those that need them.
 * @throws `in_use` if it may not or cannot do that, or if a running container can write to a directory that it imports
 */
export async function findUsers(ctx: Ctx, deps: Deps, plan: ImportPlan): Promise<SavedContainer[]> {
  const { users, others } = await inspectAll(ctx, deps, plan);
  await rejectWriters(ctx, deps, others, plan);
  const saved = saveAll(users);
  if (!plan.recreate) await rejectForeignContainers(ctx, deps, users, plan);
  return saved;
}

async function inspectAll(ctx: Ctx, { engine }: Deps, plan: ImportPlan): Promise<HostContainers> {
  const all: Container[] = [];
  for (const { id } of await engine.userContainers(ctx)) {
    const inspected = await engine.inspect(ctx, 'containers', id);
    // A job of an earlier process may still have a local volume.
    if (inspected !== null && !isOwnContainer(inspected)) all.push(inspected);
  }
  const users = withDependants(
    all.filter((one) => hasLocalVolume(one, plan)),
    all,
  );
  return { users, others: all.filter((one) => !users.includes(one)) };
}

function saveAll(users: readonly Container[]): SavedContainer[] {
  rejectUnlessRestartable(users.map((one) => ({ name: nameOf(one), obstacle: obstacleOf(one) })));
  return inDependencyOrder(users.map(saveContainer));
}

function localNames({ sources }: ImportPlan): string[] {
  return sources.filter(({ local }) => local !== undefined).map(({ name }) => name);
}

function hasLocalVolume(container: Container, plan: ImportPlan): boolean {
  const names = localNames(plan);
  return container.Mounts.some(({ Driver, Name }) => Driver === 'local' && names.includes(Name));
}

/** Adds the containers that share a namespace with one of the users, or have a link to it. */
function withDependants(users: readonly Container[], all: readonly Container[]): readonly Container[] {
  const keys = users.flatMap((one) => [one.Id, nameOf(one), `/${nameOf(one)}`]);
  const more = all.filter(
    (one) => !users.includes(one) && containersOf(one).some((key) => keys.includes(key)),
  );
  return more.length === 0 ? users : withDependants([...users, ...more], all);
}

/** What they write after the comparison would be missing in the new volume. */
async function rejectWriters(
  ctx: Ctx,
  { engine }: Deps,
  containers: readonly Container[],
  { sources }: ImportPlan,
): Promise<void> {
  const volumes = await engine.list(ctx, 'volumes');
  const pathOf = ({ Name, Source }: Mount) => {
    const volume = volumes.find((one) => one.Name === Name && one.Driver === 'local');
    return (volume && boundDirectoryOf(volume)) ?? Source;
  };
  const running = containers.filter((one) => isRunning(one));
  for (const source of sources) {
    const { directory } = source;
    const canWrite = (mount: Mount) => mount.RW && reaches(pathOf(mount), source);
    const writers = running.filter((one) => one.Mounts.some(canWrite));
    if (writers.length > 0)
      throw new AppError(
        'in_use',
        `${directory} is in use by ${few(writers.map(nameOf))}: stop the containers first`,
      );
  }
}

/**
 * True if a mount of this path gives access to the files. Tools for the whole host mount `/` or Docker's directory, and are not
 * what writes there.
 */
function reaches(mounted: string, { directory, keptAs }: Source): boolean {
  const isInside = (inner: string, outer: string) => `${inner}/`.startsWith(`${outer}/`);
  if (isInside(mounted, directory)) return true;
  return keptAs === undefined && !['', '/'].includes(mounted) && isInside(directory, mounted);
}

async function rejectForeignContainers(
  ctx: Ctx,
  { engine }: Deps,
  users: readonly Container[],
  plan: ImportPlan,
): Promise<void> {
  const foreign: string[] = [];
  for (const user of users) {
    const project = await composeProjectOf(user, (id) => engine.inspect(ctx, 'images', id));
    if (project !== plan.project) foreign.push(nameOf(user));
  }
  if (foreign.length === 0) return;
  throw new AppError(
    'in_use',
    `Docker cannot replace volume ${few(localNames(plan))} while a container has it, even a stopped one: ${few(foreign, 10)}. ` +
      'Use --recreate: the containers then lose their logs, and the files outside of their volumes. For Compose, use "docker openebs project import"',
  );
}

/** The containers of one import. Each method can be repeated. */
export class ImportUsers {
  readonly #deps: Deps;
  readonly #plan: ImportPlan;
  /** A path on the host. */
  readonly #file: string;

  /** @param operation the ID of the import */
  constructor(deps: Deps, plan: ImportPlan, operation: string) {
    this.#deps = deps;
    this.#plan = plan;
    this.#file = path.join(deps.paths.state, IMPORTS_DIRECTORY, `${operation}.json`);
  }

  /**
   * Stops the containers, also those that somebody has created or started since the last call.
   * @throws what `findUsers` throws
   */
  async stop(ctx: Ctx): Promise<void> {
    await this.#stop(ctx, await findUsers(ctx, this.#deps, this.#plan), ({ wasRunning }) => wasRunning);
  }

  /** Stops and removes the containers, also others that have come since `stop`: the import must go on. Their anonymous volumes stay. */
  async remove(ctx: Ctx): Promise<void> {
    const { users } = await inspectAll(ctx, this.#deps, this.#plan);
    await this.#stop(ctx, saveAll(users), () => true);
    for (const { id } of (await this.#read()).containers.toReversed()) {
      await this.#deps.engine.remove(ctx, 'containers', id);
      await failPoint('after import has removed a container');
    }
  }

  /**
   * Creates the removed containers again, and starts those that ran.
   * @throws `conflict` if that fails for one, after it has tried all
   */
  async createAndStart(ctx: Ctx): Promise<void> {
    const problems = await this.#recreateAndStart(ctx, await this.#read());
    if (problems !== '') throw new AppError('conflict', `the data is imported. But ${problems}`);
  }

  /**
   * Undoes `stop`.
   * @throws what `createAndStart` throws
   */
  async resume(ctx: Ctx): Promise<void> {
    const saved = await this.#read();
    await switchRestartPolicies(ctx, this.#deps.engine, saved.containers, 'on');
    const containers: SavedContainer[] = [];
    for (const one of saved.containers)
      if (one.wasRunning || (await this.#exists(ctx, one))) containers.push(one);
    const problems = await this.#recreateAndStart(ctx, { ...saved, containers });
    if (problems !== '') throw new AppError('conflict', problems);
  }

  /** @param isWanted whether a saved container that is no longer among the found ones stays in the file */
  async #stop(
    ctx: Ctx,
    found: readonly SavedContainer[],
    isWanted: (container: SavedContainer) => boolean,
  ): Promise<void> {
    const { engine } = this.#deps;
    const known = await this.#read();
    const containers: SavedContainer[] = [];
    for (const gone of known.containers.filter(({ id }) => found.every((one) => one.id !== id)))
      if (isWanted(gone) && !(await this.#isReplaced(ctx, gone))) containers.push(gone);
    for (const now of found) {
      const before =
        known.containers.find(({ id }) => id === now.id) ?? (await this.#withCopiedFiles(ctx, now));
      containers.push({ ...before, wasRunning: before.wasRunning || now.wasRunning });
    }
    const networks = new Map(known.networks.map((one) => [one.name, one]));
    for (const key of new Set(found.flatMap(({ spec }) => networksOf(spec))))
      for (const one of await observeNetwork(ctx, this.#deps, key)) networks.set(one.name, one);
    await this.#write({ containers: inDependencyOrder(containers), networks: [...networks.values()] });
    await switchRestartPolicies(ctx, engine, found, 'off');
    await stopContainers(
      ctx,
      engine,
      found.filter(({ wasRunning }) => wasRunning),
    );
  }

  /** Creates what is missing, and starts the containers that ran. Returns what has failed, or an empty text. */
  async #recreateAndStart(ctx: Ctx, { containers, networks }: Saved): Promise<string> {
    const newIds = new Map<string, string>();
    const problems: string[] = [];
    const note = (reason: unknown) => problems.push(finalErrorOf(ctx, reason).message);
    await createNetworks(ctx, this.#deps, networks).catch(note);
    for (const container of containers) {
      try {
        const exists = await this.#exists(ctx, container);
        newIds.set(container.id, exists ? container.id : await this.#create(ctx, container, newIds));
      } catch (reason) {
        problems.push(`${finalErrorOf(ctx, reason).message}. Its configuration is in ${this.#file}`);
      }
    }
    const isComplete = problems.length === 0;
    const created = containers.filter(({ id }) => newIds.has(id));
    await startContainers(ctx, this.#deps.engine, created).catch(note);
    if (isComplete) await this.#write(NOTHING);
    return problems.join('. Also, ');
  }

  async #exists(ctx: Ctx, { id }: SavedContainer): Promise<boolean> {
    return (await this.#deps.engine.inspect(ctx, 'containers', id)) !== null;
  }

  /** True if another container has its name now. */
  async #isReplaced(ctx: Ctx, { id, name }: SavedContainer): Promise<boolean> {
    const namesake = await this.#deps.engine.inspect(ctx, 'containers', name);
    return namesake !== null && namesake.Id !== id;
  }

  /** The tag may mean a newer image by now. An import neither updates the container nor takes the tag back. */
  async #create(ctx: Ctx, container: SavedContainer, newIds: ReadonlyMap<string, string>): Promise<string> {
    const { id, reference } = container.image;
    const tagged = await this.#deps.engine.inspect(ctx, 'images', reference);
    const image = { id, reference: tagged?.Id === id ? reference : id };
    const spec = withoutLocalDriver(withNewIds(container.spec, newIds), localNames(this.#plan));
    return restoreContainer(ctx, this.#deps, { ...container, image, spec });
  }

  async #withCopiedFiles(ctx: Ctx, container: SavedContainer): Promise<SavedContainer> {
    const copiedFiles: SavedContainer['copiedFiles'] = [];
    for (const file of new Map(Object.entries(this.#plan.copiedPaths)).get(container.service) ?? []) {
      const archive = await this.#deps.engine.readFile(ctx, container.id, file);
      if (archive) copiedFiles.push({ path: file, base64: archive.toString('base64') });
    }
    return { ...container, copiedFiles };
  }

  async #read(): Promise<Saved> {
    const file = this.#deps.paths.view(this.#file);
    return (await readJsonFile(file, savedShape, `${this.#file} is damaged`)) ?? NOTHING;
  }

  async #write(saved: Saved): Promise<void> {
    const file = this.#deps.paths.view(this.#file);
    if (saved.containers.length === 0) return rm(file, { force: true });
    const made = await mkdir(path.dirname(file), { recursive: true, mode: 0o700 });
    if (made !== undefined) await syncPath(path.dirname(made));
    await writeFileAtomic(file, JSON.stringify(saved));
  }
}

/** Returns the error, or throws it if another attempt may succeed. */
export function finalErrorOf(ctx: Ctx, reason: unknown): AppError {
  if (ctx.signal.aborted || isTemporary(reason)) throw reason;
  return AppError.from(reason);
}

/** Docker refuses a container that asks for another driver than its volume has. */
function withoutLocalDriver(spec: ContainerSpec, names: readonly string[]): ContainerSpec {
  const hostConfig = spec.HostConfig ?? {};
  const Mounts = (hostConfig.Mounts ?? []).map((mount) =>
    names.includes(mount.Source ?? '')
      ? { ...mount, VolumeOptions: { ...mount.VolumeOptions, DriverConfig: undefined } }
      : mount,
  );
  const VolumeDriver = hostConfig.VolumeDriver === 'local' ? '' : hostConfig.VolumeDriver;
  return { ...spec, HostConfig: { ...hostConfig, Mounts, VolumeDriver } };
}
