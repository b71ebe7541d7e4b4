/**
 * The operation that proves the backup of a project: a copy from that backup, which is checked and removed.
 *
 * INVARIANTS
 * - It changes nothing of the real project, and pulls no image.
 * - It reads only a repository that root on this host has allowed.
 * - It starts containers from a backup only if root has confirmed exactly these. So a schedule never does.
 * - The copy is removed however the operation ends.
 */
import { z } from 'zod';
import type { OperationRecord } from '../../../cluster/state/records.js';
import { poolPattern } from '../../../config/values.js';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { formatSize } from '../../../lib/size.js';
import { few, plain } from '../../../lib/text.js';
import type { OperationKind, RunningOperation } from '../../../operations/operation.js';
import { mayAbandonLater } from '../../../operations/populating/populator.js';
import { type CheckedCopy, poolForRestoring } from '../../copies/front.js';
import { isProjectName, parseProjectName } from '../../projects/front.js';
import { furtherRepositoriesOf } from '../backup-plan.js';
import type { Repository } from '../restic/restic.js';
import { failureOf } from '../summary.js';
import type { BackupDeps } from '../deps.js';
import { restoreEntries, withRoomFor } from './restored-entries.js';
import { removeFormerParts } from './former-parts.js';
import {
  digestOf,
  findOwnProject,
  findRepository,
  originOf,
  planClone,
  previewOf,
  type ClonePlan,
  type ContainersPreview,
} from './clone-plan.js';
import { changeSummary, type ProjectBackupSummary } from './summaries.js';

export interface RehearsalRequest {
  readonly project: string;
  readonly repository?: string | undefined;
  /** The pool for the restored data. */
  readonly pool?: string | undefined;
  /** The digest of the preview that root has agreed to. */
  readonly confirmed?: string | undefined;
}

const REHEARSAL = 'rehearsal';
/** The record of an operation must stay small. */
const MAX_RESULTS = 40;

const parametersShape = z.object({
  project: z.string().refine(isProjectName),
  repository: z.string(),
  pool: z.string().regex(poolPattern),
  confirmed: z.string().optional(),
});
type Parameters = z.infer<typeof parametersShape>;

const checkpointShape = z.object({
  /** How long it took until the project ran. */
  seconds: z.number().optional(),
  /** The services that it has not started. */
  skipped: z.array(z.string()).default([]),
  /** The first 8 digits of the ID of each backup that it has restored. */
  proven: z.array(z.string()).default([]),
  results: z.array(z.string()).default([]),
  lacksRoom: z.boolean().default(false),
  isFailureReported: z.boolean().default(false),
});
type Checkpoint = z.infer<typeof checkpointShape>;
type Running = RunningOperation<Parameters, Checkpoint>;

/** Their names must fit into a record. */
const MAX_SKIPPED = 50;
const RETRY = { on: mayAbandonLater };

export class Rehearsals {
  readonly #deps: BackupDeps;

