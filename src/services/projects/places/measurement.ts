/** Finds the directories of a project on the disk, and what a backup or a move leaves out of them. */
import { lstat } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import {
  type Branch,
  exceeds,
  measureBranches,
  type TreeSize,
} from '../../../dataplane/user-files/large-trees.js';
import {
  type OpenFile,
  openPath,
  pathIn,
  type PathRules,
  realPathOf,
} from '../../../dataplane/user-files/open-path.js';
import { hasCode } from '../../../errors.js';
import { unlessMissing } from '../../../lib/files.js';
import { isWithin } from '../../../lib/paths.js';
import type { Core } from '../../core.js';
import type { Deployment } from '../model/deployment.js';
import type { Place } from '../model/place.js';
import type { OwnDirectories } from '../model/state.js';
import { findUserDisks } from './disks.js';
import { USUAL_HOME, whyHome } from './homes.js';
import { findForeignPaths, type ForeignPath } from './neighbours.js';
import { dataPathOf, isInPlace } from './own-directories.js';
import { hasNoData } from './places.js';
import { MAX_FILES, type Scan } from './scan.js';

type Unsaved = OwnDirectories['unsaved'][number];

/** What is in one directory, besides the places that have their own backups. */
export interface Measurement extends TreeSize {
  /** As the project names it. */
  readonly path: string;
  readonly realPath: string;
  /** The relative paths that are left out: those of others, and `unsaved`. */
  readonly omitted: readonly string[];
  /** It has the directory itself if nothing of that is saved. */
  readonly unsaved: readonly Unsaved[];
  readonly isHome?: boolean;
}

/** Nobody has asked for a backup of these files, so they must not fill a repository. */
const LIMIT: TreeSize = { bytes: 2 ** 30, files: MAX_FILES };
const TOO_LARGE = 'the directory of a project is saved only up to 1 GiB and 50,000 files';
/** With more gaps than these in a directory, the user must decide about all of it. */
const MAX_LARGE_BRANCHES = 10;

export interface MeasuredProject {
  readonly deployment: Deployment;
  readonly places: readonly Place[];
  /** The names of this project, and of the protected ones of its host. */
  readonly savedProjects: readonly string[];
}

/**
 * Returns the new state of a project's directories.
 * @param scans gets one for each of them. Without it, nothing is measured, and the result is undefined while
 *   the disk does not answer: a snapshot or a standby does not need these files
 */
export async function measureOwnDirectories(
  ctx: Ctx,
  core: Core,
  project: MeasuredProject,
  scans?: Map<string, Scan>,
): Promise<OwnDirectories | undefined> {
  const { deployment, places } = project;
  const used = places.filter(({ isUnused }) => !isUnused);
  const found = await findOwnDirectories(ctx, core, deployment).catch((reason: unknown) => {
    if (scans === undefined && hasCode(reason, 'unavailable')) return null;
    throw reason;
  });
  if (found === null) return undefined;
  const own = found.filter((one) => !isInPlace(used, one));
  const state: OwnDirectories = { of: deployment.source.directory, paths: [], unsaved: [] };
  const answered = places.filter(({ isLeftOut, isUnused }) => isUnused && isLeftOut).map(({ key }) => key);
  for (const directory of own) {
    const measures = scans !== undefined && !answered.includes(directory);
    const measurement = measures ? await measureDirectory(ctx, core, project, directory) : null;
    const unsaved = measurement?.unsaved ?? refusalOf(directory);
    state.unsaved.push(...unsaved);
    if (unsaved.some((one) => one.path === directory)) continue;
    state.paths.push(directory);
    if (measurement) scans?.set(directory, scanOf(measurement));
  }
  return state;
}

function scanOf({ bytes, files, omitted }: Measurement): Scan {
  return { type: 'directory', bytes, files, omitted, isMounted: false, database: undefined };
}

