/**
 * Decides where the directories and local volumes of a project go. The repository is untrusted input, so the
 * user must agree to each target (consent.ts), and none is in a directory of the system.
 */
import { lstat } from 'node:fs/promises';
import path from 'node:path';
import type { CommandContext } from '../../../../cli/command.js';
import { unlessMissing } from '../../../../lib/files.js';
import { asList, asObject, asText } from '../../../../lib/json.js';
import { readMounts } from '../../../../lib/mount-info.js';
import { isWithin } from '../../../../lib/paths.js';
import { forShell } from '../../../../lib/text.js';
import { outerMountsBelow } from '../../../../dataplane/mounts/inner-disks.js';
import { isOfVolume } from '../../../../dataplane/mounts/volume-mounts.js';
import { localRules, realPathOf } from '../../../../dataplane/user-files/open-path.js';
import { hasEntry } from '../../../../dataplane/user-files/set-aside.js';
import { describePlace } from '../../../projects/cli/front.js';
import type { Backup, SavedPlace } from '../../format.js';
import type { ProjectBackup, RestorePlan } from '../../restore/restore-requests.js';
import { destinationOf, type FileChoices } from './compose-files.js';
import { READ_TIMEOUT_MS } from '../time-limits.js';
import { hasFiles, isDisk, isResumed } from '../../restore/project/staging.js';

/** A directory, a single file or a local volume that comes back. */
export interface PlannedDirectory {
  readonly backup: Backup;
  readonly place: SavedPlace;
  /** A path without links, or the name of a local volume. */
  readonly target: string;
  readonly replaces: boolean;
  /** It is the directory or the checkout of the project. */
  readonly isOwn: boolean;
  /** It has files, and only gets those that it lacks: the commits of a checkout must not go back. */
  readonly fillsIn: boolean;
  /** The relative paths of the places in it that its backup leaves out, and that stay as they are. */
  readonly spared: readonly string[];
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

export const HAS_LINK = 'its path has a link that a container may have made. Remove that link';

/** `destinationOf` has resolved all links that can be trusted. */
export async function hasLink(target: string): Promise<boolean> {
  const found = await unlessMissing(lstat(target));
  return found?.isSymbolicLink() === true || (await realPathOf(target, localRules())) !== target;
}

/** Changes nothing. */
export async function planDirectories(
  context: CommandContext,
  project: ProjectBackup,
  { directories: backups, repository }: Pick<RestorePlan, 'directories' | 'repository'>,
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
    const isOwn = place.kind === 'project files' && isWithin(project.source.directory, place.source);
    if (!backup || !found) gaps.push(`the repository has no backup of ${name} from that time`);
    else if (typeof found === 'string')
      (place.isShare ? notes : gaps).push(`${name} is not restored, because ${found}. ${byHand}`);
    else if (found.isElsewhere && place.isUnused && choices.filesIn !== undefined)
      notes.push(`${name} is not restored, because it is outside of the project's directory. ${byHand}`);
    // A shell would stay in the empty directory that a restored one replaces.
    else if (isOwn && (found.hasFiles || found.target === process.cwd())) {
      const { target } = found;
      if (!choices.all || (await lacksEntries(context, { repository, backup, target })))
        directories.push({ backup, place, target, replaces: false, isOwn, fillsIn: true, spared: [] });
      else
        notes.push(`${name} has files, and stays as it is. Its backup may have more further down. ${byHand}`);
    } else if (found.hasFiles && (choices.all || choices.files === 'keep' || place.kind === 'project files'))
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
        isOwn,
        fillsIn: false,
        spared,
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
  return { directories, notes, gaps };
}

/** `--all` can be repeated, so it does not download a directory that has all of its top entries. */
async function lacksEntries(
  { admin }: CommandContext,
  {
    backup,
    repository,
    target,
  }: Pick<PlannedDirectory, 'backup' | 'target'> & { readonly repository: string },
): Promise<boolean> {
  const request = { repository, volume: backup.name, ids: [backup.id] };
  const { entries } = await admin.post('/v1/backup-files', request, READ_TIMEOUT_MS);
  for (const entry of entries) if (!(await hasEntry(path.join(target, entry.path)))) return true;
  return false;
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
  const { target, isElsewhere } = await destinationOf(project, place.source, choices, place.isFile);
  const listed = project.listedPaths?.find((one) => isWithin(target, one.path));
  if (listed)
    return `it is in volume ${listed.volume} now. First run "docker openebs project unprotect ${project.name}"`;
  if (await hasLink(target)) return HAS_LINK;
  const isFilled = (await hasFiles(target)) && !(await isResumed(target, backup));
  const wouldReplace = isFilled && place.kind === 'directory' && !choices.all && choices.files !== 'keep';
  if (wouldReplace && (await isDisk(target)))
    return 'it is a disk that has files, which "--files keep" accepts';
  const [disk] = wouldReplace ? await disksIn(target) : [];
  if (disk !== undefined)
    return `a disk is mounted in it at ${disk}, and would be set aside with the former files. Unmount it for the restore`;
  return { target, hasFiles: isFilled, isElsewhere };
}

/** The plugin mounts a volume at its path again, with the disks in it. */
async function disksIn(directory: string): Promise<string[]> {
  const mounts = outerMountsBelow(await readMounts(), directory);
  return mounts.filter((one) => !isOfVolume(one)).map(({ mountpoint }) => mountpoint);
}

/** Asking for one volume would make the engine forget the labels of a volume that is being restored. */
async function findVolume({ engine }: CommandContext, name: string) {
  return (
    asList(asObject(await engine.ask('/volumes'))['Volumes'])
      .map(asObject)
      .find(({ Name }) => Name === name) ?? {}
  );
}
