/**
 * Writes the files of a Compose project from a backup. Root does that, and the repository is untrusted input.
 *
 * INVARIANTS
 * - It writes only below the directory of the project, through no link in it, into no hidden subdirectory, and nothing that a login runs.
 * - The backup chooses that directory only if it is no place of the system, and if it is missing, empty, or has the project already.
 * - It replaces a different file only if the user has asked for that, and then keeps the former one.
 */
import { lstat, readdir, readFile, rename, rmdir, stat } from 'node:fs/promises';
import path from 'node:path';
import type { RestoredProject } from '../../admin/messages.js';
import { type FileRights, unlessMissing, writeFileAtomic } from '../../lib/files.js';
import { nameByTime } from '../../lib/snapshot-names.js';
import { few, quote } from '../../lib/text.js';
import { exitCodes, Failure } from '../command.js';
import { DEFAULT_FILES, OVERRIDE_FILES } from '../projects/configuration.js';
import { openDirectory, pathIn, wouldBeRealPath } from '../projects/project-files.js';

/** What the user has said about the files of projects. */
export interface FileChoices {
  /** Each project gets a directory in this one, instead of its former one. */
  readonly filesIn: string | undefined;
  /** What happens to a file that exists with other content. Undefined: the restore is refused. */
  readonly files: 'keep' | 'replace' | undefined;
}

/** A file that is missing, or that will be replaced. */
interface PlannedFile {
  /** Absolute, and without links. */
  readonly target: string;
  readonly content: Buffer;
  readonly rights: FileRights;
  readonly directoryRights: FileRights;
  readonly state: 'missing' | 'same' | 'different';
}

/** What `writeProjectFiles` will do. */
export interface FilesPlan {
  readonly files: readonly PlannedFile[];
  readonly notes: readonly string[];
  /** The shell command that starts the project. */
  readonly start: string;
}

/** The system runs or trusts what it finds in these directories. */
const SYSTEM = /^\/(bin|boot|dev|efi|etc|lib\w*|proc|run|sbin|sys|usr|var\/(lib|run|spool))(\/|$)/;
/** Shells and daemons search such directories for programs, for example ~/bin and /opt/containerd/bin. */
const PROGRAMS = /^\/(snap|nix)(\/|$)|\/(s?bin|lib)(\/|$)/;
/** A project may be in a home directory itself. A login runs its hidden files, such as `.profile`, and finds programs in its `bin`. */
const LOGIN = /\/(root|home\/[^/]+)\/(bin\/|\.(?!env))/;
/** Gets the files that were outside of the project's directory. */
const ELSEWHERE = 'restored-from-elsewhere';

/**
 * Decides where the files of a project go. It changes nothing.
 * @throws Failure if the directory is not safe, or if a file differs and the user has not said what to do
 */
export async function planProjectFiles(project: RestoredProject, choices: FileChoices): Promise<FilesPlan> {
  const directory = await chooseDirectory(project, choices.filesIn);
  const files: PlannedFile[] = [];
  const notes: string[] = [];
  for (const { path: former, copy } of project.files) {
    if (copy === null) continue;
    const target = path.join(directory, placeOf(project, former));
    const content = Buffer.from(copy.base64, 'base64');
    const state = await compare(target, content);
    files.push({ target, content, state, rights: limited(copy), directoryRights: limited(copy.directory) });
    if (!isInside(project, former) && (await compare(former, content)) !== 'same')
      notes.push(
        `${quote(former, 200)} is outside of the project's directory, or in a place that other programs trust: if you trust the path, copy the file there from ${target}`,
      );
  }
  const different = files.filter(({ state }) => state === 'different').map(({ target }) => target);
  if (different.length > 0 && choices.files === undefined) throw differenceError(project, different);
  const isKept = choices.files === 'keep';
  if (isKept) notes.push(...different.map((file) => `kept ${file}, which differs from the backup`));
  return {
    files: files.filter(({ state }) => state === 'missing' || (state === 'different' && !isKept)),
    notes,
    start: startCommand(project, directory),
  };
}

