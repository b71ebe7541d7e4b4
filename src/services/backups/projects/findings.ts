/** Turns the problems of the backups of a project (../problems.ts) into findings. */
import { about, type Finding, note, wrong } from '../../../lib/finding.js';
import { advice, command, joinAdvice } from '../../../lib/remedy.js';
import { isBackedUpInPlace, type ProjectRecord } from '../../projects/front.js';
import { backupHealthOf } from '../backup-health.js';
import type { BackupPlan } from '../backup-plan.js';
import { RETENTION_ADVICE, withoutExplained } from '../findings.js';
import { type BackupProblem, hasFailedProof, problemsOf } from '../problems.js';
import { type PlanRecords, volumeRecordsOf } from './plan.js';
import { asSummary, type ProjectBackupSummary } from './summaries.js';

/** One failed run has these for the project, and for each of its volumes. */
const OF_RUNS: readonly BackupProblem['kind'][] = ['failed', 'lost', 'overdue'];

export function projectFindings(
  records: PlanRecords,
  project: ProjectRecord,
  plan: BackupPlan,
  summary: ProjectBackupSummary,
): Finding[] {
  const { name, places, protection } = project;
  const hasOwnData = protection !== undefined || places.some(isBackedUpInPlace);
  const isReportedByVolume = volumeRecordsOf(records, places)
    .flatMap((volume) => backupHealthOf(records, volume).problems)
    .some(({ kind }) => kind === 'failed' || kind === 'lost');
  const all = problemsOf(asSummary(summary), plan, Date.now());
  const own = hasOwnData && !isReportedByVolume ? all : all.filter(({ kind }) => !OF_RUNS.includes(kind));
  const isPending =
    protection !== undefined &&
    plan.schedule.size > 0 &&
    summary.last === undefined &&
    !isReportedByVolume &&
    !all.some(({ kind }) => OF_RUNS.includes(kind));
  return [
    ...(isPending ? [pendingBackup(name)] : []),
    ...withoutExplained(own.flatMap((problem) => findingsOf(name, plan, summary, problem))),
    ...dropFindings(name, summary),
  ];
}

function findingsOf(
  project: string,
  plan: BackupPlan,
  summary: ProjectBackupSummary,
  { kind, text }: BackupProblem,
): Finding[] {
  const object = `project ${project}`;
  const create = command`docker openebs backup create --project ${project}`;
  const verify = command`docker openebs backup verify --project ${project}`;
  switch (kind) {
    case 'failed':
      return [wrong('backup-failed', object, text, advice`remove the cause, then: ${create}`)];
    case 'lost': {
      const todo = advice`check that the disk of the repository is mounted, and who can delete there. Then: ${create}`;
      return [wrong('backup-lost', object, text, todo)];
    }
    case 'overdue': {
      const todo = advice`check its host, and "docker openebs operation ls". To see why it fails: ${create}`;
      return [wrong('backup-overdue', object, text, todo)];
    }
    case 'verification failed': {
      const end = command`docker openebs project protect ${project} -o backup-verify=none`;
      const todo = joinAdvice([
        advice`remove the cause, then: ${verify}`,
        plan.rehearsals === 'ended' ? '' : advice`To end its rehearsals: ${end}`,
      ]);
      const level = hasFailedProof(asSummary(summary), plan) ? wrong : note;
      return [level('verification-failed', object, text, todo)];
    }
    case 'verification overdue':
      return [wrong('verification-overdue', object, text, advice`to see why it fails: ${verify}`)];
    case 'retention failed':
      return [wrong('retention-failed', object, text, RETENTION_ADVICE)];
    case 'damaged':
    case 'schedule lost':
    case 'shrunk':
    case 'shrunk a little':
      return [];
  }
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
