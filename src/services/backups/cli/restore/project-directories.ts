/**
 * Brings the directories and local volumes of a project back. Root does that, and the repository is untrusted
 * input.
 *
 * INVARIANTS
 * - The user has agreed to each place (consent.ts). None is in a directory of the system.
 * - The files arrive in a staging directory, and get to their place in one rename. Only a disk of its own is
 *   filled directly, and only if it is empty.
 * - No link in a backup leads a download elsewhere, or takes the place of a directory or a file.
 * - What is at the place is kept beside it, never deleted.
 */
import { execFile } from 'node:child_process';
import { type FileHandle, lstat, mkdir, mkdtemp, readdir, rename, rmdir } from 'node:fs/promises';
import path from 'node:path';
import { promisify } from 'node:util';
import { type CommandContext, exitCodes, Failure } from '../../../../cli/command.js';
import { exists, unlessMissing } from '../../../../lib/files.js';
import { asList, asObject, asText } from '../../../../lib/json.js';
import { isWithin } from '../../../../lib/paths.js';
import { nameByTime } from '../../../../lib/snapshot-names.js';
import { few, forShell } from '../../../../lib/text.js';
import { localRules, pathIn, realPathOf } from '../../../../dataplane/user-files/open-path.js';
import { openDirectory } from '../../../../dataplane/user-files/saved-files.js';
import { describePlace } from '../../../projects/places/place.js';
import type { Backup, SavedPlace } from '../../format.js';
import type { ProjectBackup } from '../../restore/restore-requests.js';
import { destinationOf, type FileChoices } from './compose-files.js';

/** A directory, a single file or a local volume that comes back. */
export interface PlannedDirectory {
  readonly backup: Backup;
  readonly place: SavedPlace;
  /** A path without links, or the name of a local volume. */
  readonly target: string;
  readonly replaces: boolean;
  /** The relative paths of the places in it that its backup leaves out, and that stay as they are. */
  readonly spared: readonly string[];
  /** The directories to which containers can write. The staging directory stays out of them. */
  readonly writablePaths?: readonly string[] | undefined;
}

export interface DirectoriesPlan {
  /** Each comes after those that contain it. */
  readonly directories: readonly PlannedDirectory[];
  readonly notes: readonly string[];
  /** The data that the project will lack. */
  readonly gaps: readonly string[];
}

export interface DirectoryChoices extends FileChoices {
  /** Leaves each place alone that has files. */
  readonly all: boolean;
}

/**
 * Decides where the directories of a project go. It changes nothing.
 * @throws Failure if a running container uses one that it would write
 */
export async function planDirectories(
  context: CommandContext,
  project: ProjectBackup,
  backups: readonly Backup[],
  choices: DirectoryChoices,
): Promise<DirectoriesPlan> {
  const [directories, notes, gaps]: [PlannedDirectory[], string[], string[]] = [[], [], []];
  const diverted: string[] = [];
  const places = project.places.filter(({ backup }) => backup !== undefined);
  for (const place of places.toSorted((one, other) => one.source.length - other.source.length)) {
    const name = describePlace(place);
    const backup = backups.find((one) => one.name === place.backup);
    const byHand = `To get its files: docker openebs backup restore ${place.backup ?? ''} --to DIRECTORY`;
    const found = backup && (await findTarget(context, project, { backup, place }, choices));
    if (!backup || !found) gaps.push(`the repository has no backup of ${name} from that time`);
    else if (typeof found === 'string')
      (place.isShare ? notes : gaps).push(`${name} is not restored, because ${found}. ${byHand}`);
    else if (found.hasFiles && (choices.all || choices.files === 'keep' || place.kind === 'project files'))
      notes.push(
        `${name} has files, and stays as it is${place.kind === 'project files' ? '' : `. To replace them: docker openebs backup restore --project ${project.name}`}`,
      );
    else {
      const spared = project.places
        .filter((one) => one !== place && isWithin(one.source, place.source))
        .filter(({ isLeftOut, kind }) => isLeftOut || kind === 'project files')
        .map(({ source }) => path.relative(place.source, source));
      directories.push({
        backup,
        place,
        target: found.target,
        replaces: found.hasFiles,
        spared,
        writablePaths: project.writablePaths,
      });
      if (!found.isElsewhere) continue;
      // A directory moves together with the one that contains it.
      const isInOther = diverted.some((target) => isWithin(found.target, target));
      diverted.push(found.target);
      if (!isInOther)
        gaps.push(
          `${name} is restored to ${found.target}, not to its former path. If you trust the path, run this before you start the project: ` +
            `mkdir -p ${forShell(path.dirname(place.source))} && mv -T ${forShell(found.target)} ${forShell(place.source)}`,
        );
    }
  }
  await rejectIfUsed(context, project, directories);
  return { directories, notes, gaps };
}

interface Target {
  readonly target: string;
  readonly hasFiles: boolean;
  readonly isElsewhere: boolean;
}

