/**
 * The operation that proves the backup of a project: a clone from a backup (clones.ts) that is checked and
 * removed. A schedule has no Compose, so it starts the containers itself.
 *
 * INVARIANTS
 * - It changes nothing of the real project, and pulls no image.
 * - It reads only a repository that root on this host has allowed.
 * - It starts containers from a backup only if root has confirmed exactly these. So a schedule never does.
 * - Its containers mount nothing of the host but the copies (copies.ts).
 * - The containers, the network and the volume are deleted however the operation ends.
 */
import { z } from 'zod';
import type { OperationRecord } from '../../../cluster/state/records.js';
import { poolPattern } from '../../../config/values.js';
import { type Ctx, withDeadline } from '../../../context.js';
import { startContainers } from '../../../docker/lifecycle.js';
import { hasHealthCheck } from '../../../docker/container-spec.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { awaitStartup } from '../../../docker/startup.js';
import { AppError, hasCode } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { formatSize } from '../../../lib/size.js';
import { few, plain } from '../../../lib/text.js';
import type { OperationKind, RunningOperation } from '../../../operations/operation.js';
import { mayAbandonLater, type Population } from '../../../operations/populating/populator.js';
import { isProjectName, parseProjectName } from '../../projects/front.js';
import { furtherRepositoriesOf } from '../backup-plan.js';
import type { Repository } from '../restic/restic.js';
import { failureOf } from '../summary.js';
import type { BackupDeps } from '../deps.js';
import { type Confinement, confinedSpec, forStart, REHEARSAL_LABEL } from './confinement.js';
import { bytesOf, restoreCopies } from './copies.js';
import { createNetwork } from './rehearsal-network.js';
import {
  digestOf,
  findOwnProject,
  findRepository,
  planRehearsal,
  previewOf,
  type RehearsalPlan,
  type RehearsalPreview,
} from './rehearsal-plan.js';
import { changeSummary, type ProjectBackupSummary } from './summaries.js';

