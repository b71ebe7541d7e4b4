/**
 * Stops and replaces the containers that have the local volumes of an import. Docker removes no volume that a container has, and a
 * container keeps the driver of its volume for ever.
 *
 * INVARIANTS
 * - A container is in a file of this host before anything happens to it. The file has its secrets, so only root can read it.
 * - While it is stopped, its restart policy is not `always`: an engine that restarts would start it with the original.
 */
import { mkdir, rm } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../context.js';
import { containersOf, type ContainerSpec } from '../docker/container-spec.js';
import { obstacleOf } from '../docker/container-state.js';
import { AppError, hasCode } from '../errors.js';
import { composeProjectOf } from '../lib/container-labels.js';
import { failPoint } from '../lib/fail-points.js';
import { readJsonFile, syncPath, writeFileAtomic } from '../lib/files.js';
import { asList, asObject, asText, type JsonObject } from '../lib/json.js';
import { few } from '../lib/text.js';
import { rejectUnlessRestartable } from '../operations/stopped-containers.js';
import { startAgain, startContainers, stopContainers, switchRestartPolicies } from '../projects/lifecycle.js';
import { type SavedContainer, savedContainerShape } from '../projects/manifest.js';
import { restoreContainer } from '../projects/replacement.js';
import { inDependencyOrder, isRunning, saveContainer, withNewIds } from '../projects/saved-container.js';
import type { ImportDeps } from './deps.js';
import type { ImportPlan } from './plan.js';

type Deps = Pick<ImportDeps, 'engine' | 'containers' | 'paths'>;

/**
 * Returns the containers that the import has to create again: those that have one of its local volumes, and those that need them.
 * @throws `in_use` if it may not or cannot do that, or if a running container can write to a directory that it imports
 */
export async function findUsers(ctx: Ctx, deps: Deps, plan: ImportPlan): Promise<SavedContainer[]> {
  const { containers, engine } = deps;
  const all: JsonObject[] = [];
  for (const { id } of await containers.containers(ctx)) {
    const inspected = await engine.inspect(ctx, 'containers', id);
    if (inspected !== null) all.push(inspected);
  }
  const users = withDependants(
    all.filter((one) => hasLocalVolume(one, plan)),
    all,
  );
  rejectWriters(
    all.filter((one) => !users.includes(one)),
    plan,
  );
  rejectUnlessRestartable(users.map((one) => ({ name: nameOf(one), obstacle: obstacleOf(one) })));
  if (!plan.recreate) await rejectStrangers(ctx, deps, users, plan);
  return inDependencyOrder(users.map(saveContainer));
}

