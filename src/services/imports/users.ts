/**
 * Stops the containers that use the sources of an import, and recreates those with one of its local volumes.
 * Docker cannot remove a volume that a container uses, and a container never changes the driver of its
 * volume.
 */
import type { Ctx } from '../../context.js';
import { type DockerClient, inspectContainers } from '../../docker/client.js';
import { mountsOf, usedContainersOf } from '../../docker/container-spec.js';
import { restartBlockerOf } from '../../docker/container-state.js';
import { nameOf } from '../../docker/containers.js';
import type { Container, ContainerSpec, ContainerSummary, Mount } from '../../docker/shapes.js';
import { AppError, isTemporary } from '../../errors.js';
import { composeProjectOf, isOwnContainer } from '../../docker/container-labels.js';
import { failPoint } from '../../lib/fail-points.js';
import { isWithin } from '../../lib/paths.js';
import { few } from '../../lib/text.js';
import {
  inDependencyOrder,
  isRunning,
  saveContainer,
  type SavedContainer,
  withDependantsOf,
} from '../../docker/saved-container.js';
import { readCopiedFiles } from '../../docker/copied-files.js';
import type { OperationContainers } from '../../operations/suspension/operation-containers.js';
import { rejectUnlessRestartable } from '../../operations/suspension/suspensions.js';
import { boundDirectoryOf, type ImportPlan, type Source } from './plan.js';

/** The containers of the users of this host. */
interface HostContainers {
  /** Those that have a source of the import, and those that need them. */
  readonly users: readonly Container[];
  readonly others: readonly ContainerSummary[];
}

/** A container as the engine lists or inspects it. */
export type WithMounts = Pick<Container, 'Mounts'>;

/**
 * By engine: the IDs of the containers that use no other one. That never changes, and only an inspection
 * shows it. An import asks several times while its containers are stopped, and a host can have hundreds.
 */
const independent = new WeakMap<DockerClient, ReadonlySet<string>>();

/**
 * Returns the containers that the import has to stop: those that have one of its sources, and those that
 * need them.
 * @throws `in_use` if it may not or cannot do that, or if a running container can write to a directory that
 * it imports
 */
export async function findUsers(ctx: Ctx, engine: DockerClient, plan: ImportPlan): Promise<SavedContainer[]> {
  const { users, others } = await inspectUsers(ctx, engine, (one) => hasSource(one, plan));
  await rejectWriters(ctx, engine, others, plan);
  const saved = saveAll(users);
  if (!plan.recreate) await rejectForeignContainers(ctx, engine, users, plan);
  return saved;
}

export async function inspectUsers(
  ctx: Ctx,
  engine: DockerClient,
  isUser: (container: WithMounts) => boolean,
): Promise<HostContainers> {
  // A job of an earlier process may still have a local volume.
  const listed = (await engine.list(ctx, 'containers')).filter((one) => !isOwnContainer(one));
  const known = listed.map(({ Id }) => Id).filter((id) => independent.get(engine)?.has(id));
  const ids = listed.filter((one) => isUser(one) || !known.includes(one.Id)).map(({ Id }) => Id);
  const inspected = await inspectContainers(ctx, engine, ids);
  const learned = inspected.filter((one) => usedContainersOf(one).length === 0).map(({ Id }) => Id);
  independent.set(engine, new Set([...known, ...learned]));

  const users = withDependants(inspected.filter(isUser), inspected);
  return { users, others: listed.filter((one) => !users.some(({ Id }) => Id === one.Id)) };
}

/** @throws `in_use` if one of them could not be started again */
export function saveAll(users: readonly Container[]): SavedContainer[] {
  rejectUnlessRestartable(users.map((one) => ({ name: nameOf(one), blocker: restartBlockerOf(one) })));
  return inDependencyOrder(users.map(saveContainer));
}

/** Returns the containers that are created again if these volumes change their driver. */
export function replacedAmong(
  users: readonly SavedContainer[],
  volumes: readonly string[],
): SavedContainer[] {
  const hasVolume = ({ spec }: SavedContainer) =>
    mountsOf(spec).some(({ source }) => volumes.includes(source));
  return inDependencyOrder(withDependantsOf(users.filter(hasVolume), users));
}

export function localNames({ sources }: ImportPlan): string[] {
  return sources.filter(({ local }) => local !== undefined).map(({ name }) => name);
}

export function hasSource(container: WithMounts, plan: ImportPlan): boolean {
  const names = localNames(plan);
  const paths = plan.sources.flatMap(({ atPath, directory }) => (atPath ? [directory, atPath.named] : []));
  return container.Mounts.some(
    ({ Driver, Name, Source, Type }) =>
      (Driver === 'local' && names.includes(Name)) ||
      (Type === 'bind' && paths.some((path) => isWithin(Source, path))),
  );
}

/** Adds the containers that share a namespace with one of the users, or have a link to it. */
function withDependants(users: readonly Container[], all: readonly Container[]): readonly Container[] {
  const keys = users.flatMap((one) => [one.Id, nameOf(one), `/${nameOf(one)}`]);
  const more = all.filter(
    (one) => !users.includes(one) && usedContainersOf(one).some((key) => keys.includes(key)),
  );
  return more.length === 0 ? users : withDependants([...users, ...more], all);
}