/** Returns a place for each of these paths that exists in the directory, so that it can be left out. */
export async function findUnusedPlaces(
  ctx: Ctx,
  { userDisk }: Core,
  { deployment: { source }, places }: Omit<MeasuredProject, 'savedProjects'>,
  typed: readonly string[],
): Promise<Place[]> {
  const found: Place[] = [];
  for (const key of typed.map((one) => path.resolve('/', source.directory, one))) {
    const around = places.filter((place) => isWithin(key, dataPathOf(place) ?? ''));
    const isUnused = around.length > 0 && around.every((place) => place.isUnused);
    if (isUnused && (await userDisk.kindOf(ctx, key)) !== 'missing')
      found.push({
        kind: 'project files',
        source: key,
        key,
        mounts: [],
        isLeftOut: false,
        stopsForBackup: false,
      });
  }
  return found;
}

/** Returns the top of the git checkout if that is above the project, and then its directory. */
export async function findOwnDirectories(
  ctx: Ctx,
  { node, userDisk }: Core,
  { files, home = node, source: { directory } }: Deployment,
): Promise<string[]> {
  // A label alone names no directory: the host must have read a file of the project there.
  const isRead = files.some(
    (file) => file.copy !== null && file.mount === undefined && isWithin(file.path, directory),
  );
  if (home !== node || !isRead || hasNoData(directory)) return [];
  if ((await userDisk.kindOf(ctx, directory)) === 'missing') return [];
  const checkout = await userDisk
    .access(ctx, 'read', directory, (rules) => findCheckout(directory, rules))
    .catch((reason: unknown) => {
      // The measurement of the directory reports it.
      if (hasCode(reason, 'conflict')) return directory;
      throw reason;
    });
  return [...new Set([checkout ?? directory, directory])];
}

async function findCheckout(directory: string, rules: PathRules): Promise<string | null> {
  const real = await realPathOf(directory, rules);
  for (let top = directory; !hasNoData(top) && !USUAL_HOME.test(top); top = path.dirname(top)) {
    const realTop = await realPathOf(top, rules);
    // Behind a link, the project is no part of what is above that link.
    if (path.join(realTop, path.relative(top, directory)) !== real) break;
    if ((await whyHome(realTop, path.join(rules.root, realTop))) !== null) break;
    // That of a submodule is a file, which names a directory in the checkout above.
    if ((await unlessMissing(lstat(path.join(rules.root, realTop, '.git'))))?.isDirectory()) return top;
  }
  return null;
}

/**
 * Measures a directory without the places in it, and decides what is too large.
 * @throws `unavailable` if its disk does not answer
 */
export async function measureDirectory(
  ctx: Ctx,
  core: Core,
  project: MeasuredProject,
  directory: string,
): Promise<Measurement> {
  const nothing = { path: directory, realPath: directory, bytes: 0, files: 0, omitted: [] };
  if (USUAL_HOME.test(directory)) return { ...nothing, isHome: true, unsaved: refusalOf(directory) };
  const ownDirectory = project.deployment.source.directory;
  const foreign = await findForeignPaths(ctx, core, ownDirectory, project.savedProjects);
  const own = [ownDirectory, ...project.places.flatMap((one) => dataPathOf(one) ?? [])];
  const mountpoints = await findUserDisks(core);
  try {
    return await core.userDisk.access(ctx, 'read', directory, async (rules, advance) => {
      await using opened = await openPath(directory, { ...rules, followsInside: false });
      const { found, realPath } = opened;
      if (!found?.stats.isDirectory()) return { ...nothing, unsaved: refusal(directory, 'it is gone') };
      const home = await whyHome(realPath, pathIn(found.handle));
      if (home !== null) return { ...nothing, isHome: true, unsaved: refusal(directory, home) };
      const inside = [
        ...below(directory, own).map((name) => ({ path: name })),
        ...[directory, realPath].flatMap((top) =>
          foreign.flatMap((one) => below(top, [one.path]).map((name) => ({ ...one, path: name }))),
        ),
      ];
      const ofOthers = inside.map((one) => one.path);
      const disks = outermost(below(realPath, mountpoints)).filter(
        (disk) => !ofOthers.some((one) => isWithin(disk, one)),
      );
      const links = await findLinks(found, below(directory, usedPathsOf(project)), [...ofOthers, ...disks]);
      const skipped = outermost([...ofOthers, ...disks, ...links]);
      const { large, rest } = splitBySize(await measureBranches(found, { skipped, advance }, LIMIT));
      if (large.length > MAX_LARGE_BRANCHES) return { ...nothing, unsaved: refusal(directory, TOO_LARGE) };
      const unsaved = [
        ...disks.flatMap((name) => refusal(path.join(directory, name), 'it is another disk')),
        ...large.flatMap((name) => refusal(path.join(directory, name), TOO_LARGE)),
        // A checkout is expected to have other projects.
        ...(directory === ownDirectory ? await findUnprotected(core, directory, inside) : []),
      ];
      return { ...rest, path: directory, realPath, omitted: [...skipped, ...large], unsaved };
    });
  } catch (reason) {
    if (!hasCode(reason, 'conflict')) throw reason;
    return { ...nothing, unsaved: refusal(directory, reason.message) };
  }
}

