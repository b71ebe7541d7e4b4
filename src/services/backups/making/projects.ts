/** Finds what belongs to a Compose project on this host, and reads it for a backup. */
import { mkdir } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { boundPathsOf } from '../../../docker/container-spec.js';
import type { TarEntry } from '../../../docker/tar.js';
import type { ComposeSource } from '../../../docker/compose-source.js';
import { PROJECT_LABEL } from '../../../docker/container-labels.js';
import { readJsonFile, writeFileAtomic } from '../../../lib/files.js';
import { notesOnData } from '../../projects/draft.js';
import {
  configurationShape,
  isProjectName,
  ownVolumeNames,
  type ProjectObjects,
  type SavedFile,
} from '../../projects/manifest.js';
import { observeProject } from '../../projects/observation.js';
import type { ProjectDescription } from '../format.js';
import { referencesOf } from '../../projects/compose-references.js';
import type { MakingDeps } from './deps.js';

/** A project on one host. */
export interface FoundProject {
  readonly name: string;
  readonly hasContainers: boolean;
  /** Names of its openebs volumes. */
  readonly volumes: readonly string[];
}

/** What the backup of a project has besides its volumes. It contains secrets. */
export interface ReadProject {
  readonly description: Omit<ProjectDescription, 'volumes'>;
  /** The paths that the project names or may have, and that are missing, too large, or no regular files. */
  readonly unreadFiles: readonly string[];
  /** What the backup does not have, for users. */
  readonly notes: readonly string[];
}

const projectSourceShape = configurationShape.shape.source.extend({
  /** The paths of the host that its containers mount. */
  boundPaths: z.array(z.string()).default([]),
});
type ProjectSource = z.infer<typeof projectSourceShape>;

/** The same limit as for project snapshots. */
const MAX_BYTES = 2 * 2 ** 20;
/** Limits the nesting of Compose files that include each other. */
const MAX_DEPTH = 5;

/** Describes a project, also one that this host does not have. */
export async function findProject(ctx: Ctx, deps: MakingDeps, name: string): Promise<FoundProject> {
  const objects = await observeProject(ctx, deps, name);
  return { name, hasContainers: objects.containers.length > 0, volumes: ownVolumeNames(objects) };
}

/** Returns the project of this host to which a volume belongs: by its label, or else by its containers. */
export async function projectOfVolume(
  ctx: Ctx,
  deps: MakingDeps,
  volume: string,
): Promise<FoundProject | null> {
  const labeled = (await deps.engine.inspect(ctx, 'volumes', volume))?.Labels[PROJECT_LABEL] ?? '';
  const users = (await deps.engine.userContainers(ctx)).filter(({ volumes }) => volumes.includes(volume));
  const names = new Set([labeled, ...users.map(({ project = '' }) => project)].filter(isProjectName));
  for (const name of names) {
    const project = await findProject(ctx, deps, name);
    if (project.volumes.includes(volume)) return project;
  }
  return null;
}

/** Reads the files and the images of a project. */
export async function readProject(ctx: Ctx, deps: MakingDeps, name: string): Promise<ReadProject> {
  const objects = await observeProject(ctx, deps, name);
  const { boundPaths, ...source } = await findSource(ctx, deps, name, objects);
  const reader = new FileReader(deps);
  await reader.readProject(ctx, source, boundPaths);
  const { files, notes } = reader;
  const isKept = (file: string) => files.some((one) => one.path === file);
  const missing = [...source.files, ...source.envFiles].filter((file) => !isKept(file));
  const configuration = {
    source,
    files,
    services: null,
    volumes: objects.volumes.map((volume) => volume.name),
  };
  const images = await imagesOf(ctx, deps, objects);
  return {
    description: { schema: 1, name, host: deps.records.nodeName(deps.node), configuration, images },
    unreadFiles: [...reader.tried].filter((file) => !isKept(file)),
    notes: [
      ...notesOnData(objects, isKept),
      ...(source.files.length === 0
        ? ['not kept: the Compose files, which no container names while the project uses an openebs volume']
        : []),
      ...missing.map((file) => `not kept: ${file}, which was not found on its host`),
      ...notes,
    ],
  };
}

/**
 * After `compose down`, no container has labels that name the Compose files. So this host caches the last
 * known paths.
 */
