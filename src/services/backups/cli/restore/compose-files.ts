/**
 * Writes the files of a Compose project from a backup. Root does that, and the repository is untrusted input.
 *
 * INVARIANTS
 * - It follows no link below the project's directory, writes into no hidden subdirectory and no directory of
 *   the system, and writes no file that a login would run.
 * - It follows no link that a container can have made.
 * - The user has named the directory, or has agreed to each path (consent.ts).
 * - It replaces a different file only if the user has asked for that, and then keeps the former one.
 */
import { lstat, readdir, readFile, rename, rmdir, stat, symlink } from 'node:fs/promises';
import path from 'node:path';
import { exists, type FileRights, unlessMissing, writeFileAtomic } from '../../../../lib/files.js';
import { isWithin } from '../../../../lib/paths.js';
import { nameByTime } from '../../../../lib/snapshot-names.js';
import { few, forShell, plain, quote } from '../../../../lib/text.js';
import type { ProjectBackup, RestoredProject } from '../../restore/restore-requests.js';
import { exitCodes, Failure } from '../../../../cli/command.js';
import {
  DEFAULT_FILES,
  defaultOverrideOf,
  hasDefaultName,
  OVERRIDE_FILES,
} from '../../../projects/definition/file-names.js';
import { overrideText } from '../../../projects/definition/override-text.js';
import {
  GUARD_PREFIX,
  localRules,
  openPath,
  pathIn,
  realPathOf,
  UntrustedLinkError,
} from '../../../../dataplane/user-files/open-path.js';
import { openDirectory } from '../../../../dataplane/user-files/saved-files.js';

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
  /** The files that the project will lack. */
  readonly gaps: readonly string[];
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
/** Other programs trust or run the files in these directories, wherever they are. */
const TRUSTED = /\/\.(ssh|git|gnupg|config|docker)(\/|$)/;
/** To replace one of these would take the files of all users or all projects away. */
const HOLDS_OTHERS = /^\/(|home|root|var|home\/[^/]+)$/;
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
    return await makePlan(withRestoredVolumes(project), choices);
  } catch (cause) {
    if (cause instanceof Failure) throw cause;
    throw refusal(project, `cannot be checked: ${(cause as Error).message}`);
  }
}

/** Adds a Compose file that gives the services their restored anonymous volumes. */
function withRestoredVolumes(project: RestoredProject): RestoredProject {
  const { files, source, unnamedVolumes: mounted = [] } = project;
  const first = files.find((file) => file.path === source.files[0])?.copy;
  if (mounted.length === 0 || !first) return project;
  const isDefault = source.files.length === 1 && hasDefaultName(source);
  const file = isDefault ? defaultOverrideOf(source) : path.join(source.directory, 'compose.restored.yaml');
  const comment = [
    '# Written by "docker openebs backup restore". Without it, Compose would give these services empty volumes.',
  ];
  const base64 = Buffer.from(overrideText({ comment, mounted, withDriver: [] })).toString('base64');
  return {
    ...project,
    source: { ...source, files: [...source.files.filter((one) => one !== file), file] },
    files: [
      ...files.filter((one) => one.path !== file),
      { path: file, realPath: file, copy: { ...first, base64 } },
    ],
  };
}

/**
 * Returns the real path, up to the first link that leads nowhere or that a container can have made. That link
 * stays in the result, where it keeps the restore from writing.
 */
async function trustedPathOf(project: RestoredProject, file: string): Promise<string> {
  try {
    await using opened = await openPath(file, localRules(project.writablePaths));
    if (opened.found !== null) return opened.realPath;
  } catch (reason) {
    if (!(reason instanceof UntrustedLinkError)) throw reason;
  }
  return path.join(await trustedPathOf(project, path.dirname(file)), path.basename(file));
}

/**
 * Adds the directories to which the containers of the backup could write. This host may know none of these
 * containers, but an earlier restore or a copy has brought their links.
 */
export async function withOwnWritablePaths(
  project: ProjectBackup,
  choices: FileChoices,
): Promise<ProjectBackup> {
  const { directory } = await findProjectDirectory(project, choices);
  const writablePaths = [...(project.writablePaths ?? [])];
  for (const { source } of project.places.filter(({ kind }) => kind === 'directory'))
    writablePaths.push(
      await trustedPathOf({ ...project, writablePaths }, wantedPathOf(project, directory, source)),
    );
  return { ...project, writablePaths: writablePaths.filter((one) => one !== '/') };
}

