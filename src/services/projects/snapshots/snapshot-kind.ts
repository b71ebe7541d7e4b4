/**
 * The operation that turns a draft into a project snapshot. It reserves no volumes: the snapshot of the
 * volumes does that.
 */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import type { OperationKind, OperationStep, RunningOperation } from '../../../operations/operation.js';
import type { ProjectDeps } from '../deps.js';
import { keepImages } from './kept-images.js';
import type { Manifest } from '../model/manifest.js';
import { completeSnapshot, settleUnfinished } from './removal.js';
import { snapshotVolumes } from './volume-operations.js';

export const PROJECT_SNAPSHOT = 'project snapshot';

export const snapshotParameters = z.object({
  project: z.string(),
  snapshot: z.string(),
  /** The snapshot fails if writers are expected to wait for longer. */
  maxHoldMs: z.number().optional(),
});
/** What a project snapshot needs besides its draft. */
export type ProjectSnapshotParameters = z.infer<typeof snapshotParameters>;
type Running = RunningOperation<ProjectSnapshotParameters>;

export function projectSnapshotKind(deps: ProjectDeps): OperationKind<ProjectSnapshotParameters> {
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
  const saving = step('saving the snapshot', (_ctx, draft) => completeSnapshot(deps, draft));
  return {
    name: PROJECT_SNAPSHOT,
    parameters: snapshotParameters,
    steps: [
      step('keeping the images', (ctx, draft) => keepImages(ctx, deps, draft)),
      step('taking the snapshot of the volumes', (ctx, draft, operation) => {
        const volumes = draft.volumes.filter(({ id }) => id !== null);
        return snapshotVolumes(ctx, deps, operation.children, {
          draft,
          volumes,
          maxHoldMs: operation.parameters.maxHoldMs,
        });
      }),
      { ...saving, isPointOfNoReturn: true },
    ],
    undo: (ctx, operation) => settleUnfinished(ctx, deps, operation.parameters.project),
  };
}
