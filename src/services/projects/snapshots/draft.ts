/** Writes the manifest of a new project snapshot, before an operation takes the snapshots of its volumes. */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { nameByTime } from '../../../lib/snapshot-names.js';
import { few } from '../../../lib/text.js';
import { servicesNotDescribed } from '../comparison.js';
import { copiedPathsIn } from '../definition/secrets.js';
import type { ProjectDeps } from '../deps.js';
import { describePlace, isLeftBehind } from '../places/place.js';
import type { Place } from '../model/place.js';
import { type Deployment, isOutside } from '../model/deployment.js';
import { imagesOf, type ProjectObjects, type SavedVolume } from '../model/definition.js';
import { copySmallDirectories, type DirectoryCopies } from '../places/small-directories.js';
import { type Manifest, type SavedDirectory, volumesWithSnapshot } from '../model/manifest.js';
import { readCopiedFiles } from '../../../docker/copied-files.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import type { Core } from '../../core.js';
import { savedImageOf } from '../observation.js';

/** What a new project snapshot consists of. */
export interface DraftRequest {
  readonly project: string;
  readonly kind: keyof typeof PREFIXES;
  /** Without it, the snapshot is named after its kind and the time. */
  readonly name?: string | undefined;
  readonly objects: ProjectObjects;
  readonly deployment: Deployment;
  readonly periods?: readonly string[] | undefined;
  readonly rollback?: Manifest['rollback'];
  readonly incoming?: SavedVolume[];
  /** Only for a rollback: a local volume with one of these names keeps its files, under another name. */
  readonly setAside?: readonly string[];
  readonly finished?: SavedVolume[];
  /** Only for a rollback: the directories that it is about to restore. */
  readonly restored?: readonly SavedDirectory[];
}

/** The snapshot would have none of the project's data. */
export class NoDataError extends AppError {}

const PREFIXES = {
  manual: '',
  schedule: 'scheduled-',
  rollback: 'before-rollback-',
};

/**
 * Saves the draft, and returns it.
 * @throws `conflict` if the project or one of its volumes has a snapshot of that name, or if it would have
 * none of the project's data
 */
export async function saveDraft(ctx: Ctx, deps: ProjectDeps, request: DraftRequest): Promise<Manifest> {
  const { project, kind, objects, periods, incoming = [], finished, restored, rollback } = request;
  const { networks, volumes } = objects;
  const { manifests, damaged } = await deps.store.list(project);
  const now = new Date();
  const name = await chooseName(ctx, deps, request, now, [...damaged, ...manifests.map((one) => one.name)]);
  const places = (await findPlaces(ctx, deps, request)).filter(
    (place) => place.kind !== 'local volume' || !request.setAside?.includes(place.source),
  );
  const facts = { project, deployment: withoutForeignMounts(request.deployment), places };
  const directories = await copySmallDirectories(ctx, deps, facts, restored);
  const copied = directories.copies.map(({ path }) => path);
  if (kind !== 'rollback') await deps.tracker.noteSmallDirectories(ctx, project, copied);
  const containers = await Promise.all(
    objects.containers.map((one) => withCopiedFiles(ctx, deps, one, request.deployment)),
  );
  const described = { ...request, objects: { ...objects, containers } };
  const draft: Manifest = {
    schema: 1,
    project,
    name,
    lineage: (await deps.store.findState(project))?.lineage,
    sequence: (manifests.at(-1)?.sequence ?? 0) + 1,
    kind,
    rollback,
    periods,
    createdAt: now.toISOString(),
    state: 'draft',
    networks,
    volumes,
    incoming,
    finished,
    ...(await describeContents(ctx, deps, described, places, directories)),
  };
  if (kind !== 'rollback') rejectIfWithoutData(draft);
  await deps.store.save(draft);
  return draft;
}

/** @param used the names of the project's snapshots */
async function chooseName(
  ctx: Ctx,
  deps: ProjectDeps,
  request: DraftRequest,
  now: Date,
  used: readonly string[],
): Promise<string> {
  const { project, kind, objects, incoming = [] } = request;
  const volumes = volumesWithSnapshot({ volumes: objects.volumes, incoming });
  const name = request.name ?? nameByTime(now, new Set(used), PREFIXES[kind]);
  const ofVolumes = await Promise.all(volumes.map((volume) => deps.snapshots.list(ctx, volume.name, name)));
  if (!used.includes(name) && ofVolumes.flat().length === 0) return name;
  if (request.name === undefined) return chooseName(ctx, deps, request, now, [...used, name]);
  throw new AppError(
    'conflict',
    `project ${project} or one of its volumes already has a snapshot ${name}: choose another name`,
  );
}

/** Its user would rely on it before an update. A project that has no data can have snapshots. */
function rejectIfWithoutData(draft: Manifest): void {
  const { directories = [], leftBehind = [], project } = draft;
  if (leftBehind.length === 0 || volumesWithSnapshot(draft).length + directories.length > 0) return;
  throw new NoDataError(
    'conflict',
    `a snapshot of project ${project} would have none of its data, which is in ${few(leftBehind)}: turn that into openebs volumes with "docker openebs project protect ${project}"`,
  );
}

