/**
 * Finds the directories in which git tracks files. A rollback of a volume would change those files behind
 * git's back.
 *
 * It only reads the index: git itself would run, as root, the programs that a repository configures.
 */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import type { UserDisk } from '../../../dataplane/user-files/disk.js';
import { textOf } from '../../../dataplane/user-files/shapes.js';
import { AppError } from '../../../errors.js';
import { size } from '../../../lib/size.js';
import { quote } from '../../../lib/text.js';
import type { Parser } from '../definition/parser.js';
import type { Place } from '../model/place.js';
import type { IndexFindings } from './git-index.js';

interface GitDeps {
  readonly userDisk: Pick<UserDisk, 'readFile' | 'realPathOf'>;
  readonly parser: Parser;
}

/** Enough for about 150,000 files. */
const MAX_INDEX_BYTES = 16 * 2 ** 20;
/** For a file `.git`, which has one path. */
const MAX_POINTER_BYTES = 8192;

/** A directory of a project. */
interface Candidate {
  readonly source: string;
  readonly realPath: string;
}

/**
 * Returns, by source, why a directory stays one: git tracks files in it, or its repository cannot be read.
 * As for git, only the nearest repository at or above a directory counts.
 */
export async function findGitReasons(
  ctx: Ctx,
  deps: GitDeps,
  places: readonly Pick<Place, 'isLeftOut' | 'kind' | 'source'>[],
): Promise<Map<string, string>> {
  let open: Candidate[] = [];
  for (const { source } of places.filter(({ isLeftOut, kind }) => kind === 'directory' && !isLeftOut))
    open.push({ source, realPath: await deps.userDisk.realPathOf(ctx, source).catch(() => source) });
  const tops = new Set(open.flatMap(({ realPath }) => withAncestors(realPath)));
  const reasons = new Map<string, string>();
  for (const top of [...tops].toSorted((one, other) => other.length - one.length)) {
    const below = open.filter(({ realPath }) => withAncestors(realPath).includes(top));
    const found = below.length > 0 ? await reasonsIn(ctx, deps, top, below) : null;
    if (found === null) continue;
    for (const [source, reason] of found) reasons.set(source, reason);
    open = open.filter((one) => !below.includes(one));
  }
  return reasons;
}

function withAncestors(directory: string): string[] {
  const parent = path.dirname(directory);
  return parent === directory ? [directory] : [directory, ...withAncestors(parent)];
}

/** Returns null if `top` is not the top of a work tree. */
async function reasonsIn(
  ctx: Ctx,
  deps: GitDeps,
  top: string,
  candidates: readonly Candidate[],
): Promise<Map<string, string> | null> {
  const directories = candidates.map(({ realPath }) => path.relative(top, realPath));
  try {
    const tracked = await findTracked(ctx, deps, await gitDirectoryOf(ctx, deps, top), directories);
    if (tracked === null) return null;
    const reasons = new Map<string, string>();
    for (const [index, { source }] of candidates.entries()) {
      const name = tracked[index] ?? null;
      if (name !== null) reasons.set(source, `git tracks ${quote(name)}`);
    }
    return reasons;
  } catch (reason) {
    ctx.signal.throwIfAborted();
    const reasonToKeep = `git may track its files (the index of ${top}: ${AppError.from(reason).message})`;
    return new Map(candidates.map(({ source }) => [source, reasonToKeep]));
  }
}

/** In a submodule or a second work tree, `.git` is a file that names the directory. */
async function gitDirectoryOf(ctx: Ctx, { userDisk }: GitDeps, top: string): Promise<string> {
  const dotGit = path.join(top, '.git');
  const file = await userDisk.readFile(ctx, dotGit, MAX_POINTER_BYTES);
  const [, named] = /^gitdir: (.+)/.exec(textOf(file ?? undefined)) ?? [];
  return named === undefined ? dotGit : path.resolve(top, named);
}

/** Returns null if there is no index. What a split index has deleted from its shared one still counts. */
async function findTracked(
  ctx: Ctx,
  deps: GitDeps,
  gitDirectory: string,
  directories: readonly string[],
): Promise<IndexFindings['tracked'] | null> {
  const own = await searchIndex(ctx, deps, path.join(gitDirectory, 'index'), directories);
  if (own === null) return null;
  if (own.sharedIndex === null) return own.tracked;
  const shared = await searchIndex(ctx, deps, path.join(gitDirectory, own.sharedIndex), directories);
  if (shared === null) throw new AppError('conflict', `${own.sharedIndex} is missing`);
  return own.tracked.map((name, index) => name ?? shared.tracked[index] ?? null);
}

async function searchIndex(
  ctx: Ctx,
  { parser, userDisk }: GitDeps,
  file: string,
  directories: readonly string[],
): Promise<IndexFindings | null> {
  const index = await userDisk.readFile(ctx, file, MAX_INDEX_BYTES);
  if (index === null) throw new AppError('conflict', `it has more than ${size(MAX_INDEX_BYTES)}`);
  return index.copy && parser.call(ctx, 'findInGitIndex', [index.copy.base64, directories]);
}