/**
 * Rejects other containers that can write to a source. What they write after the comparison would be lost.
 */
async function rejectWriters(
  ctx: Ctx,
  engine: DockerClient,
  containers: readonly ContainerSummary[],
  { sources }: ImportPlan,
): Promise<void> {
  const volumes = await engine.list(ctx, 'volumes');
  const pathOf = ({ Name, Source }: Mount) => {
    const volume = volumes.find((one) => one.Name === Name);
    if (volume === undefined) return Source;
    const bound = volume.Driver === 'local' ? boundDirectoryOf(volume) : null;
    // A list of containers can leave out the source of a volume.
    return bound ?? (Source || volume.Mountpoint);
  };
  for (const source of sources) {
    const { directory } = source;
    const canWrite = (mount: Mount) => mount.RW && reaches(pathOf(mount), source);
    const ids = containers.filter((one) => one.Mounts.some(canWrite)).map(({ Id }) => Id);
    // Unlike the list, an inspection waits for a start in progress.
    const writers = (await inspectContainers(ctx, engine, ids)).filter((one) => isRunning(one));
    if (writers.length > 0)
      throw new AppError(
        'in_use',
        `${directory} is in use by ${few(writers.map(nameOf))}: stop the containers first`,
      );
  }
}

/**
 * True if a mount of this path gives access to the files. It ignores mounts of `/` or of Docker's directory,
 * which host tools such as monitors use without writing there. For a renamed directory, it ignores all above
 * it, because a manager such as Dockge mounts the directory of all projects.
 */
function reaches(mounted: string, { atPath, directory, keptAs }: Source): boolean {
  if (isWithin(mounted, directory)) return true;
  const staysInUse = (keptAs ?? atPath) === undefined;
  return staysInUse && mounted !== '/' && isWithin(directory, mounted);
}

async function rejectForeignContainers(
  ctx: Ctx,
  engine: DockerClient,
  users: readonly Container[],
  plan: ImportPlan,
): Promise<void> {
  const foreign: string[] = [];
  for (const user of users) {
    const project = await composeProjectOf(user, (id) => engine.inspect(ctx, 'images', id));
    if (project !== plan.project) foreign.push(nameOf(user));
  }
  if (foreign.length === 0) return;
  if (plan.project !== undefined)
    throw new AppError(
      'in_use',
      `containers outside of project ${plan.project} need its containers or its data, which a conversion stops: remove ${few(foreign, 10)} first, or use --keep`,
    );
  throw new AppError(
    'in_use',
    `Docker cannot replace volume ${few(localNames(plan))} while a container has it, even a stopped one: ${few(foreign, 10)}. ` +
      'Use --recreate: the containers are then created again, and lose their logs. For Compose, use "docker openebs project protect"',
  );
}

/**
 * The containers that an operation stops, and creates again if a volume changes its driver. Each method can
 * be repeated.
 */
export class RecreatedUsers {
  readonly #engine: DockerClient;
  readonly #containers: OperationContainers;
  readonly #copiedPaths: ImportPlan['copiedPaths'];

  constructor(engine: DockerClient, containers: OperationContainers, copiedPaths: ImportPlan['copiedPaths']) {
    this.#engine = engine;
    this.#containers = containers;
    this.#copiedPaths = copiedPaths;
  }

  /** Also removes their restart policies, because a restarted engine would start them on the original. */
  async suspend(ctx: Ctx, users: readonly SavedContainer[], danger?: string): Promise<void> {
    const known = await this.#containers.list(ctx);
    const all: SavedContainer[] = [];
    // The engine mounts the volumes of a container to read its files, and the originals may be aside by now.
    for (const user of users)
      all.push(known.some(({ id }) => id === user.id) ? user : await this.#withCopiedFiles(ctx, user));
    await this.#containers.suspend(ctx, all, { withoutRestart: all, danger });
  }

  /** Does ahead what can fail in `remove`, while the operation can still be undone. */
  async keepFiles(ctx: Ctx, volumes: readonly string[]): Promise<void> {
    await this.#containers.keepFiles(ctx, replacedAmong(await this.#containers.list(ctx), volumes));
  }

  /**
   * Suspends these containers too. Then it removes all that have one of the volumes, and those that need
   * them. Their anonymous volumes stay. Resuming creates them again, with their own files.
   */
  async remove(ctx: Ctx, users: readonly SavedContainer[], volumes: readonly string[]): Promise<void> {
    await this.suspend(ctx, users);
    const replaced = replacedAmong(await this.#containers.list(ctx), volumes);
    if (replaced.length === 0) return;
    await this.#containers.keepFiles(ctx, replaced);
    const successors = replaced.map((one) => ({ ...one, spec: withoutLocalDriver(one.spec, volumes) }));
    await this.#containers.replaceSome(ctx, successors);
    for (const { id } of replaced.toReversed()) {
      await this.#engine.remove(ctx, 'containers', id);
      await failPoint('after import has removed a container');
    }
  }

  async #withCopiedFiles(ctx: Ctx, container: SavedContainer): Promise<SavedContainer> {
    const paths = new Map(Object.entries(this.#copiedPaths)).get(container.service) ?? [];
    return { ...container, copiedFiles: await readCopiedFiles(ctx, this.#engine, container, paths) };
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
