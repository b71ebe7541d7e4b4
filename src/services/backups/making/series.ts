/** Describes volumes and the directories of projects in the one form that retention.ts takes. */
import type { VolumeRecord } from '../../../cluster/state/records.js';
import type { Schedule } from '../../../lib/time-schedule.js';
import { isBackedUpInPlace, type ProjectRecord, volumesOf } from '../../projects/front.js';
import { releasedUpTo } from '../backup-health.js';
import { furtherRepositoriesOf, lineageOf, projectPlanOf, volumeRecordsOf } from '../backup-plan.js';
import type { BackupDeps } from '../deps.js';
import { furtherResultOf, knownSummary } from '../projects/summaries.js';
import type { Repository } from '../restic/restic.js';
import { hasFailedProof, projectSubject, type Subject, volumeSubject } from '../subject.js';
import { summaryOf } from '../volume-fields.js';
import { senderOf } from './due.js';
import { backupNameOf } from './projects.js';
import type { Proofs, Series } from './retention.js';

export type SeriesProject = Pick<ProjectRecord, 'id' | 'lineage' | 'name' | 'node' | 'places' | 'protection'>;

export function seriesOfVolume(
  deps: BackupDeps,
  volume: VolumeRecord,
  schedule: Schedule,
  repository: Pick<Repository, 'id' | 'name'>,
): Series {
  const summary = summaryOf(volume);
  const sender = senderOf(deps, volume, repository.name);
  const owners = deps.projects.known().filter((project) => volumesOf(project).includes(volume.name));
  return {
    type: 'volume',
    name: volume.name,
    lineage: lineageOf(volume),
    source: volume.id,
    schedule,
    releasedUpTo: releasedUpTo(summary, repository.id),
    summary,
    ...(sender && {
      summary: furtherResultOf(knownSummary(deps.summaries, sender), repository.name),
      releasedAt: summary.releasedAt,
    }),
    proofs: join([
      proofsIn(volumeSubject(deps.records, volume)),
      ...owners.map((project) => proofsOf(deps, project)),
    ]),
  };
}

export function seriesOfDirectories(
  deps: BackupDeps,
  project: SeriesProject,
  repository: Pick<Repository, 'name'>,
): Series[] {
  const { schedule } = projectPlanOf(deps.records, project);
  const summary = knownSummary(deps.summaries, project);
  const proofs = proofsOf(deps, project);
  const isFurther = furtherRepositoriesOf(project).includes(repository.name);
  return project.places.filter(isBackedUpInPlace).map((place) => {
    const name = backupNameOf(project.name, place, project.places);
    const origin = { name, lineage: project.lineage, source: project.id };
    const released = summary.releasedDrops?.[name] ?? 0;
    const series = {
      type: 'directory',
      ...origin,
      schedule,
      releasedUpTo: released,
      summary,
      proofs,
    } as const;
    if (!isFurther) return series;
    return {
      ...series,
      summary: furtherResultOf(summary, repository.name),
      releasedUpTo: released === Number.MAX_SAFE_INTEGER ? released : 0,
      releasedAt: summary.releasedAt,
    };
  });
}

export function proofsOf(deps: BackupDeps, project: SeriesProject): Proofs {
  const volumes = volumeRecordsOf(deps.records, project.places).map((one) =>
    volumeSubject(deps.records, one),
  );
  return join([projectSubject(deps, project), ...volumes].map(proofsIn));
}

function proofsIn(subject: Subject): Proofs {
  return { lastProven: subject.summary.lastProven ?? [], hasFailed: hasFailedProof(subject) };
}

function join(all: readonly Proofs[]): Proofs {
  return {
    lastProven: all.flatMap(({ lastProven }) => lastProven),
    hasFailed: all.some(({ hasFailed }) => hasFailed),
  };
}