/** Returns the target, or why there is none. */
async function findTarget(
  context: CommandContext,
  project: ProjectBackup,
  { backup, place }: Pick<PlannedDirectory, 'backup' | 'place'>,
  choices: DirectoryChoices,
): Promise<Target | string> {
  if (place.isShare) return 'it is a network share, which has its own files';
  if (place.kind === 'local volume') {
    const target = place.backup ?? '';
    const { Driver, Mountpoint, Options } = await findVolume(context, target);
    if (Driver === undefined) return { target, hasFiles: false, isElsewhere: false };
    if (Driver !== 'local' || 'device' in asObject(Options)) return 'another kind of volume has its name now';
    return { target, hasFiles: await hasFiles(asText(Mountpoint)), isElsewhere: false };
  }
  const { target, isElsewhere } = await destinationOf(project, place.source, choices);
  const found = await unlessMissing(lstat(target));
  if (found?.isSymbolicLink())
    return `a link is at its path. If it is a volume now, first run "docker openebs project unprotect ${project.name}". Otherwise remove the link, which a container may have made`;
  if ((await realPathOf(target, localRules())) !== target)
    return `its path has a link that a container may have made. Remove that link`;
  const isFilled = (await hasFiles(target)) && !(await isResumed(target, backup));
  const wouldReplace = isFilled && place.kind === 'directory' && !choices.all && choices.files !== 'keep';
  if (wouldReplace && (await isDisk(target)))
    return 'it is a disk that has files, which "--files keep" accepts';
  return { target, hasFiles: isFilled, isElsewhere };
}

/** Asking for one volume would make the engine forget the labels of a volume that is being restored. */
async function findVolume({ engine }: CommandContext, name: string) {
  return (
    asList(asObject(await engine.ask('/volumes'))['Volumes'])
      .map(asObject)
      .find(({ Name }) => Name === name) ?? {}
  );
}

async function rejectIfUsed(
  { engine }: CommandContext,
  project: ProjectBackup,
  planned: readonly PlannedDirectory[],
): Promise<void> {
  if (planned.length === 0) return;
  const running = asList(await engine.ask('/containers/json'));
  const real = new Map<string, string>();
  for (const { Source, Type } of running
    .flatMap((container) => asList(asObject(container)['Mounts']))
    .map(asObject))
    if (Type === 'bind')
      real.set(asText(Source), await realPathOf(asText(Source), localRules()).catch(() => asText(Source)));
  const usersOf = (container: unknown) => {
    const { Mounts, Names } = asObject(container);
    const isUsed = asList(Mounts)
      .map(asObject)
      .some(({ Name, Source }) =>
        planned.some(({ target }) => Name === target || isWithin(real.get(asText(Source)) ?? '', target)),
      );
    return isUsed ? asText(asList(Names)[0]).slice(1) : [];
  };
  const users = running.flatMap(usersOf).filter((name) => !name.startsWith('openebs-job-'));
  if (users.length === 0) return;
  throw new Failure(
    exitCodes.failed,
    `containers use the directories of project ${project.name}: stop ${few(users)} first, for example with "docker compose -p ${project.name} stop"`,
  );
}

/** Downloads a backup into a directory of this host, and resolves when that has ended. */
export type Download = (backup: Backup, directory: string) => Promise<void>;

/**
 * Restores one place. If it is interrupted, the next call goes on.
 * @param target its path on this host, also for a local volume
 * @returns a line for the user
 */
export async function restoreDirectory(
  planned: PlannedDirectory,
  target: string,
  download: Download,
): Promise<string> {
  const { backup, place, spared } = planned;
  const name = place.kind === 'local volume' ? `volume ${backup.name}` : target;
  // The owner of the directory could replace it with a link during the download.
  await using parent = await openDirectory(path.dirname(target));
  const isDirect = await isDisk(target);
  if (isDirect && (await hasFiles(target)) && !(await isResumed(target, backup)))
    throw new Failure(exitCodes.failed, `${target} is a disk that has files`);
  const staging = isDirect
    ? await makePrivate(stagingOf(target, backup))
    : await makeStaging(parent, target, planned);
  // On a disk without a private place, a container can replace these two as well.
  await using openStaging = await openDirectory(staging);
  const staged = pathIn(openStaging, 'data');
  // The backup of an outer directory can bring a staging directory with a link in it.
  if ((await unlessMissing(lstat(staged)))?.isDirectory() === false)
    throw new Failure(exitCodes.failed, `somebody else has made ${staging}: remove it`);
  if (!isDirect) await mkdir(staged, { recursive: true });
  const data = isDirect ? target : path.join(staging, 'data');
  await using openData = await openDirectory(data);
  await download(backup, data);
  await promisify(execFile)('sync', ['-f', data]);
  const restored = place.isFile ? await fileIn(pathIn(openData), backup) : staged;
  const kept = isDirect ? null : await setAside(parent, path.basename(target));
  if (!isDirect) await rename(restored, pathIn(parent, path.basename(target)));
  if (!isDirect && place.isFile) await rmdir(staged);
  await rmdir(staging);
  if (kept === null) return `restored ${name}`;
  const former = path.join(path.dirname(target), kept);
  const replaced = `replaced ${name}; the former files are kept in ${former}`;
  const stranded: string[] = [];
  for (const one of spared)
    await moveBack(path.join(former, one), path.join(target, one)).catch(() => stranded.push(one));
  if (stranded.length === 0) return replaced;
  throw new Failure(
    exitCodes.failed,
    `${replaced}, and so is ${few(stranded)}, which no backup replaces: move or mount that back`,
  );
}

