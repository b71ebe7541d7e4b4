/**
 * Makes a copy of a project from a backup. Unlike a rehearsal, it has the containers of that time, and it
 * stays.
 *
 * INVARIANT: it gets containers that this host does not have itself only if root has confirmed exactly these.
 */
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { poolPattern } from '../../../config/values.js';
import type { Ctx } from '../../../context.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { AppError } from '../../../errors.js';
import type { OperationKind, RunningOperation } from '../../../operations/operation.js';
import { mayAbandonLater } from '../../../operations/populating/populator.js';
import {
  allMountsOf,
  awaitSuccess,
  confined,
  type CopyRequest,
  homeOf,
  type Origin,
  poolForRestoring,
} from '../../copies/front.js';
import { isProjectName, MAX_DIRECTORY_BYTES, type Project } from '../../projects/front.js';
import type { BackupDeps } from '../deps.js';
import type { Repository } from '../restic/restic.js';
import { flushEntries, type RestoredEntry, restoreEntries, withRoomFor } from './restored-entries.js';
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
  type Restoring,
} from './clone-plan.js';

const BACKUP_CLONE = 'backup clone';

export const choiceShape = z.strictObject({
  project: z.string().refine(isProjectName),
  repository: z.string().optional(),
  atMs: z.number().optional(),
  ids: z.array(z.string()).readonly(),
});
type Choice = z.infer<typeof choiceShape>;

const parametersShape = z.object({
  choice: choiceShape,
  /** That of the plan from which the Compose file of the copy was made. */
  digest: z.string(),
  /** The names of the entries that the copy mounts. */
  entries: z.array(z.string()),
  /** The ID of the copy. */
  copy: z.string(),
  /** Only an earlier version has set it (former-parts.ts). */
  volume: z.string().optional(),
  pool: z.string().regex(poolPattern),
});
type Parameters = z.infer<typeof parametersShape>;

interface Planned {
  readonly plan: ClonePlan;
  readonly repository: Repository;
}

/** @throws `conflict` if the plan has another digest than the given one; as `planClone` */
async function planOf(ctx: Ctx, deps: BackupDeps, choice: Choice, digest?: string): Promise<Planned> {
  const { project } = choice;
  const repository = await findRepository(ctx, deps, choice);
  const plan = await planClone(ctx, deps, { project, repository, own: null, point: choice });
  if (digest === undefined || digest === digestOf(plan)) return { plan, repository };
  throw new AppError(
    'conflict',
    `the backup of project ${project} or an image has changed meanwhile: repeat the command`,
  );
}

/** The operation that restores the data of the copy. The removal of the copy deletes that. */
export function backupCloneKind(deps: BackupDeps): OperationKind<Parameters> {
  const restore = async (ctx: Ctx, operation: RunningOperation<Parameters>) => {
    const { choice, copy, digest, entries: names, pool } = operation.parameters;
    const { plan, repository } = await planOf(ctx, deps, choice, digest);
    const entries = plan.restored.filter(({ name }) => names.includes(name));
    const request = { copy, entries, operation, pool, repository };
    await withRoomFor(ctx, deps, request, (guarded) => restoreEntries(guarded, deps, request));
  };
  const removeFormer = async (ctx: Ctx, { id, parameters: { volume } }: RunningOperation<Parameters>) => {
    if (volume !== undefined)
      await removeFormerParts(ctx, deps, { operation: id, kind: BACKUP_CLONE, volume });
  };
  const finish = async (ctx: Ctx, operation: RunningOperation<Parameters>) => {
    await removeFormer(ctx, operation);
    await flushEntries(ctx, deps, operation.parameters);
  };
  return {
    name: BACKUP_CLONE,
    parameters: parametersShape,
    steps: [
      { name: 'restoring', retry: { attempts: 3 }, run: restore },
      { name: 'finishing', run: finish },
    ],
    undo: removeFormer,
    undoRetry: { on: mayAbandonLater },
  };
}

/** What root must confirm, unless this host has the same containers. */
export interface ClonePreview {
  readonly preview: ContainersPreview;
  readonly isKnown: boolean;
}

export async function previewClone(ctx: Ctx, deps: BackupDeps, choice: Choice): Promise<ClonePreview> {
  const { plan } = await planOf(ctx, deps, choice);
  const own = await findOwnProject(ctx, deps, choice.project, { withSecrets: true });
  const known = own?.definition.containers ?? [];
  const isKnown = plan.containers.every((one) =>
    known.some((it) => isDeepStrictEqual(essenceOf(one, plan.containers), essenceOf(it, known))),
  );
  return { preview: await previewOf(ctx, deps, plan, cloneOriginOf(plan, own)), isKnown };
}

export interface BackupCloneRequest extends CopyRequest {
  readonly choice: Choice;
  /** That of the preview. */
  readonly digest: string;
}

/** Returns what the service of copies makes the copy from. */
export async function originOfBackup(
  ctx: Ctx,
  deps: BackupDeps,
  request: BackupCloneRequest,
): Promise<Origin> {
  const { node, operations } = deps;
  const { choice, digest, id: copy, name: subject } = request;
  const { plan } = await planOf(ctx, deps, choice, digest);
  const own = await findOwnProject(ctx, deps, choice.project);
  const pool = await poolForRestoring(deps);
  const restore = async (caller: Ctx, mounted: readonly string[]) => {
    const parameters = { choice, digest, entries: [...mounted], copy, pool };
    const { id } = await operations.begin(caller, backupCloneKind(deps), {
      subject,
      volumes: [],
      node,
      parameters,
    });
    await awaitSuccess(caller, deps, id);
  };
  return cloneOriginOf(plan, own, { pool, restore });
}

/** Only this host's own project names paths. */
function cloneOriginOf(plan: ClonePlan, own: Project | null, how?: Restoring): Origin {
  const restored = plan.restored.filter((one) => !isReadInPlace(one, own));
  const origin = originOf({ ...plan, restored }, how);
  if (own === null) return origin;
  const places = own.places.filter(({ kind }) => kind !== 'volume');
  return { ...origin, ...homeOf(own.definition.deployment), places };
}

/** The copies of two containers with the same essence run the same. */
function essenceOf(container: SavedContainer, all: readonly SavedContainer[]): unknown {
  const copiedPaths = container.copiedFiles.map(({ path }) => path);
  return [container.service, confined(container), allMountsOf(container, all), copiedPaths];
}

/** As in any copy, a large directory that is still there is read-only. A media library would take hours. */
function isReadInPlace({ backup, sources }: RestoredEntry, own: Project | null): boolean {
  const place = own?.places.find(({ source }) => sources.includes(source));
  const staysDirectory = place?.kind === 'directory' || place?.kind === 'project files';
  const isLarge = backup.sizeBytes > MAX_DIRECTORY_BYTES && place?.isSmall !== true;
  return staysDirectory && isLarge && place.database === undefined;
}
