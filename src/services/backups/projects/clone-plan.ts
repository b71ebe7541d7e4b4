/**
 * Decides what a copy from a backup restores, and which containers it starts. It changes nothing but the
 * stored definition, which it brings up to date.
 *
 * INVARIANT: with `own`, the definition of this host has the containers, their mounts and their read-only
 * files. The backup then supplies only data.
 */
import { createHash } from 'node:crypto';
import type { Ctx } from '../../../context.js';
import type { SavedFile } from '../../../dataplane/user-files/shapes.js';
import { mountsOf } from '../../../docker/container-spec.js';
import { inDependencyOrder, type SavedContainer, type SavedImage } from '../../../docker/saved-container.js';
import type { ContainerSpec } from '../../../docker/shapes.js';
import { AppError } from '../../../errors.js';
import { isWithin } from '../../../lib/paths.js';
import { plain } from '../../../lib/text.js';
import { hasOwnProfile, type Origin, type Restoration, treesOfFiles } from '../../copies/front.js';
import {
  isBackedUpInPlace,
  mountPathOf,
  type Place,
  type Project,
  rejectChangedPaths,
} from '../../projects/front.js';
import { lineageOf } from '../backup-plan.js';
import type { BackupDeps } from '../deps.js';
import type { Backup, ProjectDescription, SavedPlace } from '../format.js';
import { backupNameOf } from '../making/projects.js';
import type { Repository } from '../restic/restic.js';
import {
  chooseBackups,
  type ChosenBackups,
  type Selection,
  withoutForeignProjects,
} from '../restore/choice.js';
import { readProjectDescription } from '../restore/descriptions.js';
import type { RestoredEntry } from './restored-entries.js';
import { knownSummary } from './summaries.js';

/** All that a copy from a backup writes and runs. It contains secrets. */
export interface ClonePlan {
  readonly project: string;
  /** The backup of the project's files. */
  readonly files: Backup;
  readonly restored: readonly RestoredEntry[];
  /** Those of the definition. They include the small paths that containers mount read-only. */
  readonly smallFiles: readonly SavedFile[];
  /** Those that the copy gets, in their order. This host has the image with the ID that each names. */
  readonly containers: readonly SavedContainer[];
  /** Each other service, and why the backup cannot give it to a copy. */
  readonly blockers: readonly (readonly [service: string, why: string])[];
}

export interface PlanRequest {
  readonly project: string;
  readonly repository: Repository;
  /** What `findOwnProject` has returned, with its secrets. */
  readonly own: Project | null;
  /** By default the last backup. */
  readonly point?: Pick<Selection, 'atMs' | 'ids'>;
}

/** Any host can write the summary with the name, and change the URL at any time. So each use checks it. */
export async function findRepository(
  ctx: Ctx,
  { allowed, projects, node, records, repositories, summaries }: BackupDeps,
  { project, repository: name }: { readonly project: string; readonly repository?: string | undefined },
): Promise<Repository> {
  const state = await projects.findState(project);
  const last = state && knownSummary(summaries, { id: state.id, name: project, node }).last;
  const repository = await repositories.get(ctx, name ?? last?.repository);
  await allowed.rejectForHostFiles(records.nodeName(node), repository);
  return repository;
}

/** Returns null unless this host has a definition of the project with containers. */
export async function findOwnProject(
  ctx: Ctx,
  { projects }: BackupDeps,
  project: string,
  options?: { readonly withSecrets: boolean },
): Promise<Project | null> {
  const inspected = await projects.inspect(ctx, project, options);
  return inspected && inspected.definition.containers.length > 0 ? inspected : null;
}

/** @throws `not_found` if the repository lacks a backup that the project needs; RepositoryError */
export async function planClone(ctx: Ctx, deps: BackupDeps, request: PlanRequest): Promise<ClonePlan> {
  const { own, project, repository } = request;
  if (own) rejectChangedPaths(own);
  const chosen = await chooseLastBackups(ctx, deps, request);
  const [backup] = chosen.projects;
  const description =
    backup && (await readProjectDescription(ctx, { restic: deps.restic, repository, backup }));
  if (!backup || !description?.objects || description.objects.containers.length === 0)
    throw new AppError(
      'not_found',
      `repository ${repository.name} has no containers of project ${project}: start it, and run "docker openebs backup create --project ${project}"`,
    );
  const saved = description.places ?? [];
  const places = own ? own.places.map((place) => asInBackup(own, place, saved)) : saved;
  const all = own ? ownContainersOf(own, description) : description.objects.containers;
  const links = saved.filter(({ isLink }) => isLink).map(({ source }) => source);
  const mountPaths = places.filter(({ isLeftOut }) => !isLeftOut).flatMap((one) => mountPathOf(one) ?? []);
  const { containers, blockers } = await chooseContainers(ctx, deps, all, {
    isOwn: own !== null,
    links,
    mountPaths,
  });
  const { files: smallFiles } = own ? own.definition.deployment : description.configuration;
  const restored = restoredEntriesOf(request, places, chosen);
  return { project, files: backup, restored, smallFiles, containers, blockers };
}

