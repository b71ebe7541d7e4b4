/**
 * Writes the files of a Compose project from a backup. Root does that, and the repository is untrusted input.
 *
 * INVARIANTS
 * - It writes only below the project's directory. It follows no link there, writes into no hidden
 *   subdirectory, and writes no file that a login would run.
 * - The user has named that directory, or has agreed to it (consent.ts).
 * - It replaces a different file only if the user has asked for that, and then keeps the former one.
 */
import { lstat, readdir, readFile, rename, rmdir, stat } from 'node:fs/promises';
import path from 'node:path';
import { exists, type FileRights, unlessMissing, writeFileAtomic } from '../../../../lib/files.js';
import { nameByTime } from '../../../../lib/snapshot-names.js';
import { few, forShell, plain, quote } from '../../../../lib/text.js';
import type { RestoredProject } from '../../restore/restore-requests.js';
import { exitCodes, Failure } from '../../../../cli/command.js';
import { DEFAULT_FILES, OVERRIDE_FILES } from '../../../projects/cli/configuration.js';
import { openDirectory, pathIn, wouldBeRealPath } from '../../../projects/cli/project-files.js';

/** What the user has said about the files of projects. */
export interface FileChoices {
  /** Each project gets a directory in this one, instead of its former one. */
  readonly filesIn: string | undefined;
  /** What happens to a file that exists with other content. Undefined: the restore is refused. */
  readonly files: 'keep' | 'replace' | undefined;
}

/** A file that is missing, or that will be replaced. */
export interface PlannedFile {
  /** Absolute, and without links. */
  readonly target: string;
  readonly content: Buffer;
  readonly rights: FileRights;
  readonly directoryRights: FileRights;
  readonly state: 'missing' | 'same' | 'different';
}

/** What `writeProjectFiles` will do. */
export interface FilesPlan {
  /** Absolute, and without links. */
  readonly directory: string;
  readonly files: readonly PlannedFile[];
  readonly notes: readonly string[];
  /** The shell command that starts the project. */
  readonly start: string;
}

/**
 * The system runs or trusts the files in these directories. The list cannot be complete: it only limits the
 * harm of a careless `--yes`.
 */
const SYSTEM = /^\/(bin|boot|dev|efi|etc|lib\w*|proc|run|sbin|sys|usr|var\/(lib|run|spool))(\/|$)/;
/**
 * A project may be directly in a home directory. There, a login runs hidden files such as `.profile`, and
 * finds programs in `bin`.
 */
const LOGIN = /\/(root|home\/[^/]+)\/(bin\/|\.(?!env))/;
/** The subdirectory for files that were outside the project's directory. */
const ELSEWHERE = 'restored-from-elsewhere';

/**
 * Decides where the files of a project go. It changes nothing.
 * @throws Failure if a file cannot or may not be written, or if one differs and the user has not said what to
 * do
 */
export async function planProjectFiles(project: RestoredProject, choices: FileChoices): Promise<FilesPlan> {
  rejectInvisibleCharacters(project);
  try {
    return await makePlan(project, choices);
  } catch (cause) {
    if (cause instanceof Failure) throw cause;
    throw refusal(project, `cannot be checked: ${(cause as Error).message}`);
  }
}

async function makePlan(project: RestoredProject, choices: FileChoices): Promise<FilesPlan> {
  // The project's name comes from the backup, so a symbolic link with that name must not be followed.
  const named = choices.filesIn === undefined ? null : await wouldBeRealPath(path.resolve(choices.filesIn));
  const directory =
    named === null
      ? await wouldBeRealPath(path.resolve('/', project.source.directory))
      : path.join(named, project.name);
  const found: PlannedFile[] = [];
  const notes: string[] = [];
  for (const { path: former, copy } of project.files) {
    if (copy === null) continue;
    const target = path.join(directory, placeOf(project, directory, former));
    const content = Buffer.from(copy.base64, 'base64');
    const state = await compare(target, content);
    found.push({ target, content, state, rights: limited(copy), directoryRights: limited(copy.directory) });
    if (!isInside(project, directory, former))
      notes.push(
        `${quote(former, 200)} is outside of the project's directory, or in a place that other programs trust: if you trust the path, copy the file there from ${target}`,
      );
  }
  const isKept = choices.files === 'keep';
  const files = found.filter(({ state }) => state === 'missing' || (state === 'different' && !isKept));
  for (const { target } of files)
    await rejectUnsafeTarget(project, target, { named: named ?? '/', directory });
  const different = found.filter(({ state }) => state === 'different').map(({ target }) => target);
  if (different.length > 0 && choices.files === undefined) throw differenceError(project, different);
  if (isKept) notes.push(...different.map((file) => `kept ${file}, which differs from the backup`));
  return { directory, files, notes, start: startCommand(project, directory) };
}

/** With a line break, a path could add lines to the question, or print a command of its own. */
function rejectInvisibleCharacters({ files, name, source }: RestoredProject): void {
  const paths = [source.directory, ...source.files, ...source.envFiles, ...files.map((file) => file.path)];
  const odd = paths.find((file) => plain(file) !== file);
  if (odd === undefined) return;
  throw new Failure(
    exitCodes.failed,
    `the backup of project ${name} has the path ${quote(odd, 200)}, with an invisible character: ` +
      'choose an earlier backup with --at, or restore its volumes by their names',
  );
}

/** Where the files of a project go. */
interface Place {
  readonly directory: string;
  /** The part of `directory` that the user has typed, or `/`. This part is trusted. */
  readonly named: string;
}