/** Carries out the plan, and returns one line for each file. */
export async function writeProjectFiles({ files }: FilesPlan): Promise<string[]> {
  const lines: string[] = [];
  for (const file of files) {
    const line = await write(file).catch((cause: unknown) => {
      throw new Failure(exitCodes.failed, `cannot write ${file.target}: ${(cause as Error).message}`, {
        cause,
      });
    });
    lines.push(line);
  }
  return lines;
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

async function chooseDirectory(project: RestoredProject, to: string | undefined): Promise<string> {
  if (to !== undefined) return wouldBeRealPath(path.resolve(to, project.name));
  const former = path.resolve('/', project.source.directory);
  const directory = await wouldBeRealPath(former);
  const refuse = (why: string) =>
    new Failure(
      exitCodes.failed,
      `the files of project ${project.name} were in ${quote(former, 200)}, ${why}. ` +
        `Choose the place yourself: "--files-in /srv" writes them to /srv/${project.name}`,
    );
  if ([former, directory].some((one) => SYSTEM.test(one) || PROGRAMS.test(one) || isHidden(one)))
    throw refuse('but a backup may not write to a directory of the system, or to a hidden one');
  const found = (await unlessMissing(readdir(directory))) ?? [];
  // Without a copy to compare, the name of any file would open the directory of another project.
  const own = project.files
    .filter(({ copy, path: file }) => copy !== null && project.source.files.includes(file))
    .map((file) => file.path)
    .filter((file) => /\.(ya?ml|json)$/.test(file));
  if (found.length > 0 && !own.some((file) => found.includes(placeOf(project, file))))
    throw refuse('which now has other files, and no Compose file of the project');
  return directory;
}

function isHidden(file: string): boolean {
  return file.split('/').some((name) => name.startsWith('.'));
}

function relativePath({ source }: RestoredProject, file: string): string {
  return path.relative(path.resolve('/', source.directory), path.resolve('/', file));
}

/** A hidden directory such as `.ssh` or `.git` makes other programs trust or run its files. `..` is hidden, too. */
function isInside(project: RestoredProject, file: string): boolean {
  if (LOGIN.test(path.resolve('/', file))) return false;
  const names = relativePath(project, file).split('/');
  return !isHidden(names.slice(0, -1).join('/')) && !['', '..'].includes(names.at(-1) ?? '');
}

/** Returns the path of a file relative to the new directory of its project. */
function placeOf(project: RestoredProject, file: string): string {
  return isInside(project, file)
    ? relativePath(project, file)
    : path.join(ELSEWHERE, path.resolve('/', file));
}

async function compare(target: string, content: Buffer): Promise<PlannedFile['state']> {
  if ((await unlessMissing(lstat(target))) === null || (await isEmptyDirectory(target))) return 'missing';
  const found = await unlessMissing(stat(target));
  const isSame = found?.isFile() && found.size === content.length && content.equals(await readFile(target));
  return isSame ? 'same' : 'different';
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

/** Names only what Compose would not find by itself. */
function startCommand(project: RestoredProject, directory: string): string {
  const files = project.source.files.map((file) => placeOf(project, file));
  const envFiles = project.source.envFiles.map((file) => placeOf(project, file));
  const areDefault = files.every((file) => [...DEFAULT_FILES, ...OVERRIDE_FILES].includes(file));
  const words = [
    ...(path.basename(directory) === project.name ? [] : ['--project-name', project.name]),
    ...(files[0]?.includes('/') ? ['--project-directory', '.'] : []),
    ...(areDefault ? [] : files.flatMap((file) => ['--file', file])),
    ...(envFiles.join() === '.env' ? [] : envFiles.flatMap((file) => ['--env-file', file])),
  ];
  return ['cd', forShell(directory), '&& docker compose', ...words.map(forShell), 'up -d'].join(' ');
}

/** Users paste the command into a root shell. */
function forShell(word: string): string {
  return /^[\w./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;
}