/** A path in the project's former directory moves with it. */
function wantedPathOf(project: RestoredProject, directory: string, former: string): string {
  return isOwnPath(project, former)
    ? path.join(directory, relativePath(project, former))
    : path.resolve('/', former);
}

function isOwnPath({ source }: RestoredProject, former: string): boolean {
  return isWithin(path.resolve('/', former), path.resolve('/', source.directory));
}

async function findProjectDirectory(project: RestoredProject, { filesIn }: FileChoices): Promise<ProjectDirectory> {
  if (filesIn === undefined)
    return {
      named: '/',
      directory: await trustedPathOf(project, path.resolve('/', project.source.directory)),
    };
  // The project's name comes from the backup, so a symbolic link with that name must not be followed.
  const named = await trustedPathOf(project, path.resolve(filesIn));
  return { named, directory: path.join(named, project.name) };
}

/** Where a path of a project goes. */
export interface Destination {
  /** Absolute, and without links, except one that leads nowhere or that a container can have made. */
  readonly target: string;
  /** It may not go to its former path, so it goes to a subdirectory of the project. */
  readonly isElsewhere: boolean;
}

/** Returns where a directory, or a file that containers write, goes. */
export async function destinationOf(
  project: RestoredProject,
  former: string,
  choices: FileChoices,
): Promise<Destination> {
  const { directory, named } = await findProjectDirectory(project, choices);
  const isOwn = isOwnPath(project, former);
  // Root's own link, such as `data -> /mnt/disk/data`, is usual. The question shows where it leads.
  const target = await trustedPathOf(project, wantedPathOf(project, directory, former));
  // Data is often in a hidden directory of its project, such as `.data`.
  const isTrusted =
    isOwn &&
    isWithin(target, directory) &&
    !TRUSTED.test(target) &&
    !isHidden(path.relative(named, directory));
  const isAllowed =
    // With `--files-in`, no question shows it.
    (choices.filesIn === undefined || (isOwn && isWithin(target, directory))) &&
    (isTrusted || !isHidden(target)) &&
    (isOwn && SYSTEM.test(named) ? isWithin(target, directory) : !SYSTEM.test(target)) &&
    !LOGIN.test(`${target}/`) &&
    !HOLDS_OTHERS.test(target) &&
    plain(target) === target;
  if (isAllowed) return { target, isElsewhere: false };
  const elsewhere = path.resolve(directory, ELSEWHERE, `.${path.resolve('/', plain(former))}`);
  await rejectUnsafeTarget(project, path.join(elsewhere, 'file'), { directory, named });
  return { target: elsewhere, isElsewhere: true };
}

/**
 * Returns the former path of a file outside of the project's directory; null if a backup may not write
 * there.
 */
async function outsideTargetOf(
  project: RestoredProject,
  former: string,
  { filesIn }: FileChoices,
): Promise<string | null> {
  const file = path.resolve('/', former);
  if (filesIn !== undefined || isOwnPath(project, file)) return null;
  const target = path.join(await trustedPathOf(project, path.dirname(file)), path.basename(file));
  return SYSTEM.test(target) || LOGIN.test(target) || isHidden(path.dirname(target)) ? null : target;
}

