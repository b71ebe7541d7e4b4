/** Reads what a backup says about its volume or its project. That is untrusted input. */
import type { Ctx } from '../../../context.js';
import { textOf } from '../../../dataplane/user-files/shapes.js';
import { AppError } from '../../../errors.js';
import type { Format } from '../../../lib/formats/format.js';
import { asObject } from '../../../lib/json.js';
import { plain, quote } from '../../../lib/text.js';
import { labelsOf, PROJECT_LABEL } from '../../../docker/container-labels.js';
import { mountsOf, numberOf, serviceOf } from '../../../docker/container-spec.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { isAnonymousVolume } from '../../../lib/anonymous-volumes.js';
import {
  describePlace,
  gapOf,
  mountPathOf,
  notesOnDefinition,
  parseProjectName,
} from '../../projects/front.js';
import { isOwnNetwork } from '../../../docker/compose-objects.js';
import { volumeOptions } from '../../../config/volume-options/options.js';
import {
  type Backup,
  needsUnknownFileSystem,
  PROJECT_FILE,
  type ProjectDescription,
  type SavedPlace,
  VOLUME_FILE,
  type VolumeDescription,
  projectFormat,
  volumeFormat,
} from '../format.js';
import type { Repository, Restic } from '../restic/restic.js';
import { publishedImagesOf } from './images.js';
import type { Placeholder, ProjectBackup } from './restore-requests.js';
import { backupOptions } from '../volume-fields.js';
import type { BackupDeps } from '../deps.js';

/** A backup, and how to read it. */
export interface OpenBackup {
  readonly restic: Restic;
  readonly repository: Repository;
  readonly backup: Backup;
}

/** The set-up in it can have several keys and certificates. */
const MAX_VOLUME_BYTES = 2 ** 20;
/** The rest becomes a part of the record of an operation. */
const MAX_RECORDED_BYTES = 64 * 1024;
/** A project has up to 2 MiB of files, in base64, and the configuration of its containers. */
const MAX_PROJECT_BYTES = 16 * 2 ** 20;

export async function openBackup(
  ctx: Ctx,
  { repositories, restic }: BackupDeps,
  repository: string | undefined,
  backup: Backup,
): Promise<OpenBackup> {
  return { restic, repository: await repositories.get(ctx, repository), backup };
}

export async function readVolumeDescription(ctx: Ctx, open: OpenBackup): Promise<VolumeDescription> {
  const description = await read(ctx, open, { path: VOLUME_FILE, maxBytes: MAX_VOLUME_BYTES }, volumeFormat);
  if (JSON.stringify({ ...description, setup: undefined }).length <= MAX_RECORDED_BYTES) return description;
  throw new AppError(
    'conflict',
    `${VOLUME_FILE} in backup ${open.backup.id.slice(0, 8)} is too large: choose an earlier backup with --at`,
  );
}

export function readProjectDescription(ctx: Ctx, open: OpenBackup): Promise<ProjectDescription> {
  return read(ctx, open, { path: PROJECT_FILE, maxBytes: MAX_PROJECT_BYTES }, projectFormat);
}

/** Returns what the description of a volume or of a project says about its cluster. */
export function readOfCluster(
  ctx: Ctx,
  open: OpenBackup,
): Promise<Pick<VolumeDescription, 'existing' | 'setup'>> {
  return open.backup.type === 'project'
    ? readProjectDescription(ctx, open)
    : readVolumeDescription(ctx, open);
}

export async function readProjectBackup(ctx: Ctx, open: OpenBackup): Promise<ProjectBackup> {
  return projectBackupOf(open.backup, await readProjectDescription(ctx, open));
}

