/**
 * Decides which files of this host go along with a project: its Compose files, and small ones that it mounts
 * read-only.
 */
import { posix } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../../context.js';
import { GRAPHICS_CARD, pathsOf, writablePathsOf } from '../../../docker/container-spec.js';
import { few } from '../../../lib/text.js';
import type { SendingDeps } from '../sending/deps.js';
import { type PreflightFinding, loss, note, blocker } from './findings.js';
import type { Bundle } from '../sending/bundle.js';

/**
 * Paths that describe or reach the host itself, such as Docker's socket. On another host, a container wants
 * those of that host.
 */
export const OF_EACH_HOST =
  /^\/($|(dev|run|var\/run|var\/log|var\/lib\/docker|lib\/modules|etc\/(hostname|machine-id|os-release))(\/|$))/;

/** The result of the preflight check of paths. */
export interface PathPreflight {
  readonly findings: PreflightFinding[];
  /** Those that the other host lacks, and must have before the containers start. */
  readonly mountedCopies: string[];
  /** The files of Compose that the other host lacks. */
  readonly composeCopies: string[];
}

/** One path, with the host that the project is to run on. */
interface PathQuestion {
  readonly node: string;
  readonly path: string;
}

/** Compares the paths of a project on this host and on another one. Changes nothing. */
export async function checkPaths(
  ctx: Ctx,
  deps: SendingDeps,
  bundle: Bundle,
  node: string,
): Promise<PathPreflight> {
  const specs = bundle.containers.map(({ spec }) => spec);
  const written = specs.flatMap(writablePathsOf);
  const mounted = new Set(specs.flatMap(pathsOf));
  const findings: PreflightFinding[] = [];
  const [mountedCopies, composeCopies]: [string[], string[]] = [[], []];
  const preflight = async (path: string, copies: string[]) => {
    const found = await checkReadOnly(ctx, deps, { node, path });
    if (found === 'copy') copies.push(path);
    else findings.push(...found);
  };
  for (const path of mounted) {
    if (path === GRAPHICS_CARD) findings.push(note('it uses a graphics card, so the new host needs one too'));
    else if (OF_EACH_HOST.test(path) || written.includes(path))
      findings.push(...(await checkUncopied(ctx, deps, { node, path })));
    else await preflight(path, mountedCopies);
  }
  const files = await composeFilesOf(ctx, deps, bundle);
  for (const path of files.filter((one) => !mounted.has(one))) await preflight(path, composeCopies);
  const [here, there] = [deps.records.nodeName(deps.node), deps.records.nodeName(node)];
  const copies = [...mountedCopies, ...composeCopies];
  if (files.length === 0)
    findings.push(note(`its Compose files are not on host ${here}, so they are not copied`));
  if (copies.length > 0) findings.push(note(`host ${there} gets copies of ${few(copies, 20)}`));
  return { findings, mountedCopies, composeCopies };
}

/** Returns the files that Compose reads for the project, and that this host has. */
export async function composeFilesOf(ctx: Ctx, deps: SendingDeps, { deployment }: Bundle): Promise<string[]> {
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
    if ((await deps.hosts.kindOf(ctx, deps.node, path)) === 'file') found.push(path);
  return found;
}

async function checkUncopied(
  ctx: Ctx,
  deps: SendingDeps,
  { node, path }: PathQuestion,
): Promise<PreflightFinding[]> {
  const host = deps.records.nodeName(node);
  const isThere = await hasSameKind(ctx, deps, { node, path });
  if (OF_EACH_HOST.test(path)) return isThere ? [] : [blocker(`it uses ${path}, which host ${host} lacks`)];
  if (isThere)
    return [loss(`it can write to ${path}, which is not copied: it gets the ${path} of host ${host}`)];
  return [
    blocker(
      `it can write to ${path}, which host ${host} lacks: mount it read-only, or turn it into a volume ("docker openebs project protect")`,
    ),
  ];
}

/** A directory in place of a file does not count: the engine creates one when it mounts a missing file. */
async function hasSameKind(
  ctx: Ctx,
  { hosts, node: own }: SendingDeps,
  { node, path }: PathQuestion,
): Promise<boolean> {
  const there = await hosts.kindOf(ctx, node, path);
  return there !== 'missing' && !(there === 'directory' && (await hosts.kindOf(ctx, own, path)) === 'file');
}

/** Never overwrites what the other host has: it may belong to something else. */
async function checkReadOnly(
  ctx: Ctx,
  deps: SendingDeps,
  { node, path }: PathQuestion,
): Promise<PreflightFinding[] | 'copy'> {
  const { hosts } = deps;
  const host = deps.records.nodeName(node);
  const isMissingThere = (await hosts.kindOf(ctx, node, path)) === 'missing';
  if ((await hosts.kindOf(ctx, deps.node, path)) === 'missing')
    return isMissingThere ? [blocker(`it mounts ${path}, which no longer exists: put it back`)] : [];
  const here = await hosts.read(ctx, deps.node, path);
  if (isMissingThere)
    return here ? 'copy' : [blocker(`it mounts ${path}, which has more than 1 MiB: copy it to host ${host}`)];
  if (!(await hasSameKind(ctx, deps, { node, path })))
    return [blocker(`${path} is a directory on host ${host}, and a file here: remove that directory`)];
  if (here === null) return [loss(`${path} is too large to compare: it gets the ${path} of host ${host}`)];
  if (isDeepStrictEqual(here, await hosts.read(ctx, node, path))) return [];
  return [
    loss(`${path} is different on host ${host}, and is not overwritten: remove it there to get a copy`),
  ];
}