/**
 * Returns the path of the only file in a download.
 * @throws Failure if it has anything else, such as a link
 */
async function fileIn(data: string, { id }: Backup): Promise<string> {
  const [entry, ...others] = await readdir(data, { withFileTypes: true });
  if (entry?.isFile() && others.length === 0) return path.join(data, entry.name);
  throw new Failure(
    exitCodes.failed,
    `backup ${id.slice(0, 8)} should have one regular file, and has something else: choose an earlier one with --at`,
  );
}

/** Returns the new name of what was there; null if that was nothing, or an empty directory. */
async function setAside(parent: FileHandle, name: string): Promise<string | null> {
  const target = pathIn(parent, name);
  const found = await unlessMissing(lstat(target));
  if (found === null) return null;
  if (found.isDirectory() && (await readdir(target)).length === 0) return rmdir(target).then(() => null);
  const kept = nameByTime(new Date(), new Set(await readdir(pathIn(parent))), `${name}.before-restore-`);
  await rename(target, pathIn(parent, kept));
  return kept;
}

/** Follows no link on either side. */
async function moveBack(from: string, to: string): Promise<void> {
  if (!(await exists(from)) || (await exists(to))) return;
  await using source = await openDirectory(path.dirname(from));
  await using destination = await openDirectory(path.dirname(to));
  await rename(pathIn(source, path.basename(from)), pathIn(destination, path.basename(to)));
}

/**
 * The job gets this directory by its path. So it goes where no other user can replace it, if its disk has
 * such a place.
 */
async function makeStaging(
  parent: FileHandle,
  target: string,
  { backup, writablePaths = [] }: PlannedDirectory,
): Promise<string> {
  const beside = stagingOf(target, backup);
  const safe = await lastPrivateAncestor(path.dirname(target), writablePaths);
  if (safe === path.dirname(target)) return makePrivate(beside);
  try {
    // Two mounts of one disk have the same device, so only a rename shows that they are different.
    const test = await mkdtemp(path.join(safe, '.openebs-restore-'));
    const moved = pathIn(parent, path.basename(test));
    const isMoved = await rename(test, moved).then(
      () => true,
      () => false,
    );
    await rmdir(isMoved ? moved : test);
    if (isMoved) return await makePrivate(path.join(safe, path.basename(beside)));
  } catch {
    // That ancestor is read-only.
  }
  return makePrivate(beside);
}

/** Returns the longest beginning of a path that only this user and root can change. */
async function lastPrivateAncestor(directory: string, writablePaths: readonly string[]): Promise<string> {
  if (directory === '/') return directory;
  const above = await lastPrivateAncestor(path.dirname(directory), writablePaths);
  // The user root of a container owns what root owns.
  if (above !== path.dirname(directory) || writablePaths.includes(directory)) return above;
  const { mode, uid } = await lstat(directory);
  const isSticky = (mode & 0o1000) !== 0;
  return [0, process.getuid?.()].includes(uid) && (isSticky || (mode & 0o022) === 0) ? directory : above;
}

/** Only root can enter it, so that nobody uses the files before they are complete. */
async function makePrivate(directory: string): Promise<string> {
  await mkdir(directory, { recursive: true, mode: 0o700 });
  if (await isPrivate(directory)) return directory;
  throw new Failure(exitCodes.failed, `somebody else has made ${directory}: remove it`);
}

async function isPrivate(directory: string): Promise<boolean> {
  const { mode = 0, uid } = (await unlessMissing(lstat(directory))) ?? {};
  return uid === process.getuid?.() && (mode & 0o170077) === 0o040000;
}

function stagingOf(target: string, { id }: Backup): string {
  return path.join(
    path.dirname(target),
    `.openebs-restore-${path.basename(target).slice(0, 100)}-${id.slice(0, 8)}`,
  );
}

/** True if an interrupted restore has begun to write this backup to this disk. */
async function isResumed(target: string, backup: Backup): Promise<boolean> {
  return (await isDisk(target)) && (await isPrivate(stagingOf(target, backup)));
}

/** True for a file, and for a directory with more than a new file system has. */
async function hasFiles(target: string): Promise<boolean> {
  const found = await unlessMissing(lstat(target));
  return (
    found !== null && (!found.isDirectory() || (await readdir(target)).some((name) => name !== 'lost+found'))
  );
}

async function isDisk(target: string): Promise<boolean> {
  return (await exists(target)) && (await lstat(target)).dev !== (await lstat(path.dirname(target))).dev;
}
