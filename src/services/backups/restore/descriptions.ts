/** Reads what a backup says about its volume or its project. That is untrusted input. */
import type { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { parseJson } from '../../../lib/json.js';
import { quote } from '../../../lib/text.js';
import { parseProjectName } from '../../projects/manifest.js';
import { volumeOptions } from '../../../config/volume-options/options.js';
import {
  type Backup,
  needsUnknownFileSystem,
  PROJECT_FILE,
  projectDescriptionShape,
  VOLUME_FILE,
  type VolumeDescription,
  volumeDescriptionShape,
} from '../format.js';
import type { Repository, Restic } from '../restic/restic.js';
import type { ProjectBackup } from './restore-requests.js';
import { backupOptions } from '../volume-fields.js';

/** A backup, and how to read it. */
export interface OpenBackup {
  readonly restic: Pick<Restic, 'readFile'>;
  readonly repository: Repository;
  readonly backup: Backup;
}

/** Options and labels become a part of the record of an operation. */
const MAX_VOLUME_BYTES = 64 * 1024;
/** A project has up to 2 MiB of files, in base64. */
const MAX_PROJECT_BYTES = 4 * 2 ** 20;

export function readVolumeDescription(ctx: Ctx, open: OpenBackup): Promise<VolumeDescription> {
  return read(ctx, open, { path: VOLUME_FILE, maxBytes: MAX_VOLUME_BYTES }, volumeDescriptionShape);
}

export async function readProjectBackup(ctx: Ctx, open: OpenBackup): Promise<ProjectBackup> {
  const name = parseProjectName(open.backup.name);
  const file = { path: PROJECT_FILE, maxBytes: MAX_PROJECT_BYTES };
  const { configuration, images } = await read(ctx, open, file, projectDescriptionShape);
  const { source, files, volumes } = configuration;
  const notes = images
    .filter(({ reference }) => /^[^:@]*(:latest)?$/.test(reference.split('/').at(-1) ?? ''))
    .flatMap(({ reference, digests: [digest] = [] }) =>
      digest === undefined
        ? []
        : `the image ${reference} may be newer than the data now. At the backup, it was ${digest}`,
    );
  return { name, source, files, volumes, notes };
}

async function read<Description>(
  ctx: Ctx,
  { restic, repository, backup }: OpenBackup,
  file: { readonly path: string; readonly maxBytes: number },
  shape: z.ZodType<Description>,
): Promise<Description> {
  const text = await restic.readFile(ctx, repository, { id: backup.id, ...file });
  // The error of a parser could quote a password from the file.
  const { data } = shape.safeParse(parseJson(text));
  if (data !== undefined) return data;
  throw new AppError(
    'conflict',
    `${file.path} in backup ${backup.id.slice(0, 8)} of ${backup.name} is damaged, or a newer version has written it: ` +
      'upgrade the plugin, or choose an earlier backup with --at',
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

/** How to create a volume again. */
export interface Recreation {
  readonly options: Texts;
  readonly docker: { readonly labels: Texts; readonly options: Texts };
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
    const obstacle = needsUnknownFileSystem(description, name)
      ? 'this version lacks its file system, so it has the default one'
      : obstacleOf(name, text, to);
    if (obstacle === null) options[name] = text;
    else notes.push(`volume ${to.name} does not get the option ${quote(`${name}=${text}`)}: ${obstacle}`);
  }
  const repositoryOption = backupOptions.backupRepository.name;
  if (repositoryOption in description.options) options[repositoryOption] ??= to.repository;
  if (to.pool !== undefined) options['pool'] = to.pool;
  if (to.size !== undefined) options['size'] = to.size;
  // Compose and `volume prune` must not take a copy for the original.
  const isCopy = to.name !== backup.name;
  const labels = Object.entries(description.labels).filter(
    ([key]) => !isCopy || !key.startsWith('com.docker.'),
  );
  return {
    options: to.node === undefined ? options : { ...options, node: to.node },
    docker: {
      labels: Object.fromEntries(labels),
      options: isCopy ? options : (description.dockerOptions ?? options),
    },
    notes,
  };
}

function obstacleOf(name: string, text: string, to: RestoreDestination): string | null {
  if (!to.knownOptions.includes(name)) return 'this version does not restore it';
  if (name === volumeOptions.pool.name && to.pool === undefined && !to.hasPool(text))
    return 'its host has no such pool, so it is in the default one';
  if (name === backupOptions.backupRepository.name && !to.repositories.includes(text))
    return `there is no such repository, so its backups go to ${to.repository}`;
  return null;
}
