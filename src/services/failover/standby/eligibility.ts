/**
 * Decides by the preflight check whether this host can be the standby of a project. It calls no other host.
 */
import { posix } from 'node:path';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { isReplaceable } from '../archives.js';
import type { FailoverDeps } from '../deps.js';
import type { StandbyRequest, Verdict } from './routes.js';
import { neighboursIn } from './partners.js';

const GIB = 2 ** 30;

/**
 * Leaves `versions` empty.
 * @throws `unavailable` if its disk fails, which may be temporary
 */
export async function judge(ctx: Ctx, deps: FailoverDeps, request: StandbyRequest): Promise<Verdict> {
  const { copies, memoryBytes, needs } = request;
  const diskProblem = deps.disks.problem();
  if (diskProblem !== null) throw new AppError('unavailable', diskProblem);
  if (!deps.config.clusterApi)
    return verdictOf(['has the setting CLUSTER_API off: run "sudo docker openebs set CLUSTER_API=on" there']);
  if (!deps.isSettled(needs.project))
    return verdictOf(['has not removed the containers from before the last failover yet']);

  const result = await deps.projects.checkHost(ctx, needs);
  // The takeover creates a missing bridge, and does not run Compose.
  const blockers = result.blockers
    .filter(({ code }) => code !== 'bridge_missing' && code !== 'compose_path')
    .map(({ text }) => text);
  if (memoryBytes > deps.freeMemoryBytes())
    blockers.push(
      `has less free memory than the ${(memoryBytes / GIB).toFixed(1)} GiB that it would have to take over`,
    );
  const differentFiles: string[] = [];
  for (const { path, type } of needs.paths) {
    if (!result.differentPaths.includes(path) || (await isOwnOlderVersion(ctx, deps, request, path)))
      continue;
    // The failover does not read the files of Compose, but the next `compose up` does.
    if (type === 'compose') differentFiles.push(path);
    else blockers.push(`has a different ${path}: make both equal`);
  }
  if (blockers.length > 0) {
    const unreachablePools = result.blockers.filter(({ code }) => code === 'pool_unreachable');
    return { ...verdictOf(blockers), isInconclusive: unreachablePools.length === blockers.length };
  }

  const copiedPaths = copies.map(({ path }) => path);
  return {
    ...verdictOf([]),
    differentFiles,
    missingDirectories: await missingParents(ctx, deps, copiedPaths),
    neighbours: await neighboursIn(ctx, deps, needs.networks),
  };
}

function verdictOf(blockers: readonly string[]): Verdict {
  return {
    blockers,
    isInconclusive: false,
    missingDirectories: [],
    differentFiles: [],
    neighbours: [],
    versions: [],
  };
}

/** True if the project has left this path here, so that a takeover may replace it. */
async function isOwnOlderVersion(
  ctx: Ctx,
  { bundles, engine, userDisk }: FailoverDeps,
  { copies, needs }: StandbyRequest,
  path: string,
): Promise<boolean> {
  const copy = copies.find((one) => one.path === path);
  const present = await userDisk.pack(ctx, path);
  if (copy === undefined || present === null) return false;
  const isInUse = (await engine.mountedPaths(ctx)).some((one) => `${one}/`.startsWith(`${path}/`));
  return !isInUse && isReplaceable(present, (await bundles.formerFiles(needs.project))[path], copy.names);
}

/** Returns the directories above these paths that this host lacks, parents first. */
async function missingParents(
  ctx: Ctx,
  { userDisk }: FailoverDeps,
  paths: readonly string[],
): Promise<string[]> {
  const parents = new Set(paths.map((path) => posix.dirname(path)));
  const missing: string[] = [];
  for (const parent of parents) {
    if ((await userDisk.kindOf(ctx, parent)) !== 'missing') continue;
    missing.push(parent);
    parents.add(posix.dirname(parent));
  }
  return missing.toSorted();
}