export function projectBackupOf(origin: Backup, description: ProjectDescription): ProjectBackup {
  const name = parseProjectName(origin.name);
  const { configuration, images, objects, places = [] } = description;
  const { containers = [], networks = [] } = objects ?? {};
  const { source, files, volumes } = configuration;
  const deployment = {
    ...configuration,
    images: images.map(({ digests: [digest] = [], ...image }) => ({ ...image, digest })),
  };
  const services = (configuration.contents?.services ?? []).filter((one) =>
    containers.some(({ service }) => service === one.name),
  );
  const restored = places
    .filter(({ backup, kind }) => backup !== undefined || kind === 'no data')
    .flatMap((one) => [one.source, one.volume]);
  const unnamed = unnamedVolumesOf(description);
  return {
    name,
    source,
    files,
    volumes: volumes.filter((volume) => !restored.includes(volume) && !isAnonymousVolume(volume)),
    places,
    profiles: [...new Set(services.flatMap(({ profiles }) => profiles.slice(0, 1)))],
    placeholders: containers.flatMap((one) => placeholderOf(one, unnamed)),
    images: publishedImagesOf({ project: name, containers, deployment }),
    externalNetworks: networks.filter((network) => !isOwnNetwork(name, network)),
    gaps: [
      ...places.flatMap((place) => gapOf(name, place)?.what ?? []),
      ...containers.flatMap((one) => uninheritedOf(one, unnamed)),
    ],
    notes: [
      ...places.flatMap(noteOnAbsent),
      ...(objects ? notesOnDefinition({ project: name, containers, deployment }) : []),
    ],
  };
}

function noteOnAbsent(place: SavedPlace): string[] {
  if (place.isLeftOut) return [`${describePlace(place)} was left out of the backup`];
  return place.kind === 'read-only' && !place.isInCheckout
    ? [`the project reads ${place.source}, which is not in the backup`]
    : [];
}

/** The name of a volume in the backup -> its name after the restore. */
type UnnamedVolumes = ReadonlyMap<string, string>;

/** Compose would give the services of these volumes new, empty ones. */
function unnamedVolumesOf({ configuration, objects, places = [] }: ProjectDescription): UnnamedVolumes {
  const texts = configuration.files.filter(({ mount }) => mount === undefined).map(textOf);
  const isLabeled = (name: string) =>
    PROJECT_LABEL in labelsOf(objects?.volumes.find((one) => one.name === name)?.spec);
  const isNamed = (name: string) =>
    (isLabeled(name) && !isAnonymousVolume(name)) || texts.some((text) => text.includes(name));
  const withoutPath = places.filter((place) => mountPathOf(place) === undefined);
  const pairs = withoutPath.flatMap(({ backup, key, kind, source }) => {
    const isAnonymous = kind === 'local volume' && key !== source;
    const volume = isAnonymous ? backup : source;
    const isUnnamed = isAnonymous || (['volume', 'local volume'].includes(kind) && !isNamed(source));
    return isUnnamed && volume !== undefined ? [[source, volume] as const] : [];
  });
  // A backup can give the volumes of a service's replicas one name, but they must not share a volume.
  return new Map(pairs.filter((pair) => pair === pairs.find(([, volume]) => volume === pair[1])));
}

function placeholderOf({ name, spec }: SavedContainer, unnamed: UnnamedVolumes): Placeholder[] {
  const service = serviceOf(spec);
  const mounts = mountsOf(spec).flatMap(({ isReadOnly, source, target }) => {
    const volume = unnamed.get(source);
    return volume === undefined ? [] : { volume, target, isReadOnly };
  });
  return service === '' || mounts.length === 0 ? [] : [{ name, service, number: numberOf(spec), mounts }];
}

/** Compose compares the paths of an image's volumes letter by letter, and the engine drops a last slash. */
function uninheritedOf(container: SavedContainer, unnamed: UnnamedVolumes): string[] {
  const declared = asObject(container.spec['Volumes']);
  return placeholderOf(container, unnamed)
    .flatMap(({ mounts }) => mounts)
    .filter(({ target }) => `${target}/` in declared && !(target in declared))
    .map(({ target, volume }) =>
      plain(
        `Compose gives service ${container.service} an empty ${target} at each update: mount the external volume ${volume} there in your Compose file`,
      ),
    );
}

