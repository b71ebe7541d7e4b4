/** Tells the projects service what backups promise for a project, and where they fail. */
import { AppError } from '../../../errors.js';
import { few, quote } from '../../../lib/text.js';
import { formatSchedule, periods, scheduleSyntax } from '../../../lib/time-schedule.js';
import {
  aboutPlace,
  type ExtensionReport,
  isBackedUpInPlace,
  type ProjectExtension,
  type ProjectRecord,
} from '../../projects/front.js';
import {
  checkRepositoryOption,
  furtherRepositoriesOf,
  type PlanRecords,
  projectPlanOf,
  volumePlanOf,
  volumeRecordsOf,
  wantedScheduleOf,
} from '../backup-plan.js';
import { withoutExplained } from '../findings.js';
import { backupProblemsOf, proofProblemsOf } from '../problems.js';
import { furtherSubjects, projectSubject, type Subject } from '../subject.js';
import { knownRepositoryNames } from '../records.js';
import { backupFields, readBackupSchedule, summaryOf } from '../volume-fields.js';
import { knownSummary, type ProjectBackupSummary, type ProjectSummaries } from './summaries.js';
import { about, type Finding, note, wrong } from '../../../lib/finding.js';
import { advice, command } from '../../../lib/remedy.js';

export interface ExtensionDeps {
  readonly records: PlanRecords;
  readonly summaries: ProjectSummaries;
  /** Rejects if root on this host has not allowed a repository. An empty name means the default one. */
  readonly rejectUnlessAllowed: (repository: string) => Promise<void>;
}

const NO_REPOSITORY =
  'there is no repository for the backups of the project. Add one first: docker openebs backup repo add NAME URL. ' +
  'If it needs none, or your own job reads the paths that the plan names, add: -o backup=none';

export function createProjectExtension(deps: ExtensionDeps): ProjectExtension {
  const invalid = (name: string, text: string, allowed: string): never => {
    throw new AppError('invalid_argument', `invalid option ${name} ${quote(text)}: use ${allowed}`);
  };
  return {
    options: {
      backup: (text) => readBackupSchedule(text) ?? invalid('backup', text, scheduleSyntax),
      'backup-repo'(text) {
        const names = text.split(',').map((name) => name.trim());
        if ((names.length > 1 && names.includes('')) || new Set(names).size < names.length)
          invalid('backup-repo', text, 'different names, such as nas,s3');
        for (const name of names) checkRepositoryOption(deps.records, name);
        return names.join(',');
      },
      'backup-verify': (text) =>
        [...periods, 'none'].includes(text)
          ? text
          : invalid('backup-verify', text, `${periods.join(', ')} or none`),
    },
    async rejectIfUnable(project) {
      const { repository, schedule } = projectPlanOf(deps.records, project);
      if (schedule.size === 0) return;
      for (const name of [repository, ...furtherRepositoriesOf(project)])
        await deps.rejectUnlessAllowed(name);
    },
    keepsVolume(name) {
      const volume = deps.records.readableVolume(name);
      return volume !== null && volumePlanOf(deps.records, volume).schedule.size > 0;
    },
    async takeOver(ctx, project, from) {
      const former = deps.summaries.known().find(({ name, node }) => name === project && node === from);
      if (former === undefined) return;
      // The sender repeats its call after a crash, and this host may have made a backup since.
      await deps.summaries.change(ctx, project, (now) =>
        now?.id === former.id && (now.last?.at ?? '') >= (former.last?.at ?? '') ? now : former,
      );
    },
    reportOn: (project) => reportOn(deps, project),
  };
}

function reportOn({ records, summaries }: ExtensionDeps, project: ProjectRecord): ExtensionReport {
  const plan = projectPlanOf(records, project);
  const summary = knownSummary(summaries, project);
  const { failure, last, rehearsal } = summary;
  const isPromised = plan.schedule.size > 0;
  const hint =
    knownRepositoryNames(records).length === 0
      ? 'none until you add a repository: docker openebs backup repo add NAME URL'
      : 'no schedule';
  const { skipped = [] } = rehearsal ?? {};
  const without = skipped.length > 0 ? `, without ${few(skipped)}` : '';
  const rehearsed =
    rehearsal && `${rehearsal.at}: it ran again after ${String(rehearsal.seconds)} s${without}`;
  const further = isPromised ? furtherSubjects({ records, summaries }, project) : [];
  const missing = missingRepository(records, project);
  return {
    isPromised,
    ...(missing.length > 0 && { objection: NO_REPOSITORY }),
    facts: [
      ['backups', isPromised ? formatSchedule(plan.schedule) : hint],
      ['first backup', isPromised && !last ? 'not yet' : ''],
      ['last backup', last ? `${last.at}, in repository ${last.repository}` : ''],
      ['last failure', failure ? `${failure.at}: ${failure.reason}` : ''],
      ...further.map(describeFurther),
      ['rehearsals', plan.verification ?? ''],
      ['last rehearsal', rehearsed ?? ''],
    ],
    values: {
      backupSchedule: isPromised ? formatSchedule(plan.schedule) : null,
      lastBackupId: last?.id ?? null,
      lastBackupAt: last?.at ?? null,
      lastBackupIn: last?.repository ?? null,
      backupFailedAt: failure?.at ?? null,
      rehearsalSchedule: plan.verification ?? null,
      lastRehearsalAt: rehearsal?.at ?? null,
    },
    gaps: isPromised && project.protection === undefined ? volumesWithoutSchedule(records, project) : [],
    problems: [
      ...missing,
      ...projectProblemsOf({ records, summaries }, project),
      ...further.flatMap((one) => withoutExplained(backupProblemsOf(one, Date.now()))),
    ],
  };
}