export type Restoring = Pick<Restoration, 'pool' | 'restore'>;
const FOR_PREVIEW: Restoring = { pool: '', restore: () => Promise.resolve() };

/**
 * Returns what the service of copies makes the copy from. It names no place of this host, so the copy mounts
 * only what is restored.
 */
export function originOf(plan: ClonePlan, how = FOR_PREVIEW): Origin {
  const { blockers, containers, files, project, restored, smallFiles } = plan;
  const entries = new Map(restored.flatMap(({ name, sources }) => sources.map((source) => [source, name])));
  return {
    project,
    source: `backup ${files.id.slice(0, 8)} of ${plain(files.time)}`,
    directory: '',
    owner: undefined,
    places: [],
    containers: containers.map((one) => ({ ...one, wasRunning: true })),
    restoration: { ...how, entries, leftOut: blockers },
    volumes: [],
    trees: treesOfFiles(smallFiles),
    unprotected: [],
  };
}

/** Chooses as `backup restore --project` does. */
async function chooseLastBackups(
  ctx: Ctx,
  { projects, records, restic }: BackupDeps,
  { point, project, repository }: PlanRequest,
): Promise<ChosenBackups> {
  const state = await projects.findState(project);
  const presentOf = (name: string) => {
    const volume = records.readableVolume(name);
    return volume === null ? undefined : { lineage: lineageOf(volume), source: volume.id };
  };
  // Another host can have a project with the same name, whose backups prove nothing about this one.
  const backups = withoutForeignProjects(await restic.list(ctx, repository), project, state?.lineage).filter(
    ({ lineage, type }) => state === null || type !== 'directory' || lineage === state.lineage,
  );
  const presentProject = state === null ? undefined : { lineage: state.lineage, source: state.id };
  return chooseBackups(
    { repository: repository.name, backups, nowMs: Date.now(), presentOf, presentProject },
    { project, ids: [], ...point },
  );
}

/** Adds to a place of this host what its backup has found there: a directory, one file, or nothing. */
function asInBackup({ definition, places }: Project, place: Place, saved: readonly SavedPlace[]): SavedPlace {
  const found = saved.find(({ key }) => key === place.key);
  // A backup takes these places from the Compose files as they are then, and skips those that do not exist.
  const isOptional = place.kind === 'project files' || place.isOnlyDeclared === true;
  const isAbsent = found?.kind === 'no data' || (isOptional && found?.backup === undefined);
  if (!isBackedUpInPlace(place) || isAbsent) return place;
  return {
    ...place,
    backup: backupNameOf(definition.project, place, places),
    isFile: found?.isFile === true,
  };
}

/** A service that ran at the backup counts as running: the next backup may have stopped it just now. */
function ownContainersOf({ definition }: Project, { objects }: ProjectDescription): SavedContainer[] {
  const hasRun = (service: string) =>
    objects?.containers.some((one) => one.service === service && one.wasRunning) === true;
  return definition.containers.map((container) => ({
    ...container,
    wasRunning: container.wasRunning || hasRun(container.service),
  }));
}

function restoredEntriesOf(
  { project, repository }: PlanRequest,
  places: readonly SavedPlace[],
  { directories, volumes }: ChosenBackups,
): RestoredEntry[] {
  const needed = places.filter(
    ({ backup, isLeftOut, kind }) => !isLeftOut && (kind === 'volume' || backup !== undefined),
  );
  return needed.map((place, index) => {
    const { backup: name, isFile = false, kind, source, volume } = place;
    const sources = [source, mountPathOf(place) ?? volume ?? []].flat();
    const backup =
      kind === 'volume'
        ? volumes.find((one) => one.name === source)
        : directories.find((one) => one.name === name);
    if (backup) return { name: `data-${String(index)}`, sources, backup, isFile };
    throw new AppError(
      'not_found',
      `repository ${repository.name} has no backup of ${plain(source)}, which project ${project} needs: run "docker openebs backup create --project ${project}"`,
    );
  });
}