  readonly kind: OperationKind<Parameters, Checkpoint> = {
    name: REHEARSAL,
    parameters: parametersShape,
    checkpoint: checkpointShape,
    steps: [
      {
        name: 'restoring and starting',
        retry: { ...RETRY, attempts: 3 },
        run: (ctx, one) =>
          this.#rehearse(ctx, one).catch(async (reason: unknown) => {
            if (hasCode(reason, 'no_space')) await one.saveCheckpoint(ctx, { lacksRoom: true });
            throw reason;
          }),
      },
      { name: 'finishing', isPointOfNoReturn: true, retry: RETRY, run: (ctx, one) => this.#finish(ctx, one) },
    ],
    undo: (ctx, one) => this.#undo(ctx, one),
    undoRetry: RETRY,
  };

  constructor(deps: BackupDeps) {
    this.#deps = deps;
  }

  /**
   * Returns what root must confirm before `begin`; null if this host has the project.
   * @throws as `begin`, and `not_found` if the repository lacks a backup
   */
  async preview(ctx: Ctx, request: RehearsalRequest): Promise<ContainersPreview | null> {
    const deps = this.#deps;
    const project = parseProjectName(request.project);
    if (await findOwnProject(ctx, deps, project)) return null;
    const repository = await findRepository(ctx, this.#deps, request);
    return previewOf(ctx, deps, await planClone(ctx, deps, { project, repository, own: null }));
  }

  /**
   * Begins a rehearsal on this host, or returns the one that is running.
   * @throws `not_found` if the repository does not exist; `conflict` if root has not allowed it; what
   * `poolForRestoring` throws
   */
  async begin(ctx: Ctx, request: RehearsalRequest): Promise<OperationRecord> {
    const { node, operations } = this.#deps;
    const project = parseProjectName(request.project);
    const running = (await operations.runningOf(ctx, this.kind)).find(
      (one) => one.node === node && one.parameters.project === project,
    );
    if (running) return running;
    const { name: repository } = await findRepository(ctx, this.#deps, request);
    const pool = await poolForRestoring(this.#deps, request.pool);
    return operations.begin(ctx, this.kind, {
      subject: project,
      volumes: [],
      node,
      parameters: { project, repository, pool, confirmed: request.confirmed },
    });
  }

  async #plan(ctx: Ctx, { confirmed, project }: Parameters, repository: Repository): Promise<ClonePlan> {
    const own = await findOwnProject(ctx, this.#deps, project, { withSecrets: true });
    const verify = `docker openebs backup verify --project ${project}`;
    if (own === null && confirmed === undefined)
      throw new AppError(
        'conflict',
        `this host has only the backup of project ${project}, whose containers root must confirm: run "${verify}"`,
      );
    const plan = await planClone(ctx, this.#deps, { project, repository, own });
    if (confirmed === undefined || confirmed === digestOf(plan)) return plan;
    throw new AppError(
      'conflict',
      `the backup of project ${project} or an image has changed since the question, so nothing was started: run "${verify}" again`,
    );
  }

  async #rehearse(ctx: Ctx, operation: Running): Promise<void> {
    const deps = this.#deps;
    const { id, parameters } = operation;
    await this.#cleanUp(ctx, operation);
    const begun = performance.now();
    const repository = await findRepository(ctx, deps, parameters);
    const plan = await this.#plan(ctx, parameters, repository);
    const pool = await poolForRestoring(deps, parameters.pool);
    const request = { copy: id, entries: plan.restored, operation, pool, repository };
    let restored = begun;
    const restore = async (caller: Ctx) => {
      await restoreEntries(caller, deps, request);
      restored = performance.now();
      operation.reportProgress(0, 0, 'waiting for the health checks');
    };
    const copy = { id, name: `${plan.project.slice(0, 80)}-rehearsal-${id}` };
    await withRoomFor(ctx, deps, request, async (guarded) => {
      try {
        const checked = await deps.copies.createAndCheck(guarded, copy, originOf(plan, { pool, restore }));
        const [seconds, startSeconds] = [secondsSince(begun), secondsSince(restored)];
        const bytes = plan.restored.reduce((sum, { backup }) => sum + backup.sizeBytes, 0);
        const what = `the backup of ${plain(plan.files.time)} (${formatSize(bytes)}) ran after ${String(seconds)} s, of which the start took ${String(startSeconds)} s`;
        await operation.saveCheckpoint(guarded, {
          seconds,
          skipped: checked.leftOut.map(({ service }) => service).slice(0, MAX_SKIPPED),
          proven: provenBy(plan),
          results: [what, ...resultsOf(checked)].slice(0, MAX_RESULTS),
        });
      } finally {
        // A container that fills the pool must not wait for the notifications. `#cleanUp` retries.
        await deps.copies
          .release({ ...ctx, signal: new AbortController().signal }, id)
          .catch(() => undefined);
      }
    });
  }

  async #cleanUp(ctx: Ctx, { id }: Running): Promise<void> {
    await this.#deps.copies.release(ctx, id);
    await removeFormerParts(ctx, this.#deps, { operation: id, kind: REHEARSAL, volume: `rehearse-${id}` });
  }

  async #finish(ctx: Ctx, operation: Running): Promise<void> {
    const { proven, results, seconds = 0, skipped } = operation.checkpoint();
    await this.#cleanUp(ctx, operation);
    await this.#report(ctx, operation, {
      rehearsal: { at: new Date().toISOString(), seconds, skipped },
      lastProven: proven,
      rehearsalFailure: undefined,
    });
    await this.#deps.reports.rehearsed(ctx, operation.parameters.project, {
      isSuccess: true,
      text: results.join('; '),
    });
    await operation.remark(ctx, ...results);
  }

  async #undo(ctx: Ctx, operation: Running): Promise<void> {
    const { failure: reason, parameters } = operation;
    // The runner retries the clean-up, which must not send the notifications again each time.
    if (reason !== null && !operation.checkpoint().isFailureReported) {
      await this.#report(ctx, operation, {
        rehearsalFailure: { ...failureOf(reason), lacksRoom: operation.checkpoint().lacksRoom },
      });
      await this.#deps.reports.rehearsed(ctx, parameters.project, { isSuccess: false, text: reason });
      await operation.saveCheckpoint(ctx, { isFailureReported: true });
    }
    await this.#cleanUp(ctx, operation);
  }

  /**
   * A host that has only the repository has no project to report on. The summary has the proof of the first
   * repository, about which a rehearsal from a further one says nothing.
   */
  async #report(
    ctx: Ctx,
    { parameters: { project, repository } }: Running,
    changes: Partial<ProjectBackupSummary>,
  ): Promise<void> {
    const state = await this.#deps.projects.findState(project);
    if (state && !furtherRepositoriesOf(state).includes(repository))
      await changeSummary(ctx, this.#deps, { id: state.id, name: project }, (now) => ({
        ...now,
        ...changes,
      }));
  }
}

/** Retention keeps whole runs, so one backup of each is enough. */
function provenBy({ files, restored }: ClonePlan): string[] {
  const byRun = new Map([files, ...restored.map(({ backup }) => backup)].map(({ id, run }) => [run, id]));
  return Array.from(byRun.values(), (id) => id.slice(0, 8));
}

/**
 * Returns what users should know about the services.
 * @throws `conflict` if they have not come up
 */
function resultsOf({ failure, healthy, leftOut, unchecked }: CheckedCopy): string[] {
  const skipped = leftOut.map(({ service, why }) => `not started: ${service}, because ${why}`);
  if (failure === undefined && healthy.length + unchecked.length === 0)
    throw new AppError('conflict', `no service can run in a copy: ${skipped.join('; ')}`);
  if (failure !== undefined) {
    const text = `the data was restored, but ${plain(failure)}. A rehearsal has no network, and neither NET_ADMIN nor NET_RAW`;
    throw new AppError('conflict', [text, ...skipped].join('; '));
  }
  return [
    ...(healthy.length > 0 ? [`healthy: ${plain(few(healthy, 20))}`] : []),
    ...(unchecked.length > 0 ? [`started, without a health check: ${plain(few(unchecked, 20))}`] : []),
    ...skipped,
  ];
}

function secondsSince(begun: number): number {
  return Math.ceil((performance.now() - begun) / 1000);
}
