/**
 * Decides which files of this host go along with a project: its Compose files, and small ones that it mounts
 * read-only.
 */
import { posix } from 'node:path';
import type { Ctx } from '../../../context.js';
import { writablePathsOf } from '../../../docker/container-spec.js';
import { few } from '../../../lib/text.js';
import type { ProjectDeps } from '../deps.js';
import { OF_EACH_HOST, type PathNeed, SYSTEM_FILES, withContent } from '../preflight/paths.js';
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

/** Never overwrites what the other host has: it may belong to something else. */
export function planPaths(
  needs: readonly PathNeed[],
  { absentPaths, differentPaths }: PreflightResult,
  host: string,
): PathPlan {
  const findings = needs.flatMap(({ path, type }) => {
    if (absentPaths.includes(path)) return [];
    const instead = `it gets the ${path} of host ${host}`;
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
    needs.filter(({ path, type }) => type === wanted && absentPaths.includes(path)).map(({ path }) => path);
  const [mountedCopies, composeCopies] = [copiesOf('small'), copiesOf('compose')];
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
