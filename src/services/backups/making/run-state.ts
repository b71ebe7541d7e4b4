/** What the steps of one backup operation share. All of it is stored, so it survives a crash. */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import type { RunningOperation } from '../../../operations/operation.js';
import type { VolumeKey } from '../../../volumes/records/known-volumes.js';
import { isProjectName } from '../../projects/front.js';
import type { BackupDeps } from '../deps.js';
import type { Backup, BackupIdentity } from '../format.js';
import { changeResult, type RepositoryResult } from '../projects/summaries.js';
import type { Repository } from '../restic/restic.js';
import { senderOf } from './due.js';
import { usingHostShape } from './labeled-containers.js';
import { OpenUploads } from './open-uploads.js';

export const backupParameters = z.object({
  /** Name of the repository. */
  repository: z.string(),
  /** The backup also has the files of this project, which is on the host of the operation. */
  project: z.string().refine(isProjectName).optional(),
  /** It fails if writers are expected to wait for longer. */
  maxHoldMs: z.number().optional(),
  /** The project may lack files that its last backup has. */
  allowsMissingFiles: z.boolean().optional(),
  /** When a schedule has found the backup to be due. */
  dueAt: z.string().optional(),
  /** The schedule makes an extra backup after this change of the project (due.ts). */
  followedChange: z.string().optional(),
});
export type BackupParameters = z.infer<typeof backupParameters>;

const resultShape = z.object({
  name: z.string(),
  id: z.string(),
  sizeBytes: z.number(),
  addedBytes: z.number(),
});

export const backupCheckpoint = z.object({
  /** Numbers the runs, for their tags. */
  runs: z.int().default(0),
  /** The hosts whose containers wait for `resumeContainers`. */
  hosts: z.array(usingHostShape).default([]),
  /**
   * Containers of the project may be stopped for its directories, or wait for their commands after the
   * backup.
   */
  holdsDirectories: z.boolean().default(false),
  /** What users should know. */
  notes: z.array(z.string()).default([]),
  /** Errors that will fail this run, after it has saved the volumes. */
  failures: z.array(z.string()).default([]),
  /** The result. */
  backups: z.array(resultShape).default([]),
  /** That of a project as a whole, with the sums of its parts. */
  whole: resultShape.optional(),
});
export type BackupCheckpoint = z.infer<typeof backupCheckpoint>;
export type RunningBackup = RunningOperation<BackupParameters, BackupCheckpoint>;

/** The backups of earlier runs, which a run lists beside its other work. */
export type Listing = Promise<readonly Backup[]>;

const MAX_NOTES = 20;

export class RunState {
  readonly deps: BackupDeps;
  readonly operation: RunningBackup;
  readonly kind: BackupIdentity['kind'];
  readonly openUploads: OpenUploads;

  constructor(deps: BackupDeps, operation: RunningBackup, kind: BackupIdentity['kind']) {
    this.deps = deps;
    this.operation = operation;
    this.kind = kind;
    this.openUploads = new OpenUploads(deps.paths, operation.id);
  }

  /** The tag `run` of the newest run. Each has its own, so that a restore never mixes two points in time. */
  get id(): string {
    const { runs } = this.saved;
    return runs > 1 ? `${this.operation.id}-${String(runs)}` : this.operation.id;
  }

  get failureMark(): Pick<BackupIdentity, 'isOfFailedRun'> {
    return this.saved.failures.length > 0 ? { isOfFailedRun: true } : {};
  }

  get saved(): BackupCheckpoint {
    return this.operation.checkpoint();
  }

  save(ctx: Ctx, changes: Partial<BackupCheckpoint>): Promise<void> {
    return this.operation.saveCheckpoint(ctx, changes);
  }

  /** False for a volume that its project sends to a further repository. */
  isInRecordOf({ name }: VolumeKey): boolean {
    const { project, repository } = this.operation.parameters;
    const volume = this.deps.records.readableVolume(name);
    return project === undefined || volume === null || !senderOf(this.deps, volume, repository);
  }

  /** Changes the result of its project in its repository, if this host has such a project. */
  async changeResult(ctx: Ctx, change: (now: RepositoryResult) => RepositoryResult): Promise<void> {
    const { project: name, repository } = this.operation.parameters;
    if (name === undefined) return;
    const state = await this.deps.projects.findState(name).catch(() => null);
    if (state) await changeResult(ctx, this.deps, { ...state, name }, repository, change);
  }

  /** Adds lines to the remarks of the operation. */
  async note(ctx: Ctx, added: readonly string[]): Promise<void> {
    if (added.length === 0) return;
    const notes = [...new Set([...this.saved.notes, ...added])].slice(-MAX_NOTES);
    await this.save(ctx, { notes });
    await this.operation.remark(ctx, ...notes);
  }

  /**
   * Checks the repository at each use: another host can start a backup here, and can change the repository's
   * record at any time.
   */
  async repositoryForHostFiles(ctx: Ctx): Promise<Repository> {
    const { allowed, node, records, repositories } = this.deps;
    const repository = await repositories.get(ctx, this.operation.parameters.repository);
    await allowed.rejectForHostFiles(records.nodeName(node), repository);
    return repository;
  }

  async addFailures(ctx: Ctx, added: readonly string[]): Promise<void> {
    if (added.length > 0)
      await this.save(ctx, { failures: [...this.saved.failures, ...added].slice(0, MAX_NOTES) });
  }
}