export interface RehearsalRequest {
  readonly project: string;
  readonly repository?: string | undefined;
  /** The pool for the temporary volume. */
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

const HEALTH_MS = 15 * 60_000;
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
  async preview(ctx: Ctx, request: RehearsalRequest): Promise<RehearsalPreview | null> {
    const deps = this.#deps;
    const project = parseProjectName(request.project);
    if (await findOwnProject(ctx, deps, project)) return null;
    const repository = await findRepository(ctx, this.#deps, request);
    return previewOf(ctx, deps, await planRehearsal(ctx, deps, { project, repository, own: null }));
  }

  /**
   * Begins a rehearsal on this host, or returns the one that is running.
   * @throws `not_found` if the repository does not exist; `conflict` if root has not allowed it; what
   * `Populator.chooseHost` throws
   */
  async begin(ctx: Ctx, request: RehearsalRequest): Promise<OperationRecord> {
    const { defaults, node, operations, populator } = this.#deps;
    const { confirmed, pool = defaults.pool } = request;
    const project = parseProjectName(request.project);
    const running = (await operations.runningOf(ctx, this.kind)).find(
      (one) => one.node === node && one.parameters.project === project,
    );
    if (running) return running;
    const { name: repository } = await findRepository(ctx, this.#deps, request);
    await populator.chooseHost(ctx, `rehearse-${project}`, {
      size: '16M',
      fs: 'ext4',
      provision: 'thin',
      node,
      pool,
    });
    return operations.begin(ctx, this.kind, {
      subject: project,
      volumes: [],
      node,
      parameters: { project, repository, pool, confirmed },
    });
  }

  async #plan(ctx: Ctx, { confirmed, project }: Parameters, repository: Repository): Promise<RehearsalPlan> {
    const own = await findOwnProject(ctx, this.#deps, project, { withSecrets: true });
    const verify = `docker openebs backup verify --project ${project}`;
    if (own === null && confirmed === undefined)
      throw new AppError(
        'conflict',
        `this host has only the backup of project ${project}, whose containers root must confirm: run "${verify}"`,
      );
    const plan = await planRehearsal(ctx, this.#deps, { project, repository, own });
    if (confirmed === undefined || confirmed === digestOf(plan)) return plan;
    throw new AppError(
      'conflict',
      `the backup of project ${project} or an image has changed since the question, so nothing was started: run "${verify}" again`,
    );
  }

  async #rehearse(ctx: Ctx, operation: Running): Promise<void> {
    await this.#cleanUp(ctx, operation);
    const begun = performance.now();
    const repository = await findRepository(ctx, this.#deps, operation.parameters);
    const plan = await this.#plan(ctx, operation.parameters, repository);
    const request = {
      ...plan,
      operation,
      repository,
      population: populationOf(operation),
      pool: operation.parameters.pool,
    };
    await restoreCopies(ctx, this.#deps, request, async (guarded, top) => {
      const restored = performance.now();
      try {
        const services = await this.#start(guarded, operation, plan, top);
        const [seconds, startSeconds] = [secondsSince(begun), secondsSince(restored)];
        const what = `the backup of ${plain(plan.files.time)} (${formatSize(bytesOf(plan))}) ran after ${String(seconds)} s, of which the start took ${String(startSeconds)} s`;
        await operation.saveCheckpoint(guarded, {
          seconds,
          proven: provenBy(plan),
          results: [what, ...services].slice(0, MAX_RESULTS),
        });
      } finally {
        // The volume cannot be unmounted before.
        await this.#removeContainers({ ...ctx, signal: new AbortController().signal }, operation);
      }
    });
  }

  /** Returns what users should know about the services. */
  async #start(ctx: Ctx, operation: Running, plan: RehearsalPlan, top: string): Promise<string[]> {
    const { engine } = this.#deps;
    const { containers, defined, blockers, restored } = plan;
    const skipped = blockers.map(([service, why]) => `not started: ${service}, because ${why}`);
    await operation.saveCheckpoint(ctx, {
      skipped: blockers.map(([service]) => service).slice(0, MAX_SKIPPED),
    });
    if (containers.length === 0)
      throw new AppError(
        'conflict',
        `the data was restored, but no service can start: ${skipped.join('; ')}`,
      );
    const confinement: Confinement = {
      operation: operation.id,
      containers,
      copies: [...restored, ...defined],
      top,
    };
    await createNetwork(ctx, this.#deps, operation.id);
    for (const container of containers) {
      const { name } = forStart(confinement, container);
      await engine.create(ctx, 'containers', name, confinedSpec(confinement, container));
      for (const { base64, path: file } of container.copiedFiles)
        await engine.writeFile(ctx, name, file, Buffer.from(base64, 'base64'));
    }
    await failPoint('after rehearsal has created its containers');
    operation.reportProgress(0, 0, 'waiting for the health checks');
    const started = containers.map((container) => forStart(confinement, container));
    const limited = withDeadline(ctx, HEALTH_MS);
    try {
      await startContainers(limited, engine, started);
      const unchecked = await this.#awaitHealth(limited, started);
      const checked = [...new Set(started.map(({ service }) => service))].filter(
        (service) => !unchecked.includes(service),
      );
      return [
        ...(checked.length > 0 ? [`healthy: ${plain(few(checked, 20))}`] : []),
        ...(unchecked.length > 0 ? [`started, without a health check: ${plain(few(unchecked, 20))}`] : []),
        ...skipped,
      ];
    } catch (cause) {
      ctx.signal.throwIfAborted();
      const why = limited.signal.aborted
        ? 'the health checks have not passed within 15 minutes'
        : AppError.from(cause).message;
      throw new AppError(
        'conflict',
        [
          `the data was restored, but ${plain(why)}. A rehearsal has no network, and neither NET_ADMIN nor NET_RAW`,
          ...skipped,
        ].join('; '),
        { cause },
      );
    }
  }

  /**
   * Returns the services without a health check.
   * @throws `conflict` if a container is unhealthy, or keeps failing
   */
  async #awaitHealth(ctx: Ctx, containers: readonly SavedContainer[]): Promise<string[]> {
    const { engine, settleMs } = this.#deps;
    const names = containers.map(({ name }) => name);
    const { ended, failed, unchecked } = await awaitStartup(ctx, engine, names, settleMs);
    for (const { name, service, spec } of containers) {
      const hasEndedEarly = ended.includes(name) && hasHealthCheck(spec);
      const fault = hasEndedEarly
        ? 'has exited before its health check passed'
        : failed.find((one) => one.name === name)?.fault;
      if (fault !== undefined) throw new AppError('conflict', `service ${service} ${fault}`);
    }
    const withoutCheck = containers.filter(({ name }) => [...ended, ...unchecked].includes(name));
    return [...new Set(withoutCheck.map(({ service }) => service))];
  }

  async #removeContainers(ctx: Ctx, { id }: Running): Promise<void> {
    const { engine } = this.#deps;
    const filter = { label: [`${REHEARSAL_LABEL}=${id}`] };
    const containers = await engine.list(ctx, 'containers', filter);
    await Promise.all(containers.map(({ Id }) => engine.stopContainer(ctx, Id)));
    for (const { Id, Mounts } of containers) {
      await engine.remove(ctx, 'containers', Id);
      // The engine has made these for paths that the image declares as volumes.
      for (const { Name } of Mounts.filter(({ Type }) => Type === 'volume'))
        await engine.remove(ctx, 'volumes', Name);
    }
    for (const { Id } of await engine.list(ctx, 'networks', filter)) await engine.remove(ctx, 'networks', Id);
  }

  async #cleanUp(ctx: Ctx, operation: Running): Promise<void> {
    await this.#removeContainers(ctx, operation);
    await this.#deps.populator.abandon(ctx, populationOf(operation));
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
function provenBy({ files, restored }: RehearsalPlan): string[] {
  const byRun = new Map([files, ...restored.map(({ backup }) => backup)].map(({ id, run }) => [run, id]));
  return Array.from(byRun.values(), (id) => id.slice(0, 8));
}

function populationOf({ id }: Running): Population {
  return { operation: id, kind: REHEARSAL, volume: `rehearse-${id}` };
}

function secondsSince(begun: number): number {
  return Math.ceil((performance.now() - begun) / 1000);
}
