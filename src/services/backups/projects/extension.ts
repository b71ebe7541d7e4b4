/** Tells the projects service what backups promise for a project, and where they fail. */
import { AppError } from '../../../errors.js';
import { few, quote } from '../../../lib/text.js';
import { formatSchedule, periods, scheduleSyntax } from '../../../lib/time-schedule.js';
import {
  type ExtensionReport,
  isBackedUpInPlace,
  type ProjectExtension,
  type ProjectFinding,
  type ProjectRecord,
} from '../../projects/front.js';
import { describeLast, describeLoss, isOverdue } from '../backup-health.js';
import { type BackupPlan, backupPlanOf, checkRepositoryOption } from '../backup-plan.js';
import { backupKeys, knownDefault, knownRepositoryNames } from '../records.js';
import { repositoryRecord } from '../repositories/repository-record.js';
import { backupFields, readBackupSchedule, summaryOf } from '../volume-fields.js';
import {
  type PlanRecords,
  projectPlanOf,
  rehearsesByDefault,
  volumeRecordsOf,
  wantedScheduleOf,
} from './plan.js';
import { knownSummary, type ProjectBackupSummary, type ProjectSummaries } from './summaries.js';

export interface ExtensionDeps {
  readonly records: PlanRecords;
  readonly summaries: ProjectSummaries;
  /** Rejects if root on this host has not allowed a repository. An empty name means the default one. */
  readonly rejectUnlessAllowed: (repository: string) => Promise<void>;
}

