/**
 * Decides which files of this host go along with a project: its Compose files, small ones that it mounts
 * read-only, and its small directories.
 */
import { posix } from 'node:path';
import type { Ctx } from '../../../context.js';
import { writablePathsOf } from '../../../docker/container-spec.js';
import { few } from '../../../lib/text.js';
import type { ProjectDeps } from '../deps.js';
import { OF_EACH_HOST, type PathNeed, SYSTEM_FILES, withContent } from '../preflight/paths.js';
import { copySmallDirectories } from '../places/small-directories.js';
import type { PreflightResult } from '../preflight/result.js';
import type { Packer } from '../sending/packer.js';
import { type PreflightFinding, loss, note } from './findings.js';
import type { Definition } from '../model/definition.js';

/** What a move does about the paths of a project. */
export interface PathPlan {
  readonly findings: PreflightFinding[];
  /** Those that the other host lacks, and must have before the containers start. */
  readonly mountedCopies: string[];
  /** The files of Compose that the other host lacks. */
  readonly composeCopies: string[];
}

/** Treats files such as /etc/passwd like any other mount. Unlike a failover, a move can ask the user. */
export async function withSystemFiles(
  ctx: Ctx,
  packer: Packer,
  { containers }: Definition,
  needs: readonly PathNeed[],
): Promise<PathNeed[]> {
  const writable = containers.flatMap(({ spec }) => writablePathsOf(spec));
  const paths: PathNeed[] = [];
  for (const need of needs) {
    if (need.type !== 'system' || !SYSTEM_FILES.test(need.path)) paths.push(need);
    else if (writable.includes(need.path)) paths.push({ ...need, type: 'writable' });
    else paths.push(await withContent({ ...need, type: 'small' }, await packer.pack(ctx, need.path)));
  }
  return paths;
}

/**
 * Gives a digest to the writable paths that snapshots have as files, so the other host may lack them.
 * The move copies them after the stop.
 */
export async function withSmallDirectories(
  ctx: Ctx,
  deps: ProjectDeps,
  { definition, packer }: { readonly definition: Definition; readonly packer: Packer },
  needs: readonly PathNeed[],
): Promise<PathNeed[]> {
  const places = await deps.tracker.placesOf(ctx, definition);
  const { copies } = await copySmallDirectories(ctx, deps, { ...definition, places });
  const paths: PathNeed[] = [];
  for (const need of needs) {
    const isSmall = need.type === 'writable' && copies.some(({ path }) => path === need.path);
    paths.push(isSmall ? await withContent(need, await packer.pack(ctx, need.path)) : need);
  }
  return paths;
}

/** Never overwrites what the other host has: it may belong to something else. */
export function planPaths(
  needs: readonly PathNeed[],
  { absentPaths, differentPaths }: PreflightResult,
  host: string,
): PathPlan {
  const findings = needs.flatMap(({ digest, path, type }) => {
    if (absentPaths.includes(path)) return [];
    if (type === 'volume')
      return note(
        `${path} stays on the old host as an empty, immutable directory: to delete it, run "chattr -i" first`,
      );
    const instead = `it gets the ${path} of host ${host}`;
    // Equal content proves nothing here, because the containers write until their stop.
    if (type === 'writable' && digest !== undefined)
      return loss(
        `host ${host} has its own ${path}, which is not overwritten: remove it there to get a copy`,
      );
    if (type === 'writable') return loss(`it can write to ${path}, which is not copied: ${instead}`);
    if (type === 'disk') return loss(`the data of ${path} is not copied: ${instead}`);
    if (type === 'large') return loss(`${path} is too large to compare: ${instead}`);
    if (!differentPaths.includes(path)) return [];
    if (SYSTEM_FILES.test(path)) return loss(`${path} is different there: ${instead}`);
    return loss(
      `${path} is different on host ${host}, and is not overwritten: remove it there to get a copy`,
    );
  });
  // The answer of another host must not choose what this one sends.
  const copiesOf = (wanted: PathNeed['type']) =>
    needs
      .filter(
        ({ digest, path, type }) => type === wanted && digest !== undefined && absentPaths.includes(path),
      )
      .map(({ path }) => path);
  const mountedCopies = [...copiesOf('small'), ...copiesOf('writable')];
  const composeCopies = copiesOf('compose');
  const copies = [...mountedCopies, ...composeCopies];
  if (copies.length > 0) findings.push(note(`host ${host} gets copies of ${few(copies, 20)}`));
  return { findings, mountedCopies, composeCopies };
}

/** Returns the files that Compose reads for the project, and that this host has. */
export async function composeFilesOf(
  ctx: Ctx,
  deps: ProjectDeps,
  { deployment }: Definition,
): Promise<string[]> {
  const { directory, files, envFiles } = deployment.source;
  if (files.length === 0) return [];
  const paths = new Set([
    ...files,
    ...(envFiles.length > 0 ? envFiles : [posix.join(directory, '.env')]),
    ...deployment.files
      .filter(({ copy, mount }) => copy !== null && mount === undefined)
      .map(({ path }) => path),
  ]);
  const found: string[] = [];
  for (const path of [...paths].filter((one) => !OF_EACH_HOST.test(one)))
    if ((await deps.userDisk.kindOf(ctx, path)) === 'file') found.push(path);
  return found;
}
