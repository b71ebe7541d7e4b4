/**
 * A subject is what a user would restore: a project, or a volume. It has one plan and one summary, so each
 * rule about schedules, problems, retention and proofs is written once.
 */
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { ProjectRecord } from '../projects/front.js';
import {
  type BackupPlan,
  furtherRepositoriesOf,
  type PlanRecords,
  projectPlanOf,
  volumePlanOf,
} from './backup-plan.js';
import type { BackupIdentity } from './format.js';
import {
  furtherResultOf,
  knownSummary,
  type ProjectSummaries,
  type RepositoryResult,
} from './projects/summaries.js';
import type { CachedRecords } from './records.js';
import type { Summary } from './summary.js';
import { summaryOf } from './volume-fields.js';

export interface Subject {
  readonly type: 'volume' | 'project';
  readonly name: string;
  readonly id: string;
  readonly plan: BackupPlan;
  readonly summary: Summary & RepositoryResult;
  /** Only for a project with several repositories, which is a subject in each: whether this is the first. */
  readonly rank?: 'first' | 'further';
}

interface SubjectDeps {
  readonly records: PlanRecords;
  readonly summaries: ProjectSummaries;
}

type SubjectProject = Pick<ProjectRecord, 'id' | 'name' | 'node' | 'places' | 'protection'>;

export type SubjectName = Pick<Subject, 'name' | 'type'>;

export function volumeSubject(records: CachedRecords, volume: VolumeRecord): Subject {
  const plan = volumePlanOf(records, volume);
  return { type: 'volume', name: volume.name, id: volume.id, plan, summary: summaryOf(volume) };
}

/** Returns a project as the subject in its first repository. Its rehearsal is its proof. */
export function projectSubject({ records, summaries }: SubjectDeps, project: SubjectProject): Subject {
  const known = knownSummary(summaries, project);
  return {
    type: 'project',
    name: project.name,
    id: project.id,
    plan: projectPlanOf(records, project),
    summary: { ...known, verifiedAt: known.rehearsal?.at, verifyFailure: known.rehearsalFailure },
    ...(furtherRepositoriesOf(project).length > 0 && { rank: 'first' }),
  };
}

/** Returns a project as the subject in each of its further repositories. No schedule proves these. */
export function furtherSubjects(deps: SubjectDeps, project: SubjectProject): Subject[] {
  return furtherRepositoriesOf(project).map((repository) => ({
    type: 'project',
    name: project.name,
    id: project.id,
    plan: { ...projectPlanOf(deps.records, project), repository, verification: null },
    summary: furtherResultOf(knownSummary(deps.summaries, project), repository),
    rank: 'further',
  }));
}

/** For example `volume db`. A project can have the name of a volume, so schedules use this as their key. */
export function objectOf({ name, type }: Pick<BackupIdentity, 'name' | 'type'>): string {
  return `${type} ${name}`;
}

/** Returns the arguments by which the commands `backup ...` name it. */
export function wordsFor({ name, type }: SubjectName): string[] {
  return type === 'project' ? ['--project', name] : [name];
}

/**
 * True if the last proof has failed, and the user must act. Some projects can never run in a rehearsal, so
 * one that nobody has asked for counts only after another has worked.
 */
export function hasFailedProof({ plan: { rehearsals }, summary }: Subject): boolean {
  const { verifiedAt, verifyFailure } = summary;
  if (verifyFailure === undefined || rehearsals === 'ended') return false;
  return rehearsals !== 'nothing' || (verifiedAt !== undefined && verifyFailure.lacksRoom !== true);
}
