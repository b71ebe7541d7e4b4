/** Applies the rules of retention.ts to a whole repository, with the schedules that the records have. */
import type { Retention } from '../../../lib/retention.js';
import { type BackupPlan, volumePlanOf } from '../backup-plan.js';
import type { BackupDeps } from '../deps.js';
import type { Backup } from '../format.js';
import type { Repository } from '../restic/restic.js';
import { furtherSubjects, projectSubject } from '../subject.js';
import { repositoryOf, senderOf } from './due.js';
import { backupRetention, isOfScheduledFiles, type Series } from './retention.js';
import { proofsOf, seriesOfDirectories, seriesOfVolume } from './series.js';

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
  const lastRuns = Array.from(newestFiles.values(), ({ run, source }) => {
    const project = projects.find(({ id }) => id === source);
    return { id: run, project: project && { id: project.id, proofs: proofsOf(deps, project) } };
  });
  return backupRetention(all, [...seriesIn(deps, repository)], lastRuns);
}

function* seriesIn(deps: BackupDeps, repository: Repository): Generator<Series> {
  const { projects, records, repositories } = deps;
  const applies = (plan: BackupPlan) =>
    plan.schedule.size > 0 && repositoryOf(repositories, plan)?.id === repository.id;
  for (const volume of records.volumes()) {
    const plan = volumePlanOf(records, volume);
    if (applies(plan) || (plan.schedule.size > 0 && senderOf(deps, volume, repository.name)))
      yield seriesOfVolume(deps, volume, plan.schedule, repository);
  }
  for (const project of projects.owners())
    if ([projectSubject(deps, project), ...furtherSubjects(deps, project)].some(({ plan }) => applies(plan)))
      yield* seriesOfDirectories(deps, project, repository);
}
