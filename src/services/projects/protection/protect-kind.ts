/**
 * The operation of `project protect`. It leaves the data to its children: one import, a move for each volume
 * in another pool, the first snapshot, and the first backup. The protection is saved only with the converted
 * data. What a child has finished stays if a later one fails.
 */
import { z } from 'zod';
import type { OperationRecord } from '../../../cluster/state/records.js';
import type { Ctx } from '../../../context.js';
import { AppError, isTemporary } from '../../../errors.js';
import { describeStall, rejectIfFailed } from '../../../operations/children.js';
import type { OperationKind, RunningOperation } from '../../../operations/operation.js';
import { type ImportPlan, importPlanShape, recordedImportPlan, type Imports } from '../../imports/front.js';
import { awaitMoves, rejectIfLost } from '../../moves/front.js';
import { type Protection, protectionShape } from '../model/state.js';
import type { ProjectService } from '../snapshots/project-service.js';
import { snapshotParameters } from '../snapshots/snapshot-kind.js';
import type { ProjectOriginals } from './originals.js';

const parametersShape = z.object({
  project: z.string(),
  /** All that root has agreed to. */
  protection: protectionShape,
  /** The paths that get another volume, or another project. */
  paths: z.array(
    z.object({
      volume: z.string(),
      id: z.string(),
      project: z.string(),
      path: z.string(),
      named: z.string(),
    }),
  ),
  importPlan: importPlanShape,
  moves: z.array(z.object({ volume: z.string(), pool: z.string() })),
  /** Why the pool of the plan could not be created. The volumes are in the default pool then. */
  poolFailure: z.string().optional(),
});
export type ProtectParameters = z.infer<typeof parametersShape>;
type Running = RunningOperation<ProtectParameters>;

const MOVING = 'moving the volumes';
const TAKING_SNAPSHOT = 'taking the first snapshot';
const BACKING_UP = 'making the first backup';
/** Moves and backups can take days, in which updates must work. The snapshot takes the lock itself. */
export const UNLOCKED_STEPS = [MOVING, TAKING_SNAPSHOT, BACKING_UP];

/** The names of the children. */
const IMPORT = 'import';
const SNAPSHOT = 'snapshot';
const BACKUP = 'backup';
const moveOf = (volume: string) => `move ${volume}`;

/** Nobody has agreed that writers wait any longer for the first snapshot. */
const MAX_HOLD_MS = 5000;
/** Outlasts the start of a host. A full pool or a lost host must not keep the operation running. */
const RETRY_MS = 60_000;

export function protectKind(
  projects: ProjectService,
  imports: Imports,
  originals: ProjectOriginals,
): OperationKind<ProtectParameters> {
  return {
    name: 'project protect',
    parameters: parametersShape,
    recordedParameters: (parameters) => ({
      ...parameters,
      importPlan: recordedImportPlan(parameters.importPlan),
    }),
    steps: [
      { name: 'converting the places', run: (ctx, operation) => convert(ctx, projects, imports, operation) },
      {
        name: 'hiding the originals',
        // The first snapshot and backup matter more. A remark names what stays.
        run: (ctx, { parameters: { project } }) =>
          originals.hide(ctx, project).catch((err: unknown) => {
            ctx.signal.throwIfAborted();
            ctx.log.warn({ project, err }, "cannot take an original out of Docker's volumes");
          }),
      },
      {
        name: MOVING,
        retry: { forMs: RETRY_MS },
        run: (ctx, operation) => moveVolumes(ctx, projects, operation),
      },
      {
        name: TAKING_SNAPSHOT,
        retry: {
          forMs: RETRY_MS,
          describeGivingUp: ({ message }) =>
            `the project is protected, but no snapshot was taken: ${message}`,
        },
        async run(ctx, operation) {
          const ofSnapshot = await takeFirstSnapshot(ctx, projects, operation).catch((reason: unknown) => {
            if (ctx.signal.aborted || isTemporary(reason)) throw reason;
            return [`no snapshot was taken: ${AppError.from(reason).message}`];
          });
          const ofOriginals = await originals.describeUnhidden(ctx, operation.parameters.project);
          await operation.remark(
            ctx,
            ...(await remarksOfChildren(ctx, operation)),
            ...ofOriginals,
            ...ofSnapshot,
          );
        },
      },
      {
        name: BACKING_UP,
        retry: { forMs: RETRY_MS },
        run: (ctx, operation) => makeFirstBackup(ctx, projects, operation),
      },
    ],
    awaitsChildrenItself: true,
    async undo(ctx, operation) {
      await awaitMoves(ctx, projects.deps, operation.children);
      const remarks = await remarksOfChildren(ctx, operation);
      await operation.remark(ctx, ...remarks, await describeProtection(projects, operation));
    },
  };
}

async function saveProtection(
  ctx: Ctx,
  projects: ProjectService,
  project: string,
  agreed: Protection,
): Promise<void> {
  const protection = { ...agreed, since: new Date().toISOString() };
  await projects.deps.tracker.change(ctx, project, (now) => ({
    ...now,
    protection,
    snapshotSkip: undefined,
  }));
}