async function findSource(
  ctx: Ctx,
  { paths, projects }: MakingDeps,
  name: string,
  { containers, volumes }: ProjectObjects,
): Promise<ProjectSource> {
  const { source } = await projects.describe(ctx, name);
  const file = paths.view(path.join(paths.cache, 'project-sources', `${name}.json`));
  const known = await readJsonFile(file, projectSourceShape, 'damaged').catch(() => null);
  // Any host can request a backup, and can restore a volume with any project's label. So the containers are
  // trusted only if they mount an openebs volume.
  const isUnrelated = containers.length > 0 && !volumes.some(({ id, isMounted }) => id !== null && isMounted);
  if (source.files.length === 0 || isUnrelated)
    return known ?? { ...source, files: [], envFiles: [], boundPaths: [] };
  const boundPaths =
    containers.length > 0 ? containers.flatMap(({ spec }) => boundPathsOf(spec)) : (known?.boundPaths ?? []);
  await remember(file, { ...source, boundPaths });
  return { ...source, boundPaths };
}

/** Ignores failures: a full disk is no reason to skip a backup. */
async function remember(file: string, value: object): Promise<void> {
  await mkdir(path.dirname(file), { recursive: true, mode: 0o700 })
    .then(() => writeFileAtomic(file, JSON.stringify(value)))
    .catch(() => undefined);
}

async function imagesOf(
  ctx: Ctx,
  { engine }: MakingDeps,
  { containers }: ProjectObjects,
): Promise<ProjectDescription['images']> {
  const used = new Map(containers.map(({ image }) => [`${image.reference} ${image.id}`, image]));
  return Promise.all(
    Array.from(used.values(), async (image) => {
      const inspected = await engine.inspect(ctx, 'images', image.id);
      return { ...image, digests: inspected?.RepoDigests ?? [] };
    }),
  );
}

/** Collects the files of one project, the most important ones first. */
class FileReader {
  readonly files: SavedFile[] = [];
  readonly notes: string[] = [];
  readonly tried = new Set<string>();
  readonly #deps: MakingDeps;
  readonly #directories = new Map<string, TarEntry>();
  #leftBytes = MAX_BYTES;

  constructor(deps: MakingDeps) {
    this.#deps = deps;
  }

  async readProject(
    ctx: Ctx,
    { directory, envFiles, files }: ComposeSource,
    boundPaths: readonly string[],
  ): Promise<void> {
    if (files.length === 0) return;
    const others = envFiles.length > 0 ? [...envFiles] : [path.resolve('/', directory, '.env')];
    let composeFiles = files;
    for (let depth = 0; depth < MAX_DEPTH; depth += 1) {
      const references = (await this.#read(ctx, composeFiles)).map((file) => {
        const text = Buffer.from(file.copy?.base64 ?? '', 'base64').toString();
        return referencesOf(text, depth === 0 ? directory : path.dirname(file.path));
      });
      others.push(...references.flatMap(({ otherFiles }) => otherFiles));
      composeFiles = references.flatMap((one) => one.composeFiles);
    }
    // Such as the configuration of a web server.
    const bound = boundPaths.filter((file) => file.startsWith(`${directory}/`));
    await this.#read(ctx, [...others, ...bound]);
  }

  async #read(ctx: Ctx, paths: readonly string[]): Promise<readonly SavedFile[]> {
    const fresh = [...new Set(paths)].filter((file) => !this.tried.has(file));
    for (const file of fresh) this.tried.add(file);
    const files: SavedFile[] = [];
    const tooLarge: string[] = [];
    for (const file of fresh) {
      const found = await this.#deps.hostFiles.readRegularFile(ctx, file, this.#leftBytes);
      if (found === null) continue;
      if (found.content === null) {
        tooLarge.push(file);
        continue;
      }
      this.#leftBytes -= found.content.length;
      const directory = await this.#rightsOfDirectory(ctx, path.dirname(file));
      const copy = { ...rightsOf(found.entry), base64: found.content.toString('base64'), directory };
      files.push({ path: file, realPath: file, copy });
    }
    this.files.push(...files);
    this.notes.push(
      ...tooLarge.map((file) => `not kept: ${file}, because the files of a project may have 2 MiB together`),
      ...fresh
        .filter((file) => file.includes('$'))
        .map((file) => `not kept: ${file}, whose path has a variable`),
    );
    return files;
  }

  async #rightsOfDirectory(ctx: Ctx, directory: string) {
    const entry =
      this.#directories.get(directory) ?? (await this.#deps.hostFiles.describeDirectory(ctx, directory));
    this.#directories.set(directory, entry);
    return rightsOf(entry);
  }
}

function rightsOf({ mode, uid, gid }: TarEntry) {
  return { mode: mode & 0o777, uid, gid };
}
