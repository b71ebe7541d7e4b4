/**
 * The operation that turns a draft into a project snapshot. It reserves no volumes: the snapshot of the
 * volumes does that.
 */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { sleep } from '../../lib/sleep.js';
import type { OperationKind, OperationStep, RunningOperation } from '../../operations/operation.js';
import type { ProjectDeps } from './deps.js';
import { keepImages, recordDeployment } from './kept-images.js';
import type { Manifest } from './model/manifest.js';
import { isRunning, type SavedContainer } from '../../docker/saved-container.js';
import { completeSnapshot, settleUnfinished } from './removal.js';
import { removeOldUpdates } from './retention.js';
import { snapshotVolumes } from './volume-operations.js';

export const PROJECT_SNAPSHOT = 'project snapshot';

export const snapshotParameters = z.object({
  project: z.string(),
  snapshot: z.string(),
  /** IDs of containers that Compose is about to replace. They stop before the snapshot, and not after it. */
  stop: z.array(z.string()),
  /** How many automatic snapshots stay. Null: this is no automatic one. */
  keep: z.int().positive().nullable(),
  /** The snapshot fails if writers are expected to wait for longer. */
  maxHoldMs: z.number().optional(),
});
/** What a project snapshot needs besides its draft. */
export type ProjectSnapshotParameters = z.infer<typeof snapshotParameters>;
type Running = RunningOperation<ProjectSnapshotParameters>;

/**
 * The last step, which waits for Compose to replace the containers that were stopped for an update. The
 * snapshot is complete when it begins.
 */
export const HANDOVER = 'finishing';
const HANDOVER_MS = 30_000;
const HANDOVER_POLL_MS = 200;

/** Tells whether a request waits for the end of an operation. */
export type IsAwaited = (operation: string) => boolean;

export function projectSnapshotKind(
  deps: ProjectDeps,
  isAwaited: IsAwaited,
): OperationKind<ProjectSnapshotParameters> {
  const step = (
    name: string,
    run: (ctx: Ctx, manifest: Manifest, operation: Running) => Promise<void>,
  ): OperationStep<ProjectSnapshotParameters> => ({
    name,
    async run(ctx, operation) {
      const { project, snapshot } = operation.parameters;
      await run(ctx, await deps.store.get(project, snapshot), operation);
    },
  });
  const saving = step('saving the snapshot', (ctx, draft, operation) => save(ctx, deps, draft, operation));
  return {
    name: PROJECT_SNAPSHOT,
    parameters: snapshotParameters,
    steps: [
      step('keeping the images', async (ctx, draft, operation) => {
        // First, because Compose may have stopped some of them already.
        const stopped = stoppedBy(operation, draft);
        if (stopped.length > 0) await operation.containers.suspend(ctx, stopped);
        await keepImages(ctx, deps, draft);
      }),
      step('taking the snapshot of the volumes', (ctx, draft, operation) => {
        const volumes = draft.volumes.filter(({ id }) => id !== null);
        return snapshotVolumes(ctx, deps, operation.children, {
          draft,
          volumes,
          maxHoldMs: operation.parameters.maxHoldMs,
        });
      }),
      { ...saving, isPointOfNoReturn: true },
      step(HANDOVER, async (ctx, manifest, operation) => {
        await awaitCompose(ctx, deps, stoppedBy(operation, manifest), () => isAwaited(operation.id));
        const problems = await operation.containers.resume(ctx);
        if (problems.length > 0)
          throw new AppError('conflict', `the snapshot is complete. But ${problems.join('. Also, ')}`);
      }),
    ],
    awaitsChildrenItself: true,
    undo: (ctx, operation) => undo(ctx, deps, operation),
  };
}

function stoppedBy({ parameters }: Running, { containers }: Manifest): SavedContainer[] {
  return containers.filter(({ id }) => parameters.stop.includes(id));
}

async function save(ctx: Ctx, deps: ProjectDeps, draft: Manifest, operation: Running): Promise<void> {
  const { project, keep } = operation.parameters;
  // Records the deployment only after the snapshots exist. Otherwise, after a failure, the next run would see
  // no change and take no snapshot.
  if (draft.next) await recordDeployment(ctx, deps, project, draft.next);
  await completeSnapshot(deps, { ...draft, keep: keep ?? undefined });
  if (keep === null) return;
  const notes = await removeOldUpdates(ctx, deps, project, keep).catch((reason: unknown) => [
    `cannot remove an older snapshot: ${AppError.from(reason).message}`,
  ]);
  if (notes.length > 0) await operation.remark(ctx, ...notes);
}

/**
 * Compose can fail, and Ctrl-C kills it together with its provider. Only the plugin can then start the
 * containers again.
 */
async function awaitCompose(
  ctx: Ctx,
  { engine }: ProjectDeps,
  stopped: readonly SavedContainer[],
  isAwaited: () => boolean,
): Promise<void> {
  const end = performance.now() + HANDOVER_MS;
  const waitsForCompose = async ({ id, wasRunning }: SavedContainer) => {
    const inspected = await engine.inspect(ctx, 'containers', id);
    return wasRunning && inspected !== null && !isRunning(inspected);
  };
  for (const container of stopped)
    while ((await waitsForCompose(container)) && performance.now() < end && !isAwaited())
      await sleep(HANDOVER_POLL_MS, ctx.signal);
}

async function undo(ctx: Ctx, deps: ProjectDeps, operation: Running): Promise<void> {
  const { project } = operation.parameters;
  try {
    // First, because cleaning up waits for other hosts.
    const problems = await operation.containers.resume(ctx);
    if (problems.length > 0) await operation.remark(ctx, ...problems);
  } finally {
    await operation.children.awaitEnd(ctx);
    await settleUnfinished(ctx, deps, project);
  }
}
