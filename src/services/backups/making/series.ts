/** Describes volumes and the directories of projects in the one form that retention.ts takes. */
import type { VolumeRecord } from '../../../cluster/state/records.js';
import type { Schedule } from '../../../lib/time-schedule.js';
import { isBackedUpInPlace, type ProjectRecord, volumesOf } from '../../projects/front.js';
import { releasedUpTo } from '../backup-health.js';
import { lineageOf, projectPlanOf, volumeRecordsOf } from '../backup-plan.js';
import type { BackupDeps } from '../deps.js';
import { knownSummary } from '../projects/summaries.js';
import { hasFailedProof, projectSubject, type Subject, volumeSubject } from '../subject.js';
import { summaryOf } from '../volume-fields.js';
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
      proofsIn(volumeSubject(deps.records, volume)),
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
