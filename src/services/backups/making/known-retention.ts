/** Applies the rules of retention.ts to a whole repository, with the schedules that the records have. */
import type { Retention } from '../../../lib/retention.js';
import { isBackedUpInPlace } from '../../projects/front.js';
import { projectPlanOf } from '../projects/plan.js';
import { knownSummary } from '../projects/summaries.js';
import { releasedUpTo } from '../backup-health.js';
import type { BackupPlan } from '../backup-plan.js';
import type { Backup } from '../format.js';
import type { Repository } from '../restic/restic.js';
import { summaryOf } from '../volume-fields.js';
import type { BackupDeps } from '../deps.js';
import { backupNameOf } from './projects.js';
import { repositoryOf, volumePlanOf } from './due.js';
import { backupRetention, isOfScheduledFiles, type Scheduled } from './retention.js';

/**
 * Only for lists: any host can write these records, so they must not decide what is deleted.
 * @param all the complete backups in the repository, the oldest first
 */
export function knownRetention(
  deps: BackupDeps,
  repository: Repository,
  all: readonly Backup[],
): Retention<Backup> {
  const projects = deps.projects.owners();
  const newestFiles = new Map(all.filter(isOfScheduledFiles).map((files) => [files.name, files]));
  const lastRuns = Array.from(newestFiles.values(), ({ run, source }) => ({
    id: run,
    project: projects.find(({ id }) => id === source)?.id,
  }));
  return backupRetention(all, [...subjectsOf(deps, repository)], lastRuns);
}

function* subjectsOf(
  { projects, records, repositories, summaries }: BackupDeps,
  repository: Repository,
): Generator<Scheduled> {
  const applies = (plan: BackupPlan) =>
    plan.schedule.size > 0 && repositoryOf(repositories, plan)?.id === repository.id;
  for (const volume of records.volumes()) {
    const plan = volumePlanOf(records, volume);
    if (!applies(plan)) continue;
    yield { volume, schedule: plan.schedule, releasedUpTo: releasedUpTo(summaryOf(volume), repository.id) };
  }
  for (const project of projects.owners()) {
    const plan = projectPlanOf(records, project);
    if (!applies(plan)) continue;
    const summary = knownSummary(summaries, project);
    for (const place of project.places.filter(isBackedUpInPlace)) {
      const name = backupNameOf(project.name, place);
      const directory = { name, lineage: project.lineage, source: project.id };
      yield { directory, summary, schedule: plan.schedule, releasedUpTo: summary.releasedDrops?.[name] ?? 0 };
    }
  }
}
