/** Writes the manifest of a new project snapshot, before an operation takes the snapshots of its volumes. */
import type { Ctx } from '../../context.js';
import { boundPathsOf } from '../../docker/container-spec.js';
import { isOwnDriver } from '../../docker/containers.js';
import { AppError } from '../../errors.js';
import { isAnonymousVolume } from '../../lib/anonymous-volumes.js';
import { nameByTime } from '../../lib/snapshot-names.js';
import { servicesNotDescribed } from './comparison.js';
import type { ProjectDeps } from './deps.js';
import {
  type Deployment,
  imagesOf,
  type Manifest,
  type ProjectObjects,
  type SavedVolume,
  volumesWithSnapshot,
} from './manifest.js';
import type { SavedContainer } from '../../docker/saved-container.js';
import { savedImageOf } from './observation.js';

/** What a new project snapshot consists of. */
export interface DraftRequest {
  readonly project: string;
  readonly kind: Manifest['kind'];
  /** Without it, the snapshot is named after its kind and the time. */
  readonly name?: string | undefined;
  readonly objects: ProjectObjects;
  readonly deployment: Deployment;
  readonly next?: Deployment;
  readonly incoming?: SavedVolume[];
  readonly finished?: SavedVolume[];
}

const PREFIXES = { manual: '', update: 'before-update-', rollback: 'before-rollback-' };

/**
 * Saves the draft, and returns it.
 * @throws `conflict` if the project or one of its volumes has a snapshot of that name
 */
export async function saveDraft(ctx: Ctx, deps: ProjectDeps, request: DraftRequest): Promise<Manifest> {
  const { project, kind, objects, deployment, next, incoming = [], finished } = request;
  const { containers, networks, volumes } = objects;
  const { manifests, damaged } = await deps.files.list(project);
  const ofVolumes = await Promise.all(
    volumesWithSnapshot({ volumes, incoming }).map(({ name }) => deps.snapshots.list(ctx, name)),
  );
  const taken = new Set([...damaged, ...[...manifests, ...ofVolumes.flat()].map(({ name }) => name)]);
  const now = new Date();
  const name = request.name ?? nameByTime(now, taken, PREFIXES[kind]);
  if (taken.has(name))
    throw new AppError(
      'conflict',
      `project ${project} or one of its volumes already has a snapshot ${name}: choose another name`,
    );
  const lost = await lostImages(ctx, deps, { containers, deployment });
  const draft: Manifest = {
    schema: 1,
    project,
    name,
    sequence: (manifests.at(-1)?.sequence ?? 0) + 1,
    kind,
    createdAt: now.toISOString(),
    state: 'draft',
    containers: await Promise.all(
      containers.map(async (one) => withCopiedFiles(ctx, deps, await withDigest(ctx, deps, one), deployment)),
    ),
    networks,
    volumes,
    incoming,
    finished,
    deployment,
    notes: [...notesOnData(objects), ...notesOnFiles(objects, deployment), ...lost],
    next,
  };
  await deps.files.save(draft);
  return draft;
}

async function withDigest(
  ctx: Ctx,
  { engine }: ProjectDeps,
  container: SavedContainer,
): Promise<SavedContainer> {
  const inspected = await engine.inspect(ctx, 'images', container.image.id);
  return inspected ? { ...container, image: savedImageOf(container.image.reference, inspected) } : container;
}

/** Adds the secrets and configs that Compose has copied into a container. */
export async function withCopiedFiles(
  ctx: Ctx,
  { engine }: ProjectDeps,
  container: SavedContainer,
  { services }: Deployment,
): Promise<SavedContainer> {
  const copiedFiles: SavedContainer['copiedFiles'] = [];
  for (const path of services?.find(({ name }) => name === container.service)?.copiedPaths ?? []) {
    const archive = await engine.readFile(ctx, container.id, path);
    if (archive) copiedFiles.push({ path, base64: archive.toString('base64') });
  }
  return { ...container, copiedFiles };
}

/** Returns one line for each volume and bind mount of a project whose data the plugin does not keep. */
export function notesOnData(
  { containers, volumes }: ProjectObjects,
  isKept: (path: string) => boolean = () => false,
): string[] {
  const foreign = volumes.filter(({ id }) => id === null);
  const paths = containers.flatMap(({ service, spec }) =>
    boundPathsOf(spec)
      .filter((path) => !isKept(path))
      .map((path) => `not kept: bind mount ${path} of service ${service}`),
  );
  const others = foreign.map(({ name, spec }) => {
    const shown = isAnonymousVolume(name) ? `${name.slice(0, 12)} (anonymous)` : name;
    const driver = String(spec.Driver);
    const cause = isOwnDriver(driver)
      ? ', which the project only reads or which belongs to another one'
      : ` of the driver ${driver}`;
    return `not kept: volume ${shown}${cause}`;
  });
  return [...new Set(paths), ...others];
}

function notesOnFiles({ containers }: ProjectObjects, deployment: Deployment): string[] {
  if (deployment.files.length === 0)
    return ['not kept: the Compose files, which were not found on this host'];
  if (deployment.services === null)
    return [
      'the Compose files are kept as they are now: without "docker compose", nothing shows whether they were edited since',
    ];
  return servicesNotDescribed(deployment, containers).map(
    (service) =>
      `the kept files do not describe the containers of service ${service}, because they were edited or need variables of a ` +
      'shell: a rollback restores the containers as they were, and "docker compose up" then changes them',
  );
}

async function lostImages(
  ctx: Ctx,
  { engine }: ProjectDeps,
  manifest: Pick<Manifest, 'containers' | 'deployment'>,
): Promise<string[]> {
  const notes = new Set<string>();
  for (const { id, reference } of imagesOf(manifest))
    if ((await engine.inspect(ctx, 'images', id)) === null)
      notes.add(`not kept: the former image ${reference}, which was already removed`);
  return [...notes];
}
