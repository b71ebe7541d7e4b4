/** Lists what the snapshots and backups of a project have at a path, and gets it from a snapshot. */
import { posix } from 'node:path';
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { quote } from '../../../../lib/text.js';
import { isBackedUpInPlace, parseProjectName } from '../../../projects/front.js';
import type { BackupDeps } from '../../deps.js';
import type { ProjectDescription, SavedPlace } from '../../format.js';
import { readProjectDescription } from '../descriptions.js';
import { findPath, ownPathOf } from '../path-search.js';
import { findInBackups, type ProjectBackups } from './in-backups.js';
import { findInSnapshots } from './in-snapshots.js';
import type { Located, Versions, VersionsRequest } from './model.js';

/** What decides where a path is. */
interface Layout extends Pick<ProjectDescription['configuration'], 'files' | 'source'> {
  readonly places: readonly SavedPlace[];
}

/**
 * A repository or a snapshot that cannot be read does not hide the others.
 * @throws `not_found` if nothing knows the project, or the path is in none of its places
 */
export async function listVersions(ctx: Ctx, deps: BackupDeps, request: VersionsRequest): Promise<Versions> {
  const problems: string[] = [];
  const orNothing = <One>(work: Promise<One[]>) =>
    work.catch((reason: unknown): One[] => {
      ctx.signal.throwIfAborted();
      problems.push(AppError.from(reason).message);
      return [];
    });
  const saved: ProjectBackups[] = [];
  for (const repository of request.snapshot === undefined ? await deps.repositories.list(ctx) : []) {
    const all = await orNothing(deps.restic.list(ctx, repository));
    saved.push({ repository, backups: all.filter(({ project }) => project === request.project) });
  }
  const layout = await findLayout(ctx, deps, request.project, saved);
  const located = locate(layout, request);
  const volumes = layout.places.filter(({ kind }) => kind === 'volume').map(({ source }) => source);
  const [inSnapshots, ...inBackups] = await Promise.all([
    findInSnapshots(ctx, deps, located, request.snapshot),
    ...saved.map((one) => orNothing(findInBackups(ctx, deps, one, located, volumes))),
  ]);
  const versions = [...inSnapshots.found.map(({ version }) => version), ...inBackups.flat()];
  return {
    versions: versions.toSorted((one, other) => Date.parse(other.time) - Date.parse(one.time)),
    problems: [...problems, ...inSnapshots.problems, ...describeOtherHosts(deps, request.project)],
  };
}

/**
 * @param target a new path, in a directory that only root can enter
 * @throws `not_found`
 */
export async function copyFromSnapshot(
  ctx: Ctx,
  deps: BackupDeps,
  { target, ...request }: VersionsRequest & { readonly snapshot: string; readonly target: string },
): Promise<void> {
  const located = locate(await findLayout(ctx, deps, request.project, []), request);
  const { found, problems } = await findInSnapshots(ctx, deps, located, request.snapshot);
  if (found[0] === undefined)
    throw new AppError('not_found', problems[0] ?? `snapshot ${quote(request.snapshot)} is gone`);
  await found[0].copyTo(ctx, target);
}

/** Prefers the project of this host. A lost one has only its backups. */
async function findLayout(
  ctx: Ctx,
  { projects, restic }: BackupDeps,
  project: string,
  saved: readonly ProjectBackups[],
): Promise<Layout> {
  const own = await projects.inspect(ctx, parseProjectName(project), { isNamed: true, isPreview: true });
  if (own) return { ...own.definition.deployment, places: own.places };
  const newest = saved
    .flatMap(({ backups, repository }) => backups.map((backup) => ({ restic, repository, backup })))
    .filter(({ backup }) => backup.type === 'project')
    .toSorted((one, other) => Date.parse(one.backup.time) - Date.parse(other.backup.time))
    .at(-1);
  if (newest === undefined)
    throw new AppError(
      'not_found',
      `this host has no project ${project}, and finds no backup of it: check its name with "docker openebs project ls"`,
    );
  const { configuration, places = [] } = await readProjectDescription(ctx, newest);
  return { ...configuration, places };
}

function locate({ files, places, source }: Layout, request: VersionsRequest): Located {
  const { path: typed, project, workingDirectory } = request;
  const directories = [workingDirectory, source.directory || '/'];
  const withData = places.filter(
    (one) => one.kind === 'volume' || isBackedUpInPlace({ ...one, isLeftOut: false }),
  );
  const hostPath = directories
    .map((directory) => posix.resolve(directory, typed))
    .find((one) => files.some(({ copy, path }) => copy !== null && path === one));
  if (hostPath !== undefined) return { project, hostPath, place: undefined, places, path: '/' };
  const { path, place } = findPath(withData, { typed, directories });
  const top = ownPathOf(place);
  return {
    project,
    hostPath: top.startsWith('/') ? posix.resolve(top, `.${path}`) : undefined,
    place,
    places,
    path,
  };
}

function describeOtherHosts({ node, projects, records }: BackupDeps, project: string): string[] {
  const hosts = projects.owners().flatMap((one) => (one.name === project ? one.node : []));
  if (hosts.includes(node)) return [];
  return hosts.map(
    (one) => `the snapshots of ${project} are on host ${records.nodeName(one)}: run the command there`,
  );
}
