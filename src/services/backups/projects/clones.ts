/**
 * Makes a copy of a project from a backup. It has the plan and the volume of a rehearsal, but the containers
 * of that time, and it stays.
 *
 * INVARIANT: it gets containers that this host does not have itself only if root has confirmed exactly these.
 */
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { poolPattern } from '../../../config/values.js';
import type { Ctx } from '../../../context.js';
import { mountsOf } from '../../../docker/container-spec.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { AppError } from '../../../errors.js';
import { plain } from '../../../lib/text.js';
import type { OperationKind, RunningOperation } from '../../../operations/operation.js';
import { mayAbandonLater, type Population } from '../../../operations/populating/populator.js';
import { confined, type CopyRequest, homeOf, type Origin } from '../../copies/front.js';
import { isProjectName, MAX_DIRECTORY_BYTES, type Project } from '../../projects/front.js';
import type { BackupDeps } from '../deps.js';
import type { Repository } from '../restic/restic.js';
import { type RestoredCopy, restoreCopies } from './copies.js';
import {
  digestOf,
  findOwnProject,
  findRepository,
  planRehearsal,
  previewOf,
  type RehearsalPlan,
  type RehearsalPreview,
} from './rehearsal-plan.js';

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
  /** The names of the entries of the volume that the copy mounts. */
  entries: z.array(z.string()),
  /** The ID of the copy. */
  copy: z.string(),
  volume: z.string(),
  pool: z.string().regex(poolPattern),
});
type Parameters = z.infer<typeof parametersShape>;

interface Planned {
  readonly plan: RehearsalPlan;
  readonly repository: Repository;
}

/** @throws `conflict` if the plan has another digest than the given one; as `planRehearsal` */
async function planOf(ctx: Ctx, deps: BackupDeps, choice: Choice, digest?: string): Promise<Planned> {
  const { project } = choice;
  const repository = await findRepository(ctx, deps, choice);
  const plan = await planRehearsal(ctx, deps, { project, repository, own: null, point: choice });
  if (digest === undefined || digest === digestOf(plan)) return { plan, repository };
  throw new AppError(
    'conflict',
    `the backup of project ${project} or an image has changed meanwhile: repeat the command`,
  );
}

/** The operation that creates the volume of the copy. */
export function backupCloneKind(deps: BackupDeps): OperationKind<Parameters> {
  const { populator } = deps;
  const populationOf = ({ id, parameters: { volume } }: RunningOperation<Parameters>): Population => ({
    operation: id,
    kind: BACKUP_CLONE,
    volume,
  });
  const restore = async (ctx: Ctx, operation: RunningOperation<Parameters>) => {
    const { choice, digest, entries, pool } = operation.parameters;
    const population = populationOf(operation);
    await populator.abandon(ctx, population);
    const { plan, repository } = await planOf(ctx, deps, choice, digest);
    const restored = plan.restored.filter(({ name }) => entries.includes(name));
    await restoreCopies(ctx, deps, { ...plan, restored, operation, pool, population, repository });
  };
  return {
    name: BACKUP_CLONE,
    parameters: parametersShape,
    steps: [
      { name: 'restoring', retry: { on: mayAbandonLater, attempts: 3 }, run: restore },
      {
        name: 'finishing',
        isPointOfNoReturn: true,
        run: (ctx, one) => populator.complete(ctx, populationOf(one)),
      },
    ],
    undo: (ctx, one) => populator.abandon(ctx, populationOf(one)),
    undoRetry: { on: mayAbandonLater },
  };
}

/** What root must confirm, unless this host has the same containers. */
export interface ClonePreview {
  readonly preview: RehearsalPreview;
  readonly isKnown: boolean;
}

export async function previewClone(ctx: Ctx, deps: BackupDeps, choice: Choice): Promise<ClonePreview> {
  const { plan } = await planOf(ctx, deps, choice);
  const own = await findOwnProject(ctx, deps, choice.project, { withSecrets: true });
  const isKnown = plan.containers.every((one) => own?.definition.containers.some((it) => isSame(one, it)));
  return { preview: await previewOf(ctx, deps, plan), isKnown };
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
  const { defaults, node, operations } = deps;
  const { choice, digest, id: copy, name: subject } = request;
  const { plan } = await planOf(ctx, deps, choice, digest);
  const own = await findOwnProject(ctx, deps, choice.project);
  const used = [...plan.restored.filter((one) => isRestored(one, plan, own)), ...plan.defined];
  const entries = new Map(used.flatMap(({ name, sources }) => sources.map((source) => [source, name])));
  const begin = (caller: Ctx, volume: string) => {
    const parameters = {
      choice,
      digest,
      entries: used.map(({ name }) => name),
      copy,
      volume,
      pool: defaults.pool,
    };
    return operations.begin(caller, backupCloneKind(deps), { subject, volumes: [], node, parameters });
  };
  return {
    project: choice.project,
    source: `backup ${plan.files.id.slice(0, 8)} of ${plain(plan.files.time)}`,
    // Only this host's own project names paths.
    ...(own ? homeOf(own.definition.deployment) : { directory: '', owner: undefined }),
    places: own?.places.filter(({ kind }) => kind !== 'volume') ?? [],
    containers: plan.containers.map((one) => ({ ...one, wasRunning: true })),
    restoration: { entries, leftOut: plan.blockers, begin },
    volumes: [],
    trees: new Map(),
    unprotected: [],
  };
}

/** True if the copies of both would run the same. */
function isSame(one: SavedContainer, other: SavedContainer): boolean {
  const essenceOf = (container: SavedContainer) => [
    container.service,
    confined(container),
    mountsOf(container.spec),
  ];
  return (
    isDeepStrictEqual(essenceOf(one), essenceOf(other)) && one.copiedFiles.length === other.copiedFiles.length
  );
}

/** As in any copy, a large directory that is still there is read-only. A media library would take hours. */
function isRestored(
  { backup, sources }: RestoredCopy,
  { containers }: RehearsalPlan,
  own: Project | null,
): boolean {
  const isMounted = containers.some(({ spec }) =>
    mountsOf(spec).some(({ source }) => sources.includes(source)),
  );
  const place = own?.places.find(({ source }) => sources.includes(source));
  const staysDirectory = place?.kind === 'directory' || place?.kind === 'project files';
  const isLarge = backup.sizeBytes > MAX_DIRECTORY_BYTES && place?.isSmall !== true;
  return isMounted && !(staysDirectory && isLarge && place.database === undefined);
}
