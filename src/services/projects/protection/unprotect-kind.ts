/**
 * The operation of `project unprotect`. It exports each volume that `project protect` has made, and then ends
 * the protection.
 */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { type OperationKind, RETRY_ALWAYS, type RunningOperation } from '../../../operations/operation.js';
import type { VolumeKey } from '../../../volumes/records/known-volumes.js';
import { type ExportPlan, exportPlanShape, type Imports } from '../../imports/front.js';
import type { ProjectDeps } from '../deps.js';
import { releaseImages } from '../snapshots/kept-images.js';
import { removeSnapshot } from '../snapshots/removal.js';
import { setPaths } from '../sending/path-mounts.js';

export const PROJECT_UNPROTECT = 'project unprotect';

const REMOVING = 'preparing the switch';
const ENDING = 'ending the protection';

export function unprotectKind(deps: ProjectDeps, imports: Imports): OperationKind<ExportPlan> {
  return {
    name: PROJECT_UNPROTECT,
    parameters: exportPlanShape,
    // A label of a volume can be a secret.
    recordedParameters: (plan) => ({
      ...plan,
      conversions: plan.conversions.map((one) => ({ ...one, labels: {} })),
    }),
    queuesWhenBusy: true,
    reservesItself: true,
    steps: [
      { name: 'waiting for other operations', run: (ctx, operation) => awaitOthers(ctx, deps, operation) },
      {
        name: 'copying the files',
        async run(ctx, operation) {
          await operation.reserve(ctx);
          await imports.exportOf(operation).copy(ctx);
        },
      },
      { name: 'comparing the files', run: (ctx, operation) => imports.exportOf(operation).compare(ctx) },
      {
        name: REMOVING,
        isPointOfNoReturn: true,
        // Removed containers come back only if the operation goes on.
        retry: RETRY_ALWAYS,
        run: (ctx, operation) => imports.exportOf(operation).removeContainers(ctx),
      },
      {
        name: 'replacing the volumes',
        retry: RETRY_ALWAYS,
        run: (ctx, operation) => imports.exportOf(operation).replaceVolumes(ctx),
      },
      { name: ENDING, run: (ctx, operation) => endProtection(ctx, deps, operation) },
    ],
    async undo(ctx, operation) {
      if (!operation.hasReached(REMOVING)) await imports.exportOf(operation).undo(ctx);
      // All data is back by then.
      else if (operation.hasReached(ENDING)) await operation.containers.resume(ctx);
    },
  };
}

/**
 * A backup does not reserve its volumes during its upload, but it would fail if they were removed. Nothing is
 * reserved here, because such an operation may still have to reserve them.
 */
async function awaitOthers(
  ctx: Ctx,
  { operations }: ProjectDeps,
  operation: RunningOperation<ExportPlan>,
): Promise<void> {
  const isOwn = ({ id }: VolumeKey) => operation.volumes.some((one) => one.id === id);
  for (const { id, kind, subject, volumes } of await operations.running(ctx)) {
    if (id === operation.id || !volumes.some(isOwn)) continue;
    const activity = `waiting for the ${kind} of ${subject}, which "docker openebs operation cancel ${id}" ends`;
    await operation.awaitOther(ctx, id, ({ progress }) => {
      operation.reportProgress(progress?.doneBytes ?? 0, progress?.totalBytes ?? 0, activity);
    });
  }
}

async function endProtection(
  ctx: Ctx,
  deps: ProjectDeps,
  operation: RunningOperation<ExportPlan>,
): Promise<void> {
  const { store, tracker } = deps;
  const { conversions, project } = operation.parameters;
  // The volumes of these paths were lost before, so their guards stay.
  await setPaths(ctx, deps, { project, volumes: [] });
  const isExported = (volumeId: string | null) => conversions.some(({ id }) => id === volumeId);
  await store.changeOriginals(project, (originals) =>
    originals.map((one) => (isExported(one.volume.id) ? { ...one, isExported: true } : one)),
  );
  await tracker.change(ctx, project, (now) => ({ ...now, protection: undefined, snapshotSkip: undefined }));
  const problems = await operation.containers.resume(ctx);
  // The volumes have taken their parts of these snapshots into the trash.
  for (const manifest of (await store.list(project)).manifests)
    if (manifest.volumes.some(({ id }) => isExported(id))) await removeSnapshot(ctx, deps, manifest);
  await releaseImages(ctx, deps, project);
  if (problems.length > 0)
    throw new AppError('conflict', `the data is back. But ${problems.join('. Also, ')}`);
}