/** Says after a failure what holds now. */
async function describeProtection(projects: ProjectService, { parameters }: Running): Promise<string> {
  const { project, protection: agreed } = parameters;
  const { protection } = (await projects.deps.store.findState(project)) ?? {};
  if (protection === undefined) return `project ${project} is not protected`;
  return protection.since === agreed.since
    ? `project ${project} keeps its former protection`
    : `project ${project} is protected all the same`;
}

async function convert(
  ctx: Ctx,
  projects: ProjectService,
  imports: Imports,
  operation: Running,
): Promise<void> {
  const { importPlan, paths, project, protection } = operation.parameters;
  for (const mount of paths) await projects.deps.pathMounts.add(ctx, mount);
  if (importPlan.sources.length === 0) return saveProtection(ctx, projects, project, protection);
  const child = await operation.children.begin(ctx, IMPORT, (parent) =>
    imports.begin(ctx, project, importPlan, parent),
  );
  await follow(ctx, projects, operation, child);
}

/** A part of the import, so that converted data is protected, whatever happens to the parent. */
export async function saveWithImport(
  ctx: Ctx,
  projects: ProjectService,
  { project, protection }: ImportPlan,
): Promise<void> {
  if (project !== undefined && protection !== undefined)
    await saveProtection(ctx, projects, project, protectionShape.parse(protection));
}

/** One at a time, because each move stops and starts the containers of its volume. */
async function moveVolumes(ctx: Ctx, projects: ProjectService, operation: Running): Promise<void> {
  for (const { pool, volume } of operation.parameters.moves) {
    const child = await operation.children.begin(ctx, moveOf(volume), (parent) =>
      projects.deps.moves.begin(ctx, { volume, pool, restart: true, parent }),
    );
    await follow(ctx, projects, operation, child);
  }
}

/** So that the next update can be undone at once. Returns what to tell the user. */
async function takeFirstSnapshot(ctx: Ctx, projects: ProjectService, operation: Running): Promise<string[]> {
  const { operations, tracker } = projects.deps;
  const { project } = operation.parameters;
  const child = await operation.children.begin(ctx, SNAPSHOT, async (parent) => {
    const { places = [] } = (await tracker.inspect(ctx, project)) ?? {};
    if (!places.some(({ kind }) => kind === 'volume')) return null;
    if ((await projects.estimate(ctx, project)).holdMs > MAX_HOLD_MS)
      throw new AppError(
        'conflict',
        `writers would wait for its copy. Before each update, run "docker openebs snapshot create -p ${project}"`,
      );
    const begun = await projects.snapshot(ctx, { project, maxHoldMs: MAX_HOLD_MS, parent });
    return operations.get(ctx, begun.operation);
  });
  if (child === null) return [];
  await follow(ctx, projects, operation, child);
  const { snapshot } = snapshotParameters.parse(child.parameters);
  return [
    `took snapshot ${snapshot}; to undo the next update: docker openebs snapshot rollback -p ${project}`,
  ];
}

/** The conversion may have ended the user's own backup, so its failure is that of the command. */
async function makeFirstBackup(ctx: Ctx, projects: ProjectService, operation: Running): Promise<void> {
  const { project } = operation.parameters;
  const { beginFirstBackup } = projects.deps.reports.extensions.find((one) => one.beginFirstBackup) ?? {};
  if (beginFirstBackup === undefined) return;
  try {
    const child = await operation.children.begin(ctx, BACKUP, (parent) =>
      beginFirstBackup(ctx, project, parent),
    );
    await follow(ctx, projects, operation, child);
  } catch (cause) {
    if (ctx.signal.aborted || isTemporary(cause)) throw cause;
    const { code, message } = AppError.from(cause);
    const text = `the first backup has failed: ${message}. Remove the cause, then: docker openebs backup create --project ${project}`;
    throw new AppError(code, text, { cause });
  }
}

/** Waits for the success of a child, and shows its steps meanwhile. */
async function follow(
  ctx: Ctx,
  projects: ProjectService,
  operation: Running,
  child: OperationRecord | null,
): Promise<void> {
  if (child === null) return;
  const ended = await operation.awaitOther(ctx, child.id, (now) => {
    rejectIfLost(projects.deps, now.node);
    const { activity = now.step || 'starting', doneBytes = 0, totalBytes = 0 } = now.progress ?? {};
    operation.reportProgress(doneBytes, totalBytes, describeStall(now) ?? `${now.subject}: ${activity}`);
  });
  rejectIfFailed(ended);
}

/** They say where the data and the containers are now. */
async function remarksOfChildren(ctx: Ctx, { children, parameters }: Running): Promise<string[]> {
  const imported = await children.find(ctx, IMPORT);
  const remarks = [...(imported?.remarks ?? [])];
  if (imported?.state === 'succeeded')
    remarks.push(
      `the originals are kept; when everything works, free their space: docker openebs project prune ${parameters.project}`,
    );
  if (parameters.poolFailure !== undefined)
    remarks.push(`the project is in the default pool, where snapshots are copies: ${parameters.poolFailure}`);
  for (const { volume } of parameters.moves) {
    const move = await children.find(ctx, moveOf(volume));
    if (move && move.state !== 'succeeded') remarks.push(...move.remarks);
  }
  return remarks;
}