function nameOf({ Name }: JsonObject): string {
  return asText(Name).replace(/^\//, '');
}

function mountsOf({ Mounts }: JsonObject): JsonObject[] {
  return asList(Mounts).map(asObject);
}

function localNames({ sources }: ImportPlan): string[] {
  return sources.filter(({ local }) => local !== undefined).map(({ name }) => name);
}

function hasLocalVolume(container: JsonObject, plan: ImportPlan): boolean {
  const names = localNames(plan);
  return mountsOf(container).some(({ Driver, Name }) => Driver === 'local' && names.includes(asText(Name)));
}

/** Adds the containers that share a namespace with one of the users, or have a link to it. */
function withDependants(users: readonly JsonObject[], all: readonly JsonObject[]): readonly JsonObject[] {
  const keys = users.flatMap((one) => [asText(one['Id']), nameOf(one), `/${nameOf(one)}`]);
  const more = all.filter(
    (one) => !users.includes(one) && containersOf(one).some((key) => keys.includes(key)),
  );
  return more.length === 0 ? users : withDependants([...users, ...more], all);
}

/** What they write after the comparison would be missing in the new volume. */
function rejectWriters(containers: readonly JsonObject[], { sources }: ImportPlan): void {
  for (const { directory } of sources) {
    const isInside = ({ RW, Source }: JsonObject) =>
      RW === true && `${asText(Source)}/`.startsWith(`${directory}/`);
    const writers = containers.filter((one) => isRunning(one) && mountsOf(one).some(isInside));
    if (writers.length > 0)
      throw new AppError(
        'in_use',
        `${directory} is in use by ${few(writers.map(nameOf))}: stop the containers first`,
      );
  }
}

async function rejectStrangers(
  ctx: Ctx,
  { engine }: Deps,
  users: readonly JsonObject[],
  plan: ImportPlan,
): Promise<void> {
  const strangers: string[] = [];
  for (const user of users) {
    const project = await composeProjectOf(user, (id) => engine.inspect(ctx, 'images', id));
    if (project !== plan.project) strangers.push(nameOf(user));
  }
  if (strangers.length === 0) return;
  throw new AppError(
    'in_use',
    `Docker cannot replace volume ${few(localNames(plan))} while a container has it, even a stopped one: ${few(strangers, 10)}. ` +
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
    this.#file = path.join(deps.paths.imports, `${operation}.json`);
  }

  /**
   * Stops the containers, also those that somebody has created or started since the last call.
   * @param removed what to do with those that no longer exist: before `remove`, only their user can have removed them
   * @throws what `findUsers` throws
   */
  async stop(ctx: Ctx, removed: 'forget' | 'keep'): Promise<void> {
    const { engine } = this.#deps;
    const [known, found] = [await this.#read(), await findUsers(ctx, this.#deps, this.#plan)];
    const present: SavedContainer[] = [];
    for (const now of found) {
      const before = known.find(({ id }) => id === now.id) ?? (await this.#withCopiedFiles(ctx, now));
      present.push({ ...before, wasRunning: before.wasRunning || now.wasRunning });
    }
    const gone = known.filter(({ name }) => removed === 'keep' && found.every((one) => one.name !== name));
    await this.#write(inDependencyOrder([...gone, ...present]));
    await switchRestartPolicies(ctx, engine, found, 'off');
    await stopContainers(
      ctx,
      engine,
      found.filter(({ wasRunning }) => wasRunning),
    );
  }

  /** Removes the stopped containers. Their anonymous volumes stay. */
  async remove(ctx: Ctx): Promise<void> {
    for (const { id } of (await this.#read()).toReversed()) {
      await this.#deps.engine.remove(ctx, 'containers', id);
      await failPoint('after import has removed a container');
    }
  }

  /**
   * Creates the removed containers again, and starts those that ran.
   * @throws `conflict` if that fails for one, after it has tried all
   */
  async createAndStart(ctx: Ctx): Promise<void> {
    const newIds = new Map<string, string>();
    const problems: string[] = [];
    const containers = await this.#read();
    for (const container of containers) {
      try {
        newIds.set(container.id, await this.#create(ctx, container, newIds));
      } catch (reason) {
        problems.push(`${finalErrorOf(ctx, reason).message}. Its configuration is in ${this.#file}`);
      }
    }
    const isComplete = problems.length === 0;
    const created = containers.filter(({ id }) => newIds.has(id));
    await startContainers(ctx, this.#deps.engine, created).catch((reason: unknown) => {
      problems.push(finalErrorOf(ctx, reason).message);
    });
    if (isComplete) await this.#write([]);
    if (problems.length > 0)
      throw new AppError('conflict', `the data is imported. But ${problems.join('. Also, ')}`);
  }

  /** Undoes `stop`. */
  async resume(ctx: Ctx): Promise<void> {
    const containers = await this.#read();
    await switchRestartPolicies(ctx, this.#deps.engine, containers, 'on');
    const failure = await startAgain(ctx, this.#deps.engine, containers).catch((reason: unknown) =>
      finalErrorOf(ctx, reason),
    );
    await this.#write([]);
    if (failure) throw failure;
  }

  /** The tag may mean a newer image by now. An import neither updates the container nor takes the tag back. */
  async #create(ctx: Ctx, container: SavedContainer, newIds: ReadonlyMap<string, string>): Promise<string> {
    const { id, reference } = container.image;
    const tagged = await this.#deps.engine.inspect(ctx, 'images', reference);
    const image = { id, reference: tagged?.['Id'] === id ? reference : id };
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

  async #read(): Promise<SavedContainer[]> {
    const file = this.#deps.paths.view(this.#file);
    return (await readJsonFile(file, z.array(savedContainerShape), `${this.#file} is damaged`)) ?? [];
  }

  async #write(containers: readonly SavedContainer[]): Promise<void> {
    const file = this.#deps.paths.view(this.#file);
    if (containers.length === 0) return rm(file, { force: true });
    const made = await mkdir(path.dirname(file), { recursive: true, mode: 0o700 });
    if (made !== undefined) await syncPath(path.dirname(made));
    await writeFileAtomic(file, JSON.stringify(containers));
  }
}

/** Returns the error, or throws it if another attempt may succeed. */
function finalErrorOf(ctx: Ctx, reason: unknown): AppError {
  if (ctx.signal.aborted || hasCode(reason, 'unavailable', 'deadline_exceeded')) throw reason;
  return AppError.from(reason);
}

/** Docker refuses a container that asks for another driver than its volume has. */
function withoutLocalDriver(spec: ContainerSpec, names: readonly string[]): ContainerSpec {
  const hostConfig = asObject(spec['HostConfig']);
  const Mounts = mountsOf(hostConfig).map((mount) =>
    names.includes(asText(mount['Source']))
      ? { ...mount, VolumeOptions: { ...asObject(mount['VolumeOptions']), DriverConfig: undefined } }
      : mount,
  );
  const VolumeDriver = hostConfig['VolumeDriver'] === 'local' ? '' : hostConfig['VolumeDriver'];
  return { ...spec, HostConfig: { ...hostConfig, Mounts, VolumeDriver } };
}