/** @param inside relative to the directory */
async function findUnprotected(
  { userDisk }: Core,
  directory: string,
  inside: readonly ForeignPath[],
): Promise<Unsaved[]> {
  const unsaved: Unsaved[] = [];
  for (const name of outermost(inside.map((one) => one.path))) {
    const projects = inside.filter((one) => one.path === name).map(({ unprotected }) => unprotected);
    const file = path.join(directory, name);
    if (projects.includes(undefined) || (await userDisk.isMissing(file))) continue;
    unsaved.push(...refusal(file, `project ${projects[0] ?? ''} uses it, and is not protected`));
  }
  return unsaved;
}

/** A restore and a move write at these paths, or into these directories. */
function usedPathsOf({ deployment, places }: MeasuredProject): string[] {
  return [...places.map(({ key }) => key), ...deployment.files.map((file) => path.dirname(file.path))];
}

/**
 * Returns the links on the way to these relative paths. Another host gets directories in their place, because
 * nothing is written through a link that has come from elsewhere.
 */
async function findLinks(
  top: OpenFile,
  paths: readonly string[],
  skipped: readonly string[],
): Promise<string[]> {
  const links: string[] = [];
  for (const names of [...new Set(paths)].map((one) => one.split('/')))
    for (let depth = 1; depth <= names.length; depth += 1) {
      const way = names.slice(0, depth).join('/');
      const stats = skipped.includes(way) ? null : await unlessMissing(lstat(pathIn(top.handle, way)));
      if (stats?.isSymbolicLink()) links.push(way);
      if (!stats?.isDirectory()) break;
    }
  return links;
}

/** Takes the largest branches out, until the rest is within the limit. */
function splitBySize(branches: readonly Branch[]): { readonly large: string[]; readonly rest: TreeSize } {
  const shareOf = ({ bytes, files }: TreeSize) => Math.max(bytes / LIMIT.bytes, files / LIMIT.files);
  const large: string[] = [];
  let rest: TreeSize = { bytes: 0, files: 0 };
  for (const branch of branches.toSorted((one, other) => shareOf(one) - shareOf(other))) {
    const sum = { bytes: rest.bytes + branch.bytes, files: rest.files + branch.files };
    if (exceeds(sum, LIMIT)) large.push(branch.name);
    else rest = sum;
  }
  return { large: large.toSorted(), rest };
}

/** Returns the relative paths of those that are below the directory. */
export function below(directory: string, paths: readonly string[]): string[] {
  return paths
    .filter((one) => isWithin(one, directory))
    .flatMap((one) => path.relative(directory, one) || []);
}

function outermost(paths: readonly string[]): string[] {
  return [...new Set(paths)].filter((one) => !paths.some((other) => one.startsWith(`${other}/`)));
}

function refusalOf(directory: string): Unsaved[] {
  return USUAL_HOME.test(directory) ? refusal(directory, 'it is a home directory') : [];
}

function refusal(file: string, reason: string): Unsaved[] {
  return [{ path: file, reason }];
}