/** Returns what a manifest has besides the snapshots of volumes, and what it lacks. */
export async function describeContents(
  ctx: Ctx,
  deps: ProjectDeps,
  { objects, ...request }: Pick<DraftRequest, 'deployment' | 'objects'>,
  places: readonly Place[],
  { copies, refusals }: DirectoryCopies,
): Promise<
  Pick<Manifest, 'containers' | 'deployment' | 'directories' | 'leftBehind' | 'notes' | 'notesOnPlaces'>
> {
  const { containers } = objects;
  const deployment = withoutForeignMounts(request.deployment);
  const others = places.filter(({ source }) => !copies.some(({ path }) => path === source));
  const notesOnPlaces = others.flatMap((place) => noteOnPlace(place, refusals.get(place.source)));
  return {
    containers: await Promise.all(containers.map((one) => withDigest(ctx, deps, one))),
    deployment,
    directories: copies,
    notes: [
      ...notesOnPlaces,
      ...notesOnFiles(objects, deployment),
      ...(await lostImages(ctx, deps, { containers, deployment })),
    ],
    notesOnPlaces,
    leftBehind: others.filter(isLeftBehind).map(describePlace),
  };
}

/** A rollback must not touch a certificate or any other file that the project only borrows from its host. */
function withoutForeignMounts(deployment: Deployment): Deployment {
  return {
    ...deployment,
    files: deployment.files.filter((file) => file.mount === undefined || !isOutside(file, deployment)),
  };
}

/** After `down`, only the stored definition says what the containers have mounted. */
export async function findPlaces(
  ctx: Ctx,
  deps: ProjectDeps,
  { deployment, objects, project }: Pick<DraftRequest, 'deployment' | 'objects' | 'project'>,
): Promise<Place[]> {
  const stored = await deps.store.findDefinition(project);
  const absent = (stored?.containers ?? []).filter(
    ({ service }) => !objects.containers.some((one) => one.service === service),
  );
  const containers = [...objects.containers, ...absent];
  return deps.tracker.placesOf(ctx, { project, containers, volumes: objects.volumes, deployment });
}

async function withDigest(ctx: Ctx, { engine }: Core, container: SavedContainer): Promise<SavedContainer> {
  const inspected = await engine.inspect(ctx, 'images', container.image.id);
  return inspected ? { ...container, image: savedImageOf(container.image.reference, inspected) } : container;
}

/** Adds the secrets and configs that Compose has copied into a container. One that is gone keeps its own. */
export async function withCopiedFiles(
  ctx: Ctx,
  { engine }: Core,
  container: SavedContainer,
  deployment: Deployment,
): Promise<SavedContainer> {
  const paths = copiedPathsIn(deployment, container.service);
  const copiedFiles = await readCopiedFiles(ctx, engine, container, paths);
  return copiedFiles.length > 0 ? { ...container, copiedFiles } : container;
}

/** Returns a line for a place whose data a snapshot does not have. */
function noteOnPlace(place: Place, refusal: string | undefined): string[] {
  const { isLeftOut, kind, mounts, reason } = place;
  const name = describePlace(place);
  const services = [...new Set(mounts.map(({ service }) => service))].join(', ');
  const texts: Partial<Record<Place['kind'], string>> = {
    directory: `bind mount ${name} of service ${services}${refusal === undefined ? '' : `, because ${refusal}`}`,
    'local volume': `${name} of the driver local`,
    'foreign volume': `${name}, because ${reason ?? ''}`,
    'borrowed volume': `${name}, which the project only reads or which belongs to another one`,
  };
  const text = texts[kind];
  return text === undefined || isLeftOut ? [] : [`not kept: ${text}`];
}

function notesOnFiles({ containers }: ProjectObjects, deployment: Deployment): string[] {
  if (deployment.files.length === 0)
    return ['not kept: the Compose files, which were not found on this host'];
  const lacking = (deployment.contents?.lacking ?? []).map(
    ({ path, reason }) => `not kept: ${path}, because ${reason}`,
  );
  const unparsed = (deployment.contents?.unparsed ?? []).map(
    ({ path, reason }) => `not kept: the files that ${path} names, because ${reason}`,
  );
  const undescribed = servicesNotDescribed(deployment, containers).map(
    (service) =>
      `the kept files do not describe the containers of service ${service}, because they were edited or need variables of a ` +
      'shell: a rollback restores the containers as they were, and "docker compose up" then changes them',
  );
  return [...lacking, ...unparsed, ...undescribed];
}

async function lostImages(
  ctx: Ctx,
  { engine }: Core,
  manifest: Pick<Manifest, 'containers' | 'deployment'>,
): Promise<string[]> {
  const notes = new Set<string>();
  for (const { id, reference } of imagesOf(manifest))
    if ((await engine.inspect(ctx, 'images', id)) === null)
      notes.add(`not kept: the former image ${reference}, which was already removed`);
  return [...notes];
}