async function read<Description extends object>(
  ctx: Ctx,
  { restic, repository, backup }: OpenBackup,
  file: { readonly path: string; readonly maxBytes: number },
  format: Format<Description>,
): Promise<Description> {
  const text = await restic.readFile(ctx, repository, { id: backup.id, ...file });
  const description = format.decodeOrNull(text);
  if (description !== null) return description;
  throw new AppError(
    'conflict',
    `${file.path} in backup ${backup.id.slice(0, 8)} of ${backup.name} is damaged, or a newer version has written it: ` +
      'upgrade the plugin, make a new backup, or restore an earlier one with --at',
  );
}

/** Where a new volume goes. */
export interface RestoreDestination {
  readonly name: string;
  /** What the user has chosen. */
  readonly node: string | undefined;
  readonly pool: string | undefined;
  readonly size?: string | undefined;
  /**
   * The names of the options to restore. They exclude the host and the origin, which a backup must not
   * choose. Creating the volume validates the values.
   */
  readonly knownOptions: readonly string[];
  /** The pools of the host that will store it. */
  readonly hasPool: (pool: string) => boolean;
  /** The repositories that this cluster has, and the one that has the backup. */
  readonly repositories: readonly string[];
  readonly repository: string;
}

type Texts = Record<string, string>;

/** The record of an operation may have these labels of a volume. Any other one can be a secret. */
const PUBLIC_LABELS = ['project', 'volume', 'version', 'config-hash'].map(
  (name) => `com.docker.compose.${name}`,
);

/** How to create a volume again. */
export interface Recreation {
  readonly options: Texts;
  readonly docker: { readonly labels: Texts; readonly options: Texts };
  /** If set, `docker` has no labels. */
  readonly hasPrivateLabels?: true;
  /** One line for each option that does not come back. */
  readonly notes: readonly string[];
}

/**
 * Adapts the description of a volume to a cluster that may have other pools and repositories than the former
 * one.
 */
export function recreationOf(
  backup: Backup,
  description: VolumeDescription,
  to: RestoreDestination,
): Recreation {
  const options: Texts = {};
  const notes: string[] = [];
  for (const [name, text] of Object.entries(description.options)) {
    const reason = needsUnknownFileSystem(description, name)
      ? 'this version lacks its file system, so it has the default one'
      : reasonToDrop(name, text, to);
    if (reason === null) options[name] = text;
    else notes.push(`volume ${to.name} does not get the option ${quote(`${name}=${text}`)}: ${reason}`);
  }
  const repositoryOption = backupOptions.backupRepository.name;
  if (repositoryOption in description.options) options[repositoryOption] ??= to.repository;
  if (to.pool !== undefined) options['pool'] = to.pool;
  if (to.size !== undefined) options['size'] = to.size;
  if (to.size !== undefined && options['autogrow'] === 'disk') delete options['autogrow'];
  const isCopy = to.name !== backup.name;
  const labels = labelsToRestore(backup, description, to.name);
  const isPublic = Object.keys(labels).every((name) => PUBLIC_LABELS.includes(name));
  return {
    options: to.node === undefined ? options : { ...options, node: to.node },
    docker: {
      labels: isPublic ? labels : {},
      options: isCopy ? options : (description.dockerOptions ?? options),
    },
    ...(!isPublic && { hasPrivateLabels: true }),
    notes,
  };
}

/** Returns the labels of a volume that is restored with this name. */
export function labelsToRestore(backup: Backup, { labels }: VolumeDescription, name: string): Texts {
  if (name === backup.name) return labels;
  // Compose and `volume prune` must not take a copy for the original.
  return Object.fromEntries(Object.entries(labels).filter(([key]) => !key.startsWith('com.docker.')));
}

function reasonToDrop(name: string, text: string, to: RestoreDestination): string | null {
  if (!to.knownOptions.includes(name)) return 'this version does not restore it';
  if (name === volumeOptions.pool.name && to.pool === undefined && !to.hasPool(text))
    return 'its host has no such pool, so it is in the default one';
  if (name === backupOptions.backupRepository.name && !to.repositories.includes(text))
    return `there is no such repository, so its backups go to ${to.repository}`;
  return null;
}
