/**
 * Writes the manifest of an update. It is `pending` from the moment when the update is noticed, before the
 * stored definition changes, so that no crash loses the former containers and files.
 */
import type { Ctx } from '../../../context.js';
import { projectFilter } from '../../../docker/client.js';
import { volumesOf } from '../../../docker/container-spec.js';
import { AppError } from '../../../errors.js';
import { nameByTime } from '../../../lib/snapshot-names.js';
import { areSameContainers } from '../comparison.js';
import type { ProjectDeps } from '../deps.js';
import { describeContents, findPlaces } from '../snapshots/draft.js';
import { keepImages } from '../snapshots/kept-images.js';
import type { Definition, SavedVolume } from '../model/definition.js';
import { type Deployment, withMountedFilesOf } from '../model/deployment.js';
import type { Manifest } from '../model/manifest.js';
import type { Update } from '../model/update.js';
import type { DirectoryCopies } from '../places/small-directories.js';
import { removeParts } from '../snapshots/removal.js';
import { findDeletedVolume } from '../snapshots/usability.js';
import { knownVolume } from '../snapshots/volume-operations.js';
import { formerContainers } from './former-containers.js';
import type { CommittedCopies, EarlySnapshot, Started } from './early-snapshot.js';

export const NAME_PREFIX = 'update-';

const MISSED = 'the plugin noticed it too late, for example because it was not running';
/** For this long before an update, the user may have been editing files for it. */
const EDITING_MS = 15 * 60_000;
const NO_DIRECTORIES: DirectoryCopies = { copies: [], refusals: new Map() };

/** An update that has just been noticed. */
export interface NoticedUpdate {
  readonly former: Definition;
  readonly update: Update;
  readonly early: EarlySnapshot | undefined;
  /** Those that the project has now. */
  readonly manifests: readonly Manifest[];
}

/** Saves the pending manifest, and returns it. */
export async function savePending(ctx: Ctx, deps: ProjectDeps, noticed: NoticedUpdate): Promise<Manifest> {
  const { early, former, manifests, update } = noticed;
  const { project } = former;
  const taken = new Set(manifests.map(({ name }) => name));
  const listed = await deps.engine.list(ctx, 'containers', projectFilter(project));
  const states = new Map(listed.map(({ Id, State }) => [Id, State]));
  const containers = formerContainers(former, update.containers, states);
  const now = early?.createdAt ?? new Date();
  const pending: Manifest = {
    ...former,
    schema: 1,
    name: early && !taken.has(early.name) ? early.name : nameByTime(now, taken, NAME_PREFIX),
    lineage: (await deps.store.findState(project))?.lineage,
    sequence: (manifests.at(-1)?.sequence ?? 0) + 1,
    kind: 'update',
    update,
    createdAt: now.toISOString(),
    state: 'pending',
    containers,
    volumes: [...former.volumes, ...volumesInTrash(deps, former, manifests)],
    deployment: withLastMountedFiles({ ...former, containers }, manifests),
    notes: [],
  };
  await deps.store.save(pending);
  return pending;
}

/** After `down -v`, only the last snapshot still knows the volumes that the former containers had. */
function volumesInTrash(
  deps: ProjectDeps,
  { containers, volumes }: Definition,
  manifests: readonly Manifest[],
): SavedVolume[] {
  const mounted = containers.flatMap(({ spec }) => volumesOf(spec));
  const missing = mounted.filter((name) => !volumes.some((one) => one.name === name));
  return (manifests.at(-1)?.volumes ?? []).filter(
    (one) => missing.includes(one.name) && findDeletedVolume(deps, one) !== undefined,
  );
}

/**
 * Users edit a mounted file long after its container was created, and again for the update. So the copy of a
 * later snapshot counts, unless that is so recent that it may have the edits for this update.
 */
function withLastMountedFiles(
  { containers, deployment }: Definition,
  manifests: readonly Manifest[],
): Deployment {
  const sinceChange = manifests.slice(
    manifests.findLastIndex(({ kind }) => !['manual', 'schedule'].includes(kind)) + 1,
  );
  // The first one is that of `protect`, which has restarted the containers.
  const last = sinceChange.findLast(
    (one) => one === manifests[0] || Date.now() - Date.parse(one.createdAt) > EDITING_MS,
  );
  if (last === undefined || last.createdAt < (deployment.restartedAt ?? '')) return deployment;
  if (!areSameContainers(last.containers, containers)) return deployment;
  return { ...deployment, files: withMountedFilesOf(deployment.files, last.deployment.files) };
}

/** The captures for a pending manifest, and the containers that it must come before. */
export interface Captured {
  readonly early: EarlySnapshot;
  readonly containers: readonly Started[];
}

/** What a pending manifest lacks. Without `failure`, its volumes have their snapshots. */
export interface Completion {
  readonly contents: Partial<Manifest>;
  readonly failure: string | undefined;
  /** As in `CommittedCopies`. */
  readonly isLate: boolean;
}

/**
 * Commits the captures of a pending manifest. If there are none, or that fails, it has only images,
 * containers and files.
 */
export async function commitCaptures(
  ctx: Ctx,
  deps: ProjectDeps,
  pending: Manifest,
  captured: Captured | undefined,
): Promise<Completion> {
  const directories = await commit(deps, pending, captured).catch((reason: unknown) => AppError.from(reason));
  ctx.signal.throwIfAborted();
  const hasFailed = directories instanceof AppError;
  await keepImages(ctx, deps, pending);
  // The cause of the failure, such as a host that is down, must not keep it from users.
  if (hasFailed)
    await removeParts(ctx, deps, pending).catch((err: unknown) => {
      ctx.log.warn({ snapshot: pending.name, err }, 'cannot look for the remains of a failed snapshot');
    });
  const volumes = pending.volumes.map((volume) => describeVolume(deps, volume, hasFailed));
  const request = {
    project: pending.project,
    objects: { ...pending, volumes },
    deployment: pending.deployment,
  };
  const places = await findPlaces(ctx, deps, request);
  const contents = await describeContents(
    ctx,
    deps,
    request,
    places,
    hasFailed ? NO_DIRECTORIES : directories,
  );
  return {
    contents: { ...contents, volumes },
    failure: hasFailed ? directories.message : undefined,
    isLate: !hasFailed && directories.isLate,
  };
}

async function commit(
  deps: ProjectDeps,
  { name, volumes }: Manifest,
  captured: Captured | undefined,
): Promise<CommittedCopies> {
  if (captured?.early.name !== name) throw new AppError('unavailable', MISSED);
  const { containers, early } = captured;
  const added = volumes.find(
    (one) => knownVolume(deps, one) !== null && !early.volumes.includes(one.id ?? ''),
  );
  if (added) throw new AppError('conflict', `volume ${added.name} had only just joined the project`);
  return early.commit(containers);
}

/** A volume in the trash has the data from before the update anyway. */
function describeVolume(deps: ProjectDeps, volume: SavedVolume, hasFailed: boolean): SavedVolume {
  if (volume.id === null) return volume;
  if (knownVolume(deps, volume) !== null) return hasFailed ? { ...volume, lacksSnapshot: true } : volume;
  return findDeletedVolume(deps, volume) ? { ...volume, lacksSnapshot: true } : { ...volume, id: null };
}