async function makePlan(project: RestoredProject, choices: FileChoices): Promise<FilesPlan> {
  const { directory, named } = await findProjectDirectory(project, choices);
  const gaps: string[] = [];
  const outside = new Map<string, string>();
  const found: PlannedFile[] = [];
  const notes: string[] = [];
  for (const { path: former, copy, mount } of project.files) {
    if (copy === null) continue;
    const content = Buffer.from(copy.base64, 'base64');
    const isOutside = !isInside(project, directory, former);
    const there =
      isOutside && choices.filesIn === undefined
        ? await compare(path.resolve('/', former), content)
        : 'missing';
    // A file that the project only borrows, such as a certificate, may have been renewed.
    if (there === 'same' || (there === 'different' && mount !== undefined)) {
      outside.set(former, former);
      continue;
    }
    const own = await outsideTargetOf(project, former, choices);
    if (own !== null) outside.set(former, former);
    const target = own ?? path.join(directory, relativeTargetOf(project, directory, former));
    const state = await compare(target, content);
    found.push({ target, content, state, rights: limited(copy), directoryRights: limited(copy.directory) });
    if (isOutside && own === null)
      (choices.filesIn === undefined ? gaps : notes).push(
        `${quote(former, 200)} is outside of the project's directory, or in one that other programs trust: if you trust the path, copy the file there from ${target}`,
      );
  }
  const isKept = choices.files === 'keep';
  const files = found.filter(({ state }) => state === 'missing' || (state === 'different' && !isKept));
  for (const { target } of files) await rejectUnsafeTarget(project, target, { named, directory });
  const different = found.filter(({ state }) => state === 'different').map(({ target }) => target);
  if (different.length > 0 && choices.files === undefined) throw differenceError(project, different);
  if (isKept) notes.push(...different.map((file) => `kept ${file}, which differs from the backup`));
  const nameOf = (file: string) => outside.get(file) ?? relativeTargetOf(project, directory, file);
  return { directory, files, notes, gaps, start: startCommand(project, directory, nameOf) };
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
interface ProjectDirectory {
  readonly directory: string;
  /** The part of `directory` that the user has typed, or `/`. This part is trusted. */
  readonly named: string;
}

async function rejectUnsafeTarget(
  project: RestoredProject,
  target: string,
  { directory, named }: ProjectDirectory,
): Promise<void> {
  const parent = path.dirname(target);
  if ((SYSTEM.test(target) && !SYSTEM.test(named)) || isHidden(path.relative(named, directory)))
    throw refusal(
      project,
      `include ${target}, but a backup may not write to a directory of the system, or to a hidden one`,
    );
  if ((await realPathOf(parent, localRules())) !== parent)
    throw refusal(project, `include ${target}, but a restore writes through no symbolic link`);
  if ((await unlessMissing(lstat(target)))?.isDirectory() && !(await isEmptyDirectory(target)))
    throw refusal(project, `include ${target}, which is now a directory with other files`);
}

function refusal({ name }: RestoredProject, why: string): Failure {
  return new Failure(
    exitCodes.failed,
    `the files of project ${name} ${why}. Choose another directory: "--files-in /srv" writes them to /srv/${name}`,
  );
}

/**
 * Puts a link that leads nowhere in place of each converted directory of the project, as `project protect`
 * does. Without it, a start without the override file would begin anew in an empty directory.
 */
export async function writeGuardLinks(project: RestoredProject, { directory }: FilesPlan): Promise<void> {
  for (const { source, volume } of project.conversions ?? []) {
    const name = path.relative(path.resolve('/', project.source.directory), path.resolve('/', source));
    const link = path.join(directory, name);
    const isOwn = name !== '' && isWithin(link, directory) && !TRUSTED.test(link) && !LOGIN.test(link);
    if (!isOwn || (await realPathOf(link, localRules())) !== link || (await unlessMissing(lstat(link))))
      continue;
    await using parent = await openDirectory(path.dirname(link));
    await symlink(GUARD_PREFIX + encodeURIComponent(volume), pathIn(parent, path.basename(link)));
  }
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
function relativeTargetOf(project: RestoredProject, directory: string, file: string): string {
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
function startCommand(project: RestoredProject, directory: string, nameOf: (file: string) => string): string {
  const [files, envFiles] = [project.source.files.map(nameOf), project.source.envFiles.map(nameOf)];
  const areDefault = files.every((file) => [...DEFAULT_FILES, ...OVERRIDE_FILES].includes(file));
  const words = [
    ...(path.basename(directory) === project.name ? [] : ['--project-name', project.name]),
    ...(files[0]?.includes('/') ? ['--project-directory', '.'] : []),
    ...(areDefault ? [] : files.flatMap((file) => ['--file', file])),
    ...(envFiles.join() === '.env' ? [] : envFiles.flatMap((file) => ['--env-file', file])),
    ...(project.profiles ?? []).flatMap((profile) => ['--profile', profile]),
  ];
  return ['cd', forShell(directory), '&& docker compose', ...words.map(forShell), 'up -d'].join(' ');
}
