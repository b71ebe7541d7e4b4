/** What the dashboard says about repositories, schedules and their last results. */
import type { AdminClient } from '../../../../admin/client.js';
import type { VolumeMessage } from '../../../../admin/messages.js';
import { AGE, type Cell, type Listing, type Subject } from '../../../../cli/dashboard/messages.js';
import { oldestOf, periodsOf, scheduleOfAll, shareOfVolumes } from '../../../../cli/dashboard/part.js';
import { span } from '../../../../cli/output/table.js';
import { few } from '../../../../lib/text.js';
import { AT_RISK, labelOf } from '../../findings.js';
import type { ListedPlan, ListedProjectPlan } from '../../plan-list.js';
import type { RepositoryView } from '../../repositories/repository-service.js';
import type { ApplicationFacts } from '../../../../cli/application-facts.js';

const AGO = `${AGE} ago`;

/**
 * Says how an application is backed up. It is only as safe as its least protected volume.
 * @param project undefined for a single container, or for a project that has never had a volume or a backup
 */
export function backupsOf(
  project: ListedProjectPlan | undefined,
  volumes: readonly VolumeMessage[],
  plans: readonly ListedPlan[],
): Cell {
  const all = plansOf(project, volumes, plans);
  const saved = all.filter(({ last }) => last);
  const scheduled = all.filter(({ schedule }) => schedule !== '');
  const time = oldestOf(saved.map(({ last }) => last?.at));
  const isPartial = saved.length < all.length;
  const age = { time, detail: time && (isPartial ? `${shareOfVolumes(saved, all)}, ${AGO}` : `last ${AGO}`) };
  const problem = problemOf(project, volumes);
  if (problem !== undefined)
    return { time, detail: time && `last good one ${AGO}`, text: problem, tone: 'bad' };
  if (scheduled.length === 0)
    return { ...age, text: saved.length === 0 ? 'none' : 'no schedule', tone: 'warn' };
  if (scheduled.length < all.length) return { ...age, text: shareOfVolumes(scheduled, all), tone: 'warn' };
  const text = periodsOf(scheduled[0]?.schedule);
  return isPartial
    ? { text, tone: 'warn', time, detail: age.detail ?? 'no backup yet' }
    : { ...age, text, tone: 'good' };
}

/** Returns what `backupsOf` and `rehearsalOf` say, as values. */
export function factsOn(
  project: ListedProjectPlan | undefined,
  volumes: readonly VolumeMessage[],
  plans: readonly ListedPlan[],
): ApplicationFacts {
  const all = plansOf(project, volumes, plans);
  return {
    backupSchedule: scheduleOfAll(all.map(({ schedule }) => schedule)),
    lastBackupAt: oldestOf(all.map(({ last }) => last?.at)) ?? null,
    backupProblem: problemOf(project, volumes) ?? null,
    lastRehearsalAt: project?.rehearsal?.at ?? null,
    hasRehearsalFailed: project?.rehearsalFailure !== undefined,
  };
}

/** Returns the plans of the volumes of an application, or that of a project without volumes. */
function plansOf(
  project: ListedProjectPlan | undefined,
  volumes: readonly VolumeMessage[],
  plans: readonly ListedPlan[],
): ListedPlan[] {
  const own = plans
    .filter(({ name }) => volumes.some((volume) => volume.name === name))
    .map((plan) => (project?.isProtected ? { ...plan, schedule: project.schedule } : plan));
  return own.length === 0 && project ? [project] : own;
}

function problemOf(
  project: ListedProjectPlan | undefined,
  volumes: readonly VolumeMessage[],
): string | undefined {
  return project?.failure ? 'failed' : volumes.map(runProblemOf).find(Boolean);
}

/** A single container has no rehearsals, so this shows the verifications of its volumes. */
export function rehearsalOf(project: ListedProjectPlan | undefined, volumes: readonly VolumeMessage[]): Cell {
  const { rehearsal, rehearsalFailure } = project ?? {};
  if (rehearsalFailure) return { text: 'failed', tone: 'bad', detail: AGO, time: rehearsalFailure.at };
  if (rehearsal?.skipped?.length)
    return { text: AGO, tone: 'warn', time: rehearsal.at, detail: `without ${few(rehearsal.skipped, 2)}` };
  if (rehearsal)
    return { text: AGO, tone: 'good', time: rehearsal.at, detail: `restored in ${span(rehearsal.seconds)}` };
  const time = oldestOf(volumes.map(({ status }) => status.backupVerifiedAt));
  return { text: 'never', tone: 'absent', time, detail: time && `verified ${AGO}` };
}

function runProblemOf({ status }: VolumeMessage): string | undefined {
  const problem = status.backupProblems?.find(({ code }) => AT_RISK.includes(code));
  return problem && labelOf(problem);
}

export function listRepositories(repositories: readonly RepositoryView[]): Listing {
  const rows = repositories.map(({ isDefault, kind, name, url }) => ({
    Repository: { text: name, detail: isDefault ? 'default' : undefined },
    Kind: { text: kind },
    URL: { text: url },
  }));
  return { rows, problems: [] };
}

export async function listSchedules(admin: AdminClient): Promise<Listing> {
  const [plans, { volumes }] = await Promise.all([admin.get('/v1/backup-plans'), admin.get('/v1/volumes')]);
  const problems = new Map(volumes.map((volume) => [volume.name, runProblemOf(volume)]));
  const byName = (one: ListedPlan, other: ListedPlan) => one.name.localeCompare(other.name);
  const rows = [
    ...plans.projects
      .toSorted(byName)
      .map((plan) => rowOf({ kind: 'project', name: plan.name, host: plan.host }, plan)),
    ...plans.volumes
      .toSorted(byName)
      .map((plan) => rowOf({ kind: 'volume', name: plan.name }, plan, problems.get(plan.name))),
  ];
  return { rows, problems: [] };
}

function rowOf(subject: Subject, plan: ListedPlan, problem?: string): Record<string, Cell> {
  const { last, name, nextAt, schedule } = plan;
  const next: Cell = nextAt === 'due' ? { text: 'due now' } : { text: `in ${AGE}`, time: nextAt ?? '' };
  return {
    Name: {
      text: name,
      subject,
      detail: subject.host === undefined ? 'volume' : `project on ${subject.host}`,
    },
    Schedule:
      schedule === '' ? { text: 'no schedule', tone: 'warn' } : { text: schedule.replaceAll(',', ', ') },
    'Next run': nextAt === null ? { text: '' } : next,
    'Last result': resultOf(plan, problem),
    'Last backup': last
      ? { text: AGO, time: last.at, detail: `in ${last.repository}` }
      : { text: 'none', tone: 'absent' },
  };
}

function resultOf({ failure, last }: ListedPlan, problem: string | undefined): Cell {
  if (failure) return { text: `failed ${AGO}`, tone: 'bad', time: failure.at, detail: failure.reason };
  if (problem !== undefined) return { text: problem, tone: 'bad' };
  return last ? { text: 'succeeded', tone: 'good' } : { text: '' };
}