/** What keeps containers from starting, besides their own options. */
interface ContainerFacts {
  /** The containers are those of this host, and not those of the backup. */
  readonly isOwn: boolean;
  readonly links: readonly string[];
  /** The paths at which volumes are mounted. */
  readonly mountPaths: readonly string[];
}

async function chooseContainers(
  ctx: Ctx,
  deps: BackupDeps,
  unordered: readonly SavedContainer[],
  { isOwn, links, mountPaths }: ContainerFacts,
): Promise<Pick<ClonePlan, 'containers' | 'blockers'>> {
  const all = inDependencyOrder(unordered);
  // A job that has ended, such as a migration, has done its work in the data.
  const wanted = all.some(({ wasRunning }) => wasRunning) ? all.filter(({ wasRunning }) => wasRunning) : all;
  const containers: SavedContainer[] = [];
  const blockers = new Map<string, string>();
  const skip = ({ service }: SavedContainer, why: string) => blockers.set(plain(service), plain(why));
  for (const container of wanted) {
    const local = await withLocalImages(ctx, deps, container);
    const link = mountsOf(container.spec).find(({ source }) => links.includes(source));
    // The backup or a container could replace a part of a copy with a link, which the engine would follow.
    const part = mountsOf(container.spec).find(({ source }) =>
      mountPaths.some((one) => one !== source && isWithin(source, one)),
    );
    if (link) skip(container, `it mounts ${link.source}, and a copy follows no link of a backup`);
    else if (part)
      skip(container, `it mounts ${part.source}, and a copy of a backup mounts only whole volumes`);
    else if (!isOwn && hasOwnProfile(container.spec))
      skip(container, 'only the backup has its security profile, which may allow more than that of Docker');
    else if ('lacking' in local) skip(container, `this host lacks its image: docker pull ${local.lacking}`);
    else containers.push(local);
  }
  return { containers, blockers: [...blockers] };
}

/** Returns the container with the IDs that its images have on this host, or the name of one that it lacks. */
async function withLocalImages(
  ctx: Ctx,
  { engine }: BackupDeps,
  container: SavedContainer,
): Promise<SavedContainer | { readonly lacking: string }> {
  const nameOf = ({ digest, reference }: SavedImage) => digest ?? reference;
  const find = async (saved: SavedImage) => {
    const found =
      (await engine.inspect(ctx, 'images', saved.id)) ?? (await engine.inspect(ctx, 'images', nameOf(saved)));
    return found && { reference: saved.reference, id: found.Id };
  };
  const image = await find(container.image);
  if (image === null) return { lacking: nameOf(container.image) };
  const mountedImages: SavedImage[] = [];
  for (const saved of container.mountedImages ?? []) {
    const mounted = await find(saved);
    if (mounted === null) return { lacking: nameOf(saved) };
    mountedImages.push(mounted);
  }
  return { ...container, image, mountedImages };
}

/** One container of a `ContainersPreview`. */
export interface PreviewedContainer {
  readonly service: string;
  /** This host's names for the image whose ID is in `spec`. The name in the backup proves nothing. */
  readonly imageNames: readonly string[];
  /** The request that creates it, with placeholders for the name and the directories of the copy. */
  readonly spec: ContainerSpec;
}

/** What root must confirm if only the backup has the containers. Its texts are untrusted and secret. */
export interface ContainersPreview {
  /** That of the backup, RFC 3339. */
  readonly time: string;
  readonly containers: readonly PreviewedContainer[];
  /** What each entry of the restored data stands for. */
  readonly restored: readonly { readonly name: string; readonly source: string }[];
  /** What `digestOf` returns for the plan. */
  readonly digest: string;
}

export async function previewOf(
  ctx: Ctx,
  { copies, engine }: BackupDeps,
  plan: ClonePlan,
  origin = originOf(plan),
): Promise<ContainersPreview> {
  const containers: PreviewedContainer[] = [];
  for (const { image, service, spec } of await copies.preview(ctx, origin)) {
    const imageNames = (await engine.inspect(ctx, 'images', image.id))?.RepoTags ?? [];
    containers.push({ service, imageNames, spec });
  }
  const restored = Array.from(origin.restoration?.entries ?? [], ([source, name]) => ({ name, source }));
  return { time: plan.files.time, containers, restored, digest: digestOf(plan) };
}

/** Changes with each container, image and file of a plan. The ID of a backup is the checksum of its data. */
export function digestOf(plan: ClonePlan): string {
  return createHash('sha256').update(JSON.stringify(plan)).digest('hex');
}
