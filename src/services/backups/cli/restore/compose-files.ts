/**
 * Decides where the files of a Compose project go. Root writes them, and the repository is untrusted input.
 *
 * INVARIANTS
 * - It follows no link below the project's directory, and chooses no path that the host runs or trusts
 *   (host-paths.ts).
 * - It follows no link that a container can have made.
 * - The user has named the directory, or has agreed to each path (consent.ts).
 * - A different file is replaced only if the user has asked for that.
 */
import { lstat, readFile, stat } from 'node:fs/promises';
import path from 'node:path';
import { type FileRights, unlessMissing } from '../../../../lib/files.js';
import { isWithin } from '../../../../lib/paths.js';
import { few, forShell, plain, quote } from '../../../../lib/text.js';
import type { ProjectBackup, RestoredProject } from '../../restore/restore-requests.js';
import { exitCodes, Failure } from '../../../../cli/command.js';
import { DEFAULT_FILES, OVERRIDE_FILES } from '../../../../docker/compose-names.js';
import {
  localRules,
  openPath,
  realPathOf,
  UntrustedLinkError,
} from '../../../../dataplane/user-files/open-path.js';
import { mountPathOf } from '../../../projects/cli/front.js';
import { limited } from '../../../../dataplane/user-files/saved-files.js';
import type { AgreedFile } from '../../restore/project/request.js';
import { belongsToHost, belongsToLogin, holdsOthers } from './host-paths.js';
import { isEmptyDirectory } from '../../../../dataplane/user-files/set-aside.js';

/** What the user has said about the files of projects. */
export interface FileChoices {
  /** Each project gets a directory in this one, instead of its former one. */
  readonly filesIn: string | undefined;
  /** What happens to a file that exists with other content. Undefined: the restore is refused. */
  readonly files: 'keep' | 'replace' | undefined;
}

export interface PlannedFile {
  /** Absolute, and without links. */
  readonly target: string;
  /** Its position among the files of the backup. */
  readonly index: number;
  readonly rights: FileRights;
  readonly directoryRights: FileRights;
  readonly state: 'missing' | 'same' | 'different';
}

export interface FilesPlan {
  /** Absolute, and without links. */
  readonly directory: string;
  /** Those that are missing, or that will be replaced. */
  readonly files: readonly PlannedFile[];
  /** Those that need no change now. */
  readonly present: readonly PlannedFile[];
  readonly notes: readonly string[];
  /** The files that the project will lack. */
  readonly gaps: readonly string[];
  /** The shell command that starts the project. */
  readonly start: string;
}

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
  const written = project.places.flatMap((one) =>
    one.kind === 'directory' ? one.source : (mountPathOf(one) ?? []),
  );
  for (const source of written)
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

async function findProjectDirectory(
  project: RestoredProject,
  { filesIn }: FileChoices,
): Promise<ProjectDirectory> {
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
  /** Where its containers will look for it. */
  readonly named: string;
  /** It may not go to its former path, so it goes to a subdirectory of the project. */
  readonly isElsewhere: boolean;
}

/** Returns where a directory, a volume with a path, or a file that containers write, goes. */
export async function destinationOf(
  project: RestoredProject,
  former: string,
  choices: FileChoices,
  isFile = false,
): Promise<Destination> {
  const { directory, named } = await findProjectDirectory(project, choices);
  const isOwn = isOwnPath(project, former);
  // Root's own link, such as `data -> /mnt/disk/data`, is usual. The question shows where it leads.
  const wanted = wantedPathOf(project, directory, former);
  const target = await trustedPathOf(project, wanted);
  const isInProject = isOwn && isWithin(target, directory);
  const isAllowed =
    // With `--files-in`, no question shows it.
    (choices.filesIn === undefined || (isInProject && !belongsToHost(`${directory}/`, named))) &&
    !belongsToHost(isFile ? target : `${target}/`, isInProject ? named : '/') &&
    !holdsOthers(target) &&
    plain(target) === target;
  const sought = plain(choices.filesIn === undefined ? path.resolve('/', former) : wanted);
  if (isAllowed) return { target, named: sought, isElsewhere: false };
  const elsewhere = path.resolve(directory, ELSEWHERE, `.${path.resolve('/', plain(former))}`);
  await rejectUnsafeTarget(project, path.join(elsewhere, 'file'), { directory, named });
  return { target: elsewhere, named: sought, isElsewhere: true };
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
  return belongsToHost(target) ? null : target;
}

async function makePlan(project: RestoredProject, choices: FileChoices): Promise<FilesPlan> {
  const { directory, named } = await findProjectDirectory(project, choices);
  const gaps: string[] = [];
  const outside = new Map<string, string>();
  const found: PlannedFile[] = [];
  const notes: string[] = [];
  for (const [index, { path: former, copy, mount }] of project.files.entries()) {
    if (copy === null) continue;
    const content = Buffer.from(copy.base64, 'base64');
    const isOutside = !isInside(project, directory, former);
    const there =
      isOutside && choices.filesIn === undefined
        ? await compare(path.resolve('/', former), content)
        : 'missing';
    const own = await outsideTargetOf(project, former, choices);
    const saved = { index, rights: limited(copy), directoryRights: limited(copy.directory) };
    // A file that the project only borrows, such as a certificate, may have been renewed.
    if (there === 'same' || (there === 'different' && mount !== undefined)) {
      outside.set(former, former);
      if (own !== null) found.push({ ...saved, target: own, state: 'same' });
      continue;
    }
    if (own !== null) outside.set(former, former);
    const target = own ?? path.join(directory, relativeTargetOf(project, directory, former));
    const state = await compare(target, content);
    found.push({ ...saved, target, state });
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
  const present = found.filter((one) => !files.includes(one));
  return { directory, files, present, notes, gaps, start: startCommand(project, directory, nameOf) };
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
  // What goes to `ELSEWHERE` keeps its former names, such as `.ssh`.
  const checked = isWithin(target, path.join(directory, ELSEWHERE))
    ? path.join(directory, ELSEWHERE, '/')
    : target;
  if (belongsToHost(checked, named) || belongsToHost(path.join(directory, '/'), named))
    throw refusal(
      project,
      `include ${target}, but a backup may not write where the host runs or trusts files`,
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
 * Returns the files that the plugin may write.
 * @param directories the targets that it restores first. They may bring another version of a file, or none
 * @param own the project's own directories. Their backups can be older than that of these files
 */
export function agreedFilesOf(
  { files, present }: FilesPlan,
  directories: readonly string[],
  choices: FileChoices,
  own: readonly string[] = [],
): AgreedFile[] {
  const isInDirectory = ({ target }: PlannedFile) => directories.some((one) => isWithin(target, one));
  return [...files, ...present.filter(isInDirectory)].map((file) => {
    const { index, state, target } = file;
    if (isInDirectory(file)) return { index, target, ifDifferent: choices.files ?? 'keep' };
    const mustBeMissing = state === 'missing' && !own.some((one) => isWithin(target, one));
    return { index, target, ifDifferent: mustBeMissing ? 'fail' : 'replace' };
  });
}

function relativePath({ source }: RestoredProject, file: string): string {
  return path.relative(path.resolve('/', source.directory), path.resolve('/', file));
}

/** False also for a file that other programs trust or run, such as one in `.ssh`. */
function isInside(project: RestoredProject, directory: string, file: string): boolean {
  const relative = relativePath(project, file);
  if (relative === '' || relative.split('/').includes('..')) return false;
  return !belongsToLogin(path.join(directory, relative), directory);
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
