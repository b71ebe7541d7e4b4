/** The command `project inspect`. */
import type { Run } from '../../../cli/command.js';
import { facts, table } from '../../../cli/output/table.js';
import { few } from '../../../lib/text.js';
import type { ProjectInspection } from '../inspection.js';
import { describePlace, gapOf, isLeftBehind } from '../places/place.js';
import type { Place } from '../model/place.js';
import { openProject } from './open-project.js';
import { describeOriginals, findOriginals, notesOnOriginals } from './originals.js';
import { keptUpdatesOf } from '../model/kept-updates.js';
import type { Protection } from '../model/state.js';
import { CHANGE_TIMEOUT_MS } from './snapshots.js';
import type { inspectedProjectJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import type { Finding } from '../../../lib/finding.js';

export const inspectProject: Run<unknown, JsonOf<typeof inspectedProjectJson>> = async (
  { names: [project = ''] },
  context,
) => {
  const open = await openProject(context, project);
  const [inspection, originals] = await Promise.all([
    open.admin.post('/v1/projects/inspections', { project }, CHANGE_TIMEOUT_MS),
    findOriginals(context.admin, open),
  ]);
  return {
    document: { ...inspection, originals },
    text: describeProject(inspection) + (originals.length > 0 ? `\n${describeOriginals(originals)}` : ''),
    notes: [...notesOnProject(inspection), ...notesOnOriginals(project, originals)],
  };
};

/** Says when a project gets a snapshot by itself. */
export function describeSnapshots(protection: Protection | undefined): string {
  const schedule = protection?.options['snapshots'] ?? 'none';
  const hasSchedule = !['', 'none'].includes(schedule);
  if (keptUpdatesOf({ protection }) === 0) return hasSchedule ? schedule : 'no schedule';
  return hasSchedule ? `before each update, and ${schedule}` : 'before each update';
}

/** Returns the facts of a project, and the table of its places. */
export function describeProject(inspection: ProjectInspection): string {
  const { files, home, host, name, places, protection } = inspection;
  const relative = (file: string) =>
    file.startsWith(`${home.directory}/`) ? file.slice(home.directory.length + 1) : file;
  const head = facts([
    ['project', name],
    ['host', host],
    ['directory', home.host === host ? home.directory : `${home.directory} on host ${home.host}`],
    ['files', few(files.map(relative), 10)],
    ['snapshots', describeSnapshots(protection ?? undefined)],
    ...inspection.facts,
  ]);
  const rows = places.map((place) => [describePlace(place), usersOf(place), ...protectionOf(name, place)]);
  return `${head}\n${table(['PLACE', 'USED BY', 'UNDO', 'BACKUP'], rows)}`;
}

/** Returns the gaps, the problems and the notes, each with its remedy. */
export function notesOnProject({ gaps, name, notes, problems, protection }: ProjectInspection): string[] {
  const linesOf =
    (label: string) =>
    ({ todo, what }: Finding) => [`${label}: ${what}`, `  to do: ${todo}`];
  return [
    ...gaps.flatMap(linesOf('gap')),
    ...problems.flatMap((one) => linesOf(one.level === 'note' ? 'note' : 'problem')(one)),
    ...notes.map((note) => `note: ${note}`),
    ...(protection === null
      ? [
          `it is not protected: the table shows only what a snapshot or a backup would cover`,
          `to protect it: docker openebs project protect ${name}`,
        ]
      : []),
  ];
}

export function usersOf({ isUnused, kind, mounts }: Place): string {
  if (mounts.length === 0) return kind === 'project files' && !isUnused ? 'a build' : '-';
  return few(
    mounts.map(({ service, target }) => `${service}:${target}`),
    2,
  );
}

/** Returns the texts for the columns UNDO and BACKUP. */
function protectionOf(project: string, place: Place): readonly [string, string] {
  const { database, isLeftOut, kind, stopsForBackup } = place;
  if (isLeftOut && kind !== 'volume') return ['-', 'left out'];
  const inPlace = gapOf(project, place)
    ? 'GAP: a running database'
    : stopsForBackup && database
      ? 'in place, with a stop'
      : 'in place';
  const texts: Record<Place['kind'], readonly [string, string]> = {
    volume: ['yes', isLeftOut ? 'left out' : 'from a snapshot'],
    'borrowed volume': [isLeftBehind(place) ? 'no' : '-', 'not its own'],
    'local volume': ['no', inPlace],
    'foreign volume': ['no', 'GAP: another driver'],
    directory: [place.isSmall ? 'yes, as files' : 'no', inPlace],
    'inner disk': ['no', 'GAP: a disk in a volume'],
    definition: ['-', 'with its files'],
    'project files': ['no', 'in place'],
    'unsaved files': ['no', 'GAP: not saved'],
    'read-only': ['-', 'no: it is only read'],
    'missing file': ['no', 'GAP: not found'],
    'unparsed file': ['no', 'GAP: not parsed'],
    'untrusted path': ['no', 'GAP: not accepted'],
    'shell variable': ['no', 'GAP: in no file'],
    'no data': ['-', 'no data'],
  };
  return texts[kind];
}