function describeFurther({ plan, summary: { failure, last } }: Subject): [string, string] {
  const failed = failure ? `; failed at ${failure.at}: ${failure.reason}` : '';
  return [`also in ${plan.repository}`, `${last?.at ?? 'not yet'}${failed}`];
}

/** Returns the problems with its proofs, and with its backups in the first repository. */
export function projectProblemsOf(
  deps: Pick<ExtensionDeps, 'records' | 'summaries'>,
  project: ProjectRecord,
): Finding[] {
  const { name, places, protection } = project;
  const subject = projectSubject(deps, project);
  // Otherwise its volumes are the subjects, and it has nothing else to lose.
  const hasOwnData =
    protection !== undefined || places.some((one) => isBackedUpInPlace(one) && !one.isUnused);
  const ofBackups = hasOwnData ? backupProblemsOf(subject, Date.now()) : [];
  const awaitsFirst = protection !== undefined && subject.plan.schedule.size > 0 && !subject.summary.last;
  // An emptied repository is one problem of all its volumes, not one for each project.
  const hasLostVolume = volumeRecordsOf(deps.records, places)
    .map(summaryOf)
    .some(({ last, lost }) => lost && !last);
  const all = withoutExplained([...proofProblemsOf(subject, Date.now()), ...ofBackups]);
  return [
    ...(awaitsFirst && ofBackups.length === 0 ? [pendingBackup(name)] : []),
    ...all.filter(({ code }) => code !== 'backup-lost' || !hasLostVolume),
    ...dropFindings(name, knownSummary(deps.summaries, project)),
  ];
}

/** It is no problem, because nobody has to act. It becomes one if the backup fails or is overdue. */
function pendingBackup(project: string): Finding {
  const what = 'it has no backup yet: the first one begins by itself';
  return about(
    { awaited: `the first backup of ${project}` },
    note('backup-pending', `project ${project}`, what),
  );
}

function dropFindings(project: string, { drops = [] }: ProjectBackupSummary): Finding[] {
  const object = `project ${project}`;
  const release = command`docker openebs backup release --project ${project}`;
  return drops.map(({ isLarge, name, sequence, text }) => {
    const todo = advice`check that its disk is mounted. If nothing is missing: ${release}`;
    const finding = (isLarge ? wrong : note)('backup-kept', object, text, todo);
    return about({ key: `backup ${String(sequence)} of ${name} of ${object}` }, finding);
  });
}

function missingRepository(records: PlanRecords, { name, protection }: ProjectRecord): Finding[] {
  if (protection === undefined || knownRepositoryNames(records).length > 0) return [];
  if (wantedScheduleOf(records, protection).size === 0) return [];
  const add = command`docker openebs backup repo add NAME URL`;
  const decline = command`docker openebs project protect ${name} -o backup=none`;
  return [
    wrong(
      'backup-no-repository',
      `project ${name}`,
      'it has no backup: there is no repository, so its data and its snapshots are lost with their disk',
      advice`add one, such as the directory /mnt/nas/backups on another disk or a NAS: ${add}. If it needs none, or has another backup: ${decline}`,
    ),
  ];
}

/** `backup=none` is the user's answer, so it is no gap. */
function volumesWithoutSchedule(records: PlanRecords, { name, places }: ProjectRecord): Finding[] {
  return places.flatMap(({ isLeftOut, key, kind, source }) => {
    const volume = kind === 'volume' && !isLeftOut ? records.readableVolume(source) : null;
    if (volume === null || backupFields.of(volume).backupSchedule === 'none') return [];
    if (volumePlanOf(records, volume).schedule.size > 0) return [];
    const protect = command`docker openebs project protect ${name}`;
    const decline = command`docker openebs volume update ${source} -o backup=none`;
    const finding = wrong(
      'backup-schedule-missing',
      `project ${name}`,
      `its other volumes have a backup schedule, but volume ${source} has none`,
      advice`${protect}. To leave it out: ${decline}`,
    );
    return aboutPlace({ key }, finding);
  });
}
