/** Describes volumes and the directories of projects in the one form that retention.ts takes. */
import type { VolumeRecord } from '../../../cluster/state/records.js';
import type { Schedule } from '../../../lib/time-schedule.js';
import { isBackedUpInPlace, type ProjectRecord, volumesOf } from '../../projects/front.js';
import { releasedUpTo } from '../backup-health.js';
import { type BackupPlan, lineageOf } from '../backup-plan.js';
import type { BackupDeps } from '../deps.js';
import { hasFailedProof } from '../problems.js';
import { projectPlanOf, volumeRecordsOf } from '../projects/plan.js';
import { asSummary, knownSummary } from '../projects/summaries.js';
import type { Summary } from '../summary.js';
import { summaryOf } from '../volume-fields.js';
import { volumePlanOf } from './due.js';
import { backupNameOf } from './projects.js';
import type { Proofs, Series } from './retention.js';

export type SeriesProject = Pick<ProjectRecord, 'id' | 'lineage' | 'name' | 'node' | 'places' | 'protection'>;

export function seriesOfVolume(
  deps: BackupDeps,
  volume: VolumeRecord,
  schedule: Schedule,
  repositoryId: string,
): Series {
  const summary = summaryOf(volume);
  const owners = deps.projects.known().filter((project) => volumesOf(project).includes(volume.name));
  return {
    type: 'volume',
    name: volume.name,
    lineage: lineageOf(volume),
    source: volume.id,
    schedule,
    releasedUpTo: releasedUpTo(summary, repositoryId),
    summary,
    proofs: join([
      proofsIn(summary, volumePlanOf(deps.records, volume)),
      ...owners.map((project) => proofsOf(deps, project)),
    ]),
  };
}

export function seriesOfDirectories(deps: BackupDeps, project: SeriesProject): Series[] {
  const { schedule } = projectPlanOf(deps.records, project);
  const summary = knownSummary(deps.summaries, project);
  const proofs = proofsOf(deps, project);
  return project.places.filter(isBackedUpInPlace).map((place) => {
    const name = backupNameOf(project.name, place);
    const origin = { name, lineage: project.lineage, source: project.id };
    const released = summary.releasedDrops?.[name] ?? 0;
    return { type: 'directory', ...origin, schedule, releasedUpTo: released, summary, proofs };
  });
}

export function proofsOf({ records, summaries }: BackupDeps, project: SeriesProject): Proofs {
  return join([
    proofsIn(asSummary(knownSummary(summaries, project)), projectPlanOf(records, project)),
    ...volumeRecordsOf(records, project.places).map((one) =>
      proofsIn(summaryOf(one), volumePlanOf(records, one)),
    ),
  ]);
}

function proofsIn(summary: Summary, plan: BackupPlan): Proofs {
  return { lastProven: summary.lastProven ?? [], hasFailed: hasFailedProof(summary, plan) };
}

function join(all: readonly Proofs[]): Proofs {
  return {
    lastProven: all.flatMap(({ lastProven }) => lastProven),
    hasFailed: all.some(({ hasFailed }) => hasFailed),
  };
}
