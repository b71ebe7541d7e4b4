/**
 * Compares the role containers of this host with what the Docker engine knows of them, and with the current
 * image.
 */
import { stat } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import type { Engine } from '../../docker/engine.js';
import { AppError } from '../../errors.js';
import { ASLEEP } from '../../docker/container-labels.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import { unlessMissing } from '../../lib/files.js';
import type { HostPaths } from '../host-paths.js';
import { JOB_PREFIX } from '../jobs/container-jobs.js';
import { type RoleContainers, GROWER_PREFIX, parseRoleName } from './role-container.js';

export interface ForgottenWatchDeps {
  readonly engine: Pick<Engine, 'answers' | 'ownContainers'>;
  readonly roles: Pick<RoleContainers, 'list' | 'observe' | 'noteForgotten'>;
}

/**
 * How long a role must be forgotten before it is marked: on a busy host, the engine reports a started
 * container seconds late.
 */
const SURE_MS = 10_000;

/**
 * Returns a check for "forgotten" roles: they run, but the Docker engine reports their containers as exited
 * or missing, so `docker stop`, `docker kill` and `docker restart` do not reach them. Docker 20.10 does this
 * if it fails to signal a container that is just exiting, and that was restarted before the engine checks it
 * again.
 *
 * The plugin recreates the roles that the check marks, when that is safe. The check throws `in_use` if one of
 * them has a device: recreating it would lose the last writes of its users.
 */
export function createForgottenWatch(
  deps: ForgottenWatchDeps,
  sureMs = SURE_MS,
): (ctx: Ctx) => Promise<void> {
  /** Name -> time when it was first found forgotten. */
  let forgottenSince: ReadonlyMap<string, number> = new Map();
  return async (ctx) => {
    const found = (await deps.engine.answers(ctx)) ? await findForgotten(ctx, deps) : [];
    const now = performance.now();
    const since = new Map(found.map(({ name }) => [name, forgottenSince.get(name) ?? now]));
    forgottenSince = since;
    const sure = found.filter(({ name }) => now - (since.get(name) ?? now) >= sureMs);
    deps.roles.noteForgotten(sure.map(({ name }) => name));
    const inUse = sure.filter(({ device }) => device !== null);
    if (inUse.length === 0) return;
    const names = inUse.map(({ name, volume }) => `${name} (volume ${volume})`).join(', ');
    throw new AppError(
      'in_use',
      `the Docker engine reports running containers as exited: ${names}. So docker stop and docker kill do not ` +
        'reach them. When you can, stop the containers that use these volumes, then start them again',
    );
  };
}

async function findForgotten(ctx: Ctx, { engine, roles }: ForgottenWatchDeps) {
  const names = await roles.list();
  const before = await engine.ownContainers(ctx);
  const running: { readonly name: string; readonly device: string | null }[] = [];
  for (const name of names.filter((each) => before.get(each)?.runs !== true)) {
    // Ignores a role that does not answer: operations that need it report the problem.
    const { status } = await roles.observe(ctx, name).catch(() => ({ status: null }));
    if (status) running.push({ name, device: status.device ?? null });
  }
  if (running.length === 0) return [];
  // Lists the containers again, because the engine may have started some meanwhile.
  const listed = await engine.ownContainers(ctx);
  return running
    .filter(({ name }) => listed.get(name)?.runs !== true)
    .map((role) => ({ ...role, volume: listed.get(role.name)?.volume ?? 'unknown' }));
}

/**
 * Removes containers whose spec directory is missing. They cannot start, but the Docker engine would try it
 * at each start. One remains if the engine finished creating it after the plugin was killed and the volume
 * was removed, or if a restored state directory does not contain its volume.
 */
export async function removeLeftoverContainers(
  ctx: Ctx,
  engine: Pick<Engine, 'answers' | 'removeOrphanedContainers'>,
  paths: Pick<HostPaths, 'view' | 'container' | 'jobs'>,
): Promise<void> {
  if (!(await engine.answers(ctx))) return;
  const isLeftover = async (name: string, mounted: readonly string[]) => {
    // The plugin was killed before it could remove this container.
    if (name.startsWith(GROWER_PREFIX))
      return mounted.some((source) => source.includes('/propagated-mount/'));
    const isJob = name.startsWith(JOB_PREFIX);
    const role = name.endsWith(ASLEEP) ? name.slice(0, -ASLEEP.length) : name;
    const directory = isJob ? path.join(paths.jobs, name) : paths.container(role);
    // Labels and names prove nothing: a user's container can have them too.
    if ((!isJob && parseRoleName(name) === null) || !mounted.includes(directory)) return false;
    return (await unlessMissing(stat(paths.view(directory))).catch(() => undefined)) === null;
  };
  const containers = await engine.removeOrphanedContainers(ctx, 'openebs.role', isLeftover);
  if (containers.length > 0)
    ctx.log.info({ containers }, 'removed leftover containers of volumes that this host no longer has');
}

/** A role that still runs the image of another version of the plugin. */
export interface OlderRole {
  /** Name of the container. */
  readonly container: string;
  /** The image that the container runs. */
  readonly image: string;
}

const PARALLEL_QUERIES = 8;

/**
 * Returns the role containers that answer but run none of the current images. Leaves out those whose spec
 * says `pinned`: only a user's command gives them another image.
 */
export async function findOlderRoles(
  ctx: Ctx,
  roles: Pick<RoleContainers, 'list' | 'observe'>,
  ...current: readonly string[]
): Promise<OlderRole[]> {
  const found: OlderRole[] = [];
  await forEachConcurrently(await roles.list(), PARALLEL_QUERIES, async (container) => {
    const { settings, status } = await roles.observe(ctx, container);
    if (status && !settings.has('pinned') && !current.includes(status.image))
      found.push({ container, image: status.image });
  });
  return found.toSorted((one, other) => one.container.localeCompare(other.container));
}
