/** Collects the files of Compose that go to a standby. */
import { posix } from 'node:path';
import type { Ctx } from '../../../context.js';
import { textOf } from '../../../dataplane/user-files/shapes.js';
import { readCopiedFiles } from '../../../docker/copied-files.js';
import { copiedPathsIn } from '../definition/secrets.js';
import type { Deployment } from '../model/deployment.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { observeContainers } from '../../../docker/compose-objects.js';
import { serviceOf } from '../../../docker/container-spec.js';
import { OF_EACH_HOST } from '../preflight/paths.js';
import type { DockerClient } from '../../../docker/client.js';
import { namesIn } from '../../../docker/archives.js';
import type { ProjectDeps } from '../deps.js';
import { Packer } from './packer.js';

/** Path -> its tar archive. */
export type Archives = ReadonlyMap<string, Buffer>;

/** What Compose has used to create the containers. */
export interface ComposeFiles {
  readonly source: Deployment['source'];
  readonly archives: Archives;
  /** Container ID -> the secrets and configs that Compose has copied into it. */
  readonly copied: ReadonlyMap<string, SavedContainer['copiedFiles']>;
}

/** Where Compose puts secrets, unless they have a target. */
const SECRETS = '/run/secrets';

/**
 * Reads the files that the labels of the containers name, and those that these name. A single container has
 * none.
 */
export async function packComposeFiles(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  containers: readonly SavedContainer[],
): Promise<ComposeFiles> {
  const packer = await Packer.open(ctx, deps, deps.tracker, project);
  const { source } = await observeContainers(ctx, deps.engine, project);
  const { contents, files } = await deps.definitions.readHere(ctx, {
    project,
    source,
    mounted: [],
    more: [],
  });
  const archives = new Map<string, Buffer>();
  for (const { path } of files.filter(({ copy, path }) => copy !== null && !OF_EACH_HOST.test(path))) {
    const archive = await packer.pack(ctx, path);
    if (archive) archives.set(path, archive);
  }
  const texts = (contents?.composeFiles ?? []).map((file) => textOf(files.find(({ path }) => path === file)));
  // Compose may have run on another machine, or its files were deleted since.
  const isComplete = texts.length > 0 && !texts.includes('') && (contents?.unparsed ?? []).length === 0;
  return { source, archives, copied: await copiedFilesOf(ctx, deps, containers, { contents, isComplete }) };
}

async function copiedFilesOf(
  ctx: Ctx,
  { definitions, engine }: ProjectDeps,
  containers: readonly SavedContainer[],
  { contents, isComplete }: Pick<Deployment, 'contents'> & { readonly isComplete: boolean },
): Promise<ComposeFiles['copied']> {
  const copied = new Map<string, SavedContainer['copiedFiles']>();
  for (const container of containers) {
    const { id, service, spec, wasRunning } = container;
    // A read mounts the volumes of a stopped container, which would take them from the new host of a move.
    const known = wasRunning ? [] : await definitions.copiedFilesOf(container);
    if (known.length > 0) {
      copied.set(id, known);
      continue;
    }
    const secrets =
      serviceOf(spec) !== '' && !isComplete ? await unmountedSecretsOf(ctx, engine, container) : [];
    const paths = new Set([...copiedPathsIn({ contents, services: null }, service), ...secrets]);
    copied.set(id, await readCopiedFiles(ctx, engine, container, paths));
  }
  return copied;
}

async function unmountedSecretsOf(ctx: Ctx, engine: DockerClient, { id }: SavedContainer): Promise<string[]> {
  const mounts = (await engine.inspect(ctx, 'containers', id))?.Mounts ?? [];
  const mounted = mounts.map(({ Destination }) => Destination);
  const isMounted = (path: string) => mounted.some((one) => `${path}/`.startsWith(`${one}/`));
  const archive = isMounted(SECRETS) ? null : await engine.readFile(ctx, id, SECRETS);
  const paths = (archive ? await namesIn(archive) : []).map((name) =>
    posix.join(posix.dirname(SECRETS), name),
  );
  return paths.filter((path) => !isMounted(path));
}
