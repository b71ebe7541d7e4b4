/**
 * Decides where the volumes of a project are mounted that had a path. The rules are those for directories
 * (project-directories.ts), because the path comes from the repository.
 */
import path from 'node:path';
import type { CommandContext } from '../../../../cli/command.js';
import { isWithin } from '../../../../lib/paths.js';
import { forShell } from '../../../../lib/text.js';
import { mountPathOf } from '../../../projects/cli/front.js';
import type { AgreedPath } from '../../restore/project/request.js';
import { hasFiles, isDisk } from '../../restore/project/staging.js';
import type { ProjectBackup, RestorePlan } from '../../restore/restore-requests.js';
import { type Destination, destinationOf, type FilesPlan } from './compose-files.js';
import { type DirectoryChoices, HAS_LINK, hasLink } from './project-directories.js';

export interface PlannedPath extends Pick<AgreedPath, 'named' | 'target' | 'volume'> {
  /** The path has files, which are set aside. */
  readonly replaces: boolean;
}

export interface PathsPlan {
  readonly paths: readonly PlannedPath[];
  readonly notes: readonly string[];
  /** The data that the project will lack. */
  readonly gaps: readonly string[];
}

interface Planning {
  readonly context: Pick<CommandContext, 'admin'>;
  readonly project: ProjectBackup;
  readonly plan: Pick<RestorePlan, 'present' | 'restores'>;
  readonly choices: DirectoryChoices;
}

/** Changes nothing. */
export async function planPaths(planning: Planning): Promise<PathsPlan> {
  const { choices, project } = planning;
  const parts: Partial<PathsPlan>[] = [];
  for (const place of project.places) {
    const former = mountPathOf(place);
    if (former === undefined || place.isLeftOut) continue;
    parts.push(await planPath(planning, place.source, await destinationOf(project, former, choices)));
  }
  return {
    paths: parts.flatMap(({ paths = [] }) => paths),
    notes: parts.flatMap(({ notes = [] }) => notes),
    gaps: parts.flatMap(({ gaps = [] }) => gaps),
  };
}

async function planPath(
  { choices, context, plan, project }: Planning,
  volume: string,
  { isElsewhere, named, target }: Destination,
): Promise<Partial<PathsPlan>> {
  const listed = project.listedPaths?.find((one) => one.volume === volume);
  const isListedHere = listed?.path === target;
  const isRestored = plan.restores.some((one) => one.target === volume);
  if (isListedHere && listed.isCurrent && plan.present.includes(volume)) return {};

  const notMounted = `volume ${volume} is not mounted at ${target}, because`;
  const refuse = (why: string) => ({
    gaps: [`${notMounted} ${why}. To get its files: docker openebs backup restore ${volume} --to DIRECTORY`],
  });
  if (await hasLink(target)) return refuse(HAS_LINK);
  const { blocker, otherHost } = await context.admin.post('/v1/project-restores/check-path', {
    volume,
    target,
  });
  if (blocker !== null) return refuse(blocker);
  const isMountpoint = await isDisk(target);
  if (isMountpoint && !isListedHere) return refuse('a disk is mounted there');

  const replaces = !isMountpoint && (await hasFiles(target));
  const guards = replaces || isListedHere ? [] : [{ volume: null, target, named, replaces }];
  // A backup must not choose any other volume of the cluster.
  if (!isRestored && !plan.present.includes(volume))
    return { paths: guards, gaps: [`${notMounted} this command does not restore that volume`] };
  if (otherHost !== null) {
    const text = `${notMounted} host ${otherHost} has it: start the project there`;
    return { paths: guards, ...(isRestored ? { gaps: [text] } : { notes: [text] }) };
  }
  if (listed?.isCurrent && !isRestored)
    return { paths: guards, notes: [`${notMounted} it is at ${listed.path}`] };
  if (replaces && (choices.all || choices.files === 'keep'))
    return {
      notes: [
        `${target} has files, and stays as it is. To replace them with volume ${volume}: docker openebs backup restore --project ${project.name}`,
      ],
    };

  const link = `mkdir -p ${forShell(path.dirname(named))} && ln -sT ${forShell(target)} ${forShell(named)}`;
  return {
    paths: [{ volume, target, named, replaces }],
    notes: listed && !isListedHere ? [`volume ${volume} is no longer mounted at ${listed.path}`] : [],
    gaps: isElsewhere
      ? [
          `volume ${volume} is mounted at ${target}, not at its former path. If you trust the path, run this before you start the project: ${link}`,
        ]
      : [],
  };
}

/** The guard comes before the files of the project, so it needs the rights of their directories. */
export function agreedPathsOf(project: string, { paths }: PathsPlan, { files }: FilesPlan): AgreedPath[] {
  const directories = new Map(files.map((file) => [path.dirname(file.target), file.directoryRights]));
  return paths.map(({ named, target, volume }) => ({
    project,
    volume,
    target,
    named,
    parents: [...directories]
      .filter(([directory]) => isWithin(path.dirname(target), directory))
      .toSorted(([one], [other]) => one.length - other.length)
      .map(([directory, rights]) => ({ target: directory, rights })),
  }));
}