export function createProjectExtension(deps: ExtensionDeps): ProjectExtension {
  const invalid = (name: string, text: string, allowed: string): never => {
    throw new AppError('invalid_argument', `invalid option ${name} ${quote(text)}: use ${allowed}`);
  };
  return {
    options: {
      backup: (text) => readBackupSchedule(text) ?? invalid('backup', text, scheduleSyntax),
      'backup-repo'(text) {
        checkRepositoryOption(deps.records, text);
        return text;
      },
      'backup-verify': (text) =>
        [...periods, 'none'].includes(text)
          ? text
          : invalid('backup-verify', text, `${periods.join(', ')} or none`),
    },
    async rejectIfUnable(project) {
      const { repository, schedule } = projectPlanOf(deps.records, project);
      if (schedule.size > 0) await deps.rejectUnlessAllowed(repository);
    },
    keepsVolume(name) {
      const volume = deps.records.readableVolume(name);
      return volume !== null && backupPlanOf(volume, knownDefault(deps.records)).schedule.size > 0;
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
  return {
    isPromised,
    facts: [
      ['backups', isPromised ? formatSchedule(plan.schedule) : hint],
      ['first backup', isPromised && !last ? 'begins by itself' : ''],
      ['last backup', last ? `${last.at}, in repository ${last.repository}` : ''],
      ['last failure', failure ? `${failure.at}: ${failure.reason}` : ''],
      ['rehearsals', plan.verification ?? ''],
      ['last rehearsal', rehearsed ?? ''],
    ],
    gaps: isPromised && project.protection === undefined ? volumesWithoutSchedule(records, project) : [],
    problems: [
      ...missingRepository(records, project),
      ...backupProblems(records, project, plan, summary),
      ...rehearsalProblems(project, plan, summary),
    ],
  };
}

function missingRepository(records: PlanRecords, { name, protection }: ProjectRecord): ProjectFinding[] {
  if (protection === undefined || knownRepositoryNames(records).length > 0) return [];
  if (wantedScheduleOf(records, protection).size === 0) return [];
  return [
    {
      what: 'it has no backup: there is no repository, so its data and its snapshots are lost with their disk',
      todo: `docker openebs backup repo add NAME URL. If it needs none, or has another backup: docker openebs project protect ${name} -o backup=none`,
    },
  ];
}

/** `backup=none` is the user's answer, so it is no gap. */
function volumesWithoutSchedule(records: PlanRecords, { name, places }: ProjectRecord): ProjectFinding[] {
  return places.flatMap(({ isLeftOut, kind, source }) => {
    const volume = kind === 'volume' && !isLeftOut ? records.readableVolume(source) : null;
    if (volume === null || backupFields.of(volume).backupSchedule === 'none') return [];
    if (backupPlanOf(volume, knownDefault(records)).schedule.size > 0) return [];
    return {
      what: `its other volumes have a backup schedule, but volume ${source} has none`,
      todo: `docker openebs project protect ${name}. To leave it out: docker openebs volume update ${source} -o backup=none`,
    };
  });
}

function backupProblems(
  records: PlanRecords,
  project: ProjectRecord,
  plan: BackupPlan,
  summary: ProjectBackupSummary,
): ProjectFinding[] {
  const { name, places, protection } = project;
  const { drops = [], failure, last } = summary;
  const create = `docker openebs backup create --project ${name}`;
  const shrunk = drops.map(({ isLarge, text }) => ({
    what: text,
    isNote: !isLarge,
    todo: `check that its disk is mounted. If nothing is missing: docker openebs backup release --project ${name}`,
  }));
  const volumes = volumeRecordsOf(records, places);
  const isReportedByVolume = volumes.some((volume) => {
    const own = summaryOf(volume);
    return (own.failure ?? describeLoss(own, backupPlanOf(volume, knownDefault(records)))) !== undefined;
  });
  const hasOwnData = protection !== undefined || places.some(isBackedUpInPlace);
  if (isReportedByVolume || !hasOwnData) return shrunk;
  if (failure)
    return [
      {
        what: `its backup failed at ${failure.at}: ${failure.reason}`,
        todo: `remove the cause, then: ${create}`,
      },
      ...shrunk,
    ];
  const loss = describeLoss(summary, plan);
  if (loss !== undefined)
    return [
      {
        what: loss,
        todo: `check that the disk of the repository is mounted, and who can delete there. Then: ${create}`,
      },
      ...shrunk,
    ];
  const period = periods.find((one) => plan.schedule.has(one));
  if (period === undefined || !isOverdue(period, last?.at, startOf(records, plan), Date.now())) return shrunk;
  const what = `its ${period} backup is overdue: ${describeLast(last?.at, Date.now())}`;
  return [
    { what, todo: `check its host, and "docker openebs operation ls". To see why it fails: ${create}` },
    ...shrunk,
  ];
}

/** The schedule of a protected project begins with the first repository. */
function startOf({ cache }: PlanRecords, { since }: BackupPlan): string {
  const [first = ''] = repositoryRecord
    .decodeAll(cache.list(backupKeys.repositories))
    .map(({ createdAt }) => createdAt)
    .toSorted();
  return first > since ? first : since;
}

function rehearsalProblems(
  project: ProjectRecord,
  plan: BackupPlan,
  summary: ProjectBackupSummary,
): ProjectFinding[] {
  const { name } = project;
  const { last, rehearsal, rehearsalFailure: failure } = summary;
  const isDefault = project.protection !== undefined && rehearsesByDefault(project);
  const verify = `docker openebs backup verify --project ${name}`;
  if (failure)
    return [
      {
        what: `its rehearsal failed at ${failure.at}: ${failure.reason}`,
        todo: `remove the cause, then: ${verify}. To end its rehearsals: docker openebs project protect ${name} -o backup-verify=none`,
        // Some projects can never run in a rehearsal, and nobody has asked for one.
        isNote:
          project.protection?.options['backup-verify'] === 'none' ||
          (isDefault && (failure.lacksRoom === true || rehearsal === undefined)),
      },
    ];
  const { verification: period, verificationSince } = plan;
  if (
    period === null ||
    isDefault ||
    last === undefined ||
    !isOverdue(period, rehearsal?.at, verificationSince, Date.now())
  )
    return [];
  return [
    {
      what: `its ${period} rehearsal is overdue: ${describeLast(rehearsal?.at, Date.now())}`,
      todo: `to see why it fails: ${verify}`,
    },
  ];
}