async function rejectUnsafeTarget(
  project: RestoredProject,
  target: string,
  { directory, named }: Place,
): Promise<void> {
  const parent = path.dirname(target);
  if ((SYSTEM.test(target) && !SYSTEM.test(named)) || isHidden(path.relative(named, directory)))
    throw refusal(
      project,
      `include ${target}, but a backup may not write to a directory of the system, or to a hidden one`,
    );
  if ((await wouldBeRealPath(parent)) !== parent)
    throw refusal(project, `include ${target}, but a restore writes through no symbolic link`);
  if ((await unlessMissing(lstat(target)))?.isDirectory() && !(await isEmptyDirectory(target)))
    throw refusal(project, `include ${target}, which is now a directory with other files`);
}

function refusal({ name }: RestoredProject, why: string): Failure {
  return new Failure(
    exitCodes.failed,
    `the files of project ${name} ${why}. Choose another place: "--files-in /srv" writes them to /srv/${name}`,
  );
}

/**
 * Carries out the plan.
 * @param report gets one line for each file, as soon as that is written
 * @throws Failure, after it has removed the directories that it has created for the file that has failed
 */
export async function writeProjectFiles({ files }: FilesPlan, report: (line: string) => void): Promise<void> {
  for (const file of files) {
    const missing = await missingParents(file.target);
    try {
      report(await write(file));
    } catch (cause) {
      // rmdir removes only empty directories, so no file is lost.
      for (const directory of missing) await rmdir(directory).catch(() => undefined);
      throw new Failure(exitCodes.failed, `cannot write ${file.target}: ${(cause as Error).message}`, {
        cause,
      });
    }
  }
}

/** Returns the directories above a path that do not exist, the deepest first. */
async function missingParents(file: string): Promise<string[]> {
  const parent = path.dirname(file);
  return (await exists(parent)) ? [] : [parent, ...(await missingParents(parent))];
}

async function write({ target, content, rights, directoryRights, state }: PlannedFile): Promise<string> {
  await using directory = await openDirectory(path.dirname(target), directoryRights);
  const file = pathIn(directory, path.basename(target));
  // Docker creates an empty directory where a container mounts a file that is missing.
  if (await isEmptyDirectory(file)) await rmdir(file);
  const isTaken = (await unlessMissing(lstat(file))) !== null;
  if (isTaken && state === 'missing')
    throw new Failure(exitCodes.failed, 'somebody has created it meanwhile');
  const names = new Set(await readdir(pathIn(directory)));
  const kept = nameByTime(new Date(), names, `${path.basename(target)}.before-restore-`);
  if (isTaken) await rename(file, pathIn(directory, kept));
  await writeFileAtomic(file, content, rights);
  return isTaken ? `replaced ${target}; the former file is kept beside it as ${kept}` : `wrote ${target}`;
}

function isHidden(file: string): boolean {
  return file.split('/').some((name) => name.startsWith('.'));
}

function relativePath({ source }: RestoredProject, file: string): string {
  return path.relative(path.resolve('/', source.directory), path.resolve('/', file));
}

/**
 * A hidden directory such as `.ssh` or `.git` makes other programs trust or run its files. `..` is hidden,
 * too.
 */
function isInside(project: RestoredProject, directory: string, file: string): boolean {
  if (LOGIN.test(path.join(directory, relativePath(project, file)))) return false;
  const names = relativePath(project, file).split('/');
  return !isHidden(names.slice(0, -1).join('/')) && !['', '..'].includes(names.at(-1) ?? '');
}

/** Returns the path of a file relative to the new directory of its project. */
function placeOf(project: RestoredProject, directory: string, file: string): string {
  return isInside(project, directory, file)
    ? relativePath(project, file)
    : path.join(ELSEWHERE, path.resolve('/', file));
}

async function compare(target: string, content: Buffer): Promise<PlannedFile['state']> {
  if ((await unlessMissing(lstat(target))) === null || (await isEmptyDirectory(target))) return 'missing';
  const found = await unlessMissing(stat(target));
  if (!found?.isFile() || found.size !== content.length) return 'different';
  // Files in /proc report the size 0, and reading some of them blocks forever.
  return found.size === 0 || content.equals(await readFile(target)) ? 'same' : 'different';
}

async function isEmptyDirectory(file: string): Promise<boolean> {
  return (await unlessMissing(lstat(file)))?.isDirectory() === true && (await readdir(file)).length === 0;
}

/** Drops setuid and the like. */
function limited({ mode, uid, gid }: FileRights): FileRights {
  return { mode: mode & 0o777, uid, gid };
}

function differenceError({ name }: RestoredProject, files: readonly string[]): Failure {
  return new Failure(
    exitCodes.failed,
    `the backup of project ${name} has another version of ${few(files)}. ` +
      'Add "--files replace", which keeps the present version beside it, or "--files keep"',
  );
}

/** Adds only the options that Compose cannot derive by itself. */
function startCommand(project: RestoredProject, directory: string): string {
  const files = project.source.files.map((file) => placeOf(project, directory, file));
  const envFiles = project.source.envFiles.map((file) => placeOf(project, directory, file));
  const areDefault = files.every((file) => [...DEFAULT_FILES, ...OVERRIDE_FILES].includes(file));
  const words = [
    ...(path.basename(directory) === project.name ? [] : ['--project-name', project.name]),
    ...(files[0]?.includes('/') ? ['--project-directory', '.'] : []),
    ...(areDefault ? [] : files.flatMap((file) => ['--file', file])),
    ...(envFiles.join() === '.env' ? [] : envFiles.flatMap((file) => ['--env-file', file])),
  ];
  return ['cd', forShell(directory), '&& docker compose', ...words.map(forShell), 'up -d'].join(' ');
}
