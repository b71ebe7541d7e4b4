/** Tells the user of a restore about the backups with a defect (../defects.ts). Pure. */
import { count } from '../../../lib/text.js';
import { type Defects, runsOf } from '../defects.js';
import { type Backup, byTime } from '../format.js';
import { type Defect, shortId, timeOf } from '../runs.js';

const CAUSES: Readonly<Record<Defect, string>> = {
  'rolled back': 'its state was rolled back',
  emptied: 'it has lost its files',
  broken: 'the application did not work then',
  'failed in part': 'its run has failed in part',
};
const MAX_NAMED = 5;

/**
 * Names the newer backups that a restore passes over, and says if it takes one with a defect.
 * @param chosen those that no ID has named
 * @param eligible the oldest first
 */
export function describeDefects(
  chosen: readonly Backup[],
  eligible: readonly Backup[],
  defects: Defects,
): string[] {
  const rivalsOf = (backup: Backup) =>
    eligible.filter(
      ({ lineage, name, type }) => name === backup.name && type === backup.type && lineage === backup.lineage,
    );
  const causeOf = (backup: Backup) => CAUSES[defects.get(backup) ?? 'broken'];

  const newer = chosen.flatMap((taken) =>
    rivalsOf(taken).filter((one) => defects.has(one) && byTime(taken, one) < 0),
  );
  const passed = onePerRun(newer).toSorted(byTime).toReversed();
  const notes = passed
    .slice(0, MAX_NAMED)
    .map(
      (one) =>
        `passed over: the newer backup of ${describe(one)}, because ${causeOf(one)}. To take it: --at ${shortId(one)}`,
    );
  if (passed.length > MAX_NAMED)
    notes.push(
      `passed over: ${count(passed.length - MAX_NAMED, 'other backup')}, which "docker openebs backup ls" lists`,
    );

  for (const taken of onePerRun(chosen.filter((one) => defects.has(one)))) {
    const sound = rivalsOf(taken).findLast((one) => !defects.has(one));
    const other = sound
      ? `The last one without a defect is that of ${describe(sound)}: --at ${shortId(sound)}`
      : 'There is no better one';
    notes.push(
      `check the result: this is the backup of ${describe(taken)}, although ${causeOf(taken)}. ${other}`,
    );
  }
  return notes;
}

/** Prefers the files of a project, whose ID stands for the whole run. */
function onePerRun(backups: readonly Backup[]): Backup[] {
  return runsOf(backups).flatMap((run) => run.find(({ type }) => type === 'project') ?? run.slice(0, 1));
}

function describe({ name, time, type }: Backup): string {
  return `${type} ${name} from ${timeOf(time)}`;
}
