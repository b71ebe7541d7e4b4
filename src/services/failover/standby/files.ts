/**
 * Collects the files of this host that go to the standby: small ones that a project mounts read-only, and
 * those of Compose.
 */
import { posix } from 'node:path';
import type { Ctx } from '../../../context.js';
import { textOf } from '../../../dataplane/user-files/shapes.js';
import { GRAPHICS_CARD, pathsOf, writablePathsOf } from '../../../docker/container-spec.js';
import { readCopiedFiles } from '../../../docker/copied-files.js';
import { copiedPathsIn } from '../../projects/definition/definitions.js';
import type { Deployment } from '../../projects/manifest.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { observeContainers } from '../../projects/observation.js';
import { UntrustedLinkError } from '../../../dataplane/user-files/open-path.js';
import { OF_EACH_HOST } from '../../projects/move/paths.js';
import type { PathKind } from '../../../docker/host-files.js';
import type { DockerClient } from '../../../docker/client.js';
import { digestOf, namesIn } from '../archives.js';
import type { FailoverDeps } from '../deps.js';
import type { Observed } from './observation.js';
import type { PathNeed } from './routes.js';

/** Path -> its tar archive. */
export type Archives = ReadonlyMap<string, Buffer>;

/** What a project mounts of its host. */
export interface MountedFiles {
  readonly archives: Archives;
  readonly needs: readonly PathNeed[];
  /** What keeps it from running on any other host. */
  readonly problems: readonly string[];
}

/** What Compose has used to create the containers. */
export interface ComposeFiles {
  readonly source: Deployment['source'];
  readonly archives: Archives;
  /** Container ID -> the secrets and configs that Compose has copied into it. */
  readonly copied: ReadonlyMap<string, SavedContainer['copiedFiles']>;
}

/** Each host has its own version of these files. They are neither copied nor compared. */
const SYSTEM_FILES = /^\/etc\/(passwd|group|shadow|hosts|resolv\.conf|nsswitch\.conf)$/;
/** Disks, and local volumes. Another host can have the same path, with the data of something else. */
const HOST_DATA =
  /^\/(dev\/([shv]d[a-z]|xvd|nvme|mmcblk|md|dm-|zd|zvol\/|rbd|loop\d|mapper\/|disk\/)|var\/lib\/docker\/volumes\/.)/;
/** A host that can serve `--gpus` has it. */
const NVIDIA_DEVICE = '/dev/nvidiactl';
/** Where Compose puts secrets, unless they have a target. */
const SECRETS = '/run/secrets';

/** Reads what the containers mount. */
export async function readMountedFiles(
  ctx: Ctx,
  deps: FailoverDeps,
  { containers }: Observed,
): Promise<MountedFiles> {
  const specs = containers.map(({ spec }) => spec);
  const written = specs.flatMap(writablePathsOf);
  const archives = new Map<string, Buffer>();
  const needs: PathNeed[] = [];
  const problems: string[] = [];
  for (const mounted of new Set(specs.flatMap(pathsOf))) {
    const path = mounted === GRAPHICS_CARD ? NVIDIA_DEVICE : mounted;
    const kind = await deps.hosts.kindOf(ctx, deps.node, path);
    const problem = problemOfPath(path, kind, written.includes(path));
    if (problem !== null) problems.push(problem);
    else if (!isOfEachHost(path)) {
      const archive = await deps.hosts.pack(ctx, path).catch((reason: unknown) => {
        if (!(reason instanceof UntrustedLinkError)) throw reason;
        problems.push(`it mounts ${path}, but ${reason.message}`);
        return null;
      });
      const need = await needOf(path, kind, archive);
      if (archive) archives.set(path, archive);
      needs.push(need);
      if (isSpecialFile(need))
        problems.push(
          `it mounts ${path}, which is a socket or a pipe of its host: put it below /run on each host`,
        );
    } else if (kind !== 'missing') needs.push({ path, kind, digest: null, isLarge: false, names: [] });
  }
  return { archives, needs, problems };
}

/** @param archive null if the path is too large */
export async function needOf(path: string, kind: PathKind, archive: Buffer | null): Promise<PathNeed> {
  if (archive === null) return { path, kind, digest: null, isLarge: true, names: [] };
  return { path, kind, digest: await digestOf(archive), isLarge: false, names: await namesIn(archive) };
}

function isSpecialFile({ kind, isLarge, names }: PathNeed): boolean {
  return kind === 'file' && !isLarge && names.length === 0;
}

function isOfEachHost(path: string): boolean {
  return OF_EACH_HOST.test(path) || SYSTEM_FILES.test(path);
}

function problemOfPath(path: string, kind: PathKind, isWritable: boolean): string | null {
  if (HOST_DATA.test(path))
    return `it uses ${path}, which has other data on another host: put its data into an openebs volume`;
  if (isOfEachHost(path)) return null;
  if (isWritable)
    return `it can write to ${path}, which only its host has: mount it read-only, or put its data into an openebs volume`;
  return kind === 'missing' ? `it mounts ${path}, which no longer exists: put it back` : null;
}

/**
 * Reads the files that the labels of the containers name, and those that these name. A single container has
 * none.
 */
export async function readComposeFiles(
  ctx: Ctx,
  deps: FailoverDeps,
  observed: Observed,
): Promise<ComposeFiles> {
  const { source } = await observeContainers(ctx, deps, observed.name);
  const { contents, files } = await deps.definitions.readHere(ctx, {
    project: observed.name,
    source,
    mounted: [],
    more: [],
  });
  const archives = new Map<string, Buffer>();
  const kept = await deps.bundles.keptFiles(observed.name);
  for (const { path } of files.filter(({ copy, path }) => copy !== null && !OF_EACH_HOST.test(path))) {
    const archive = await deps.hosts.pack(ctx, path);
    // A file that this host had before the project came would replace the right one on its former host.
    if (archive && kept[path] !== (await digestOf(archive))) archives.set(path, archive);
  }
  const texts = (contents?.composeFiles ?? []).map((file) => textOf(files.find(({ path }) => path === file)));
  // Compose may have run on another machine, or its files were deleted since.
  const isComplete = texts.length > 0 && !texts.includes('') && (contents?.unparsed ?? []).length === 0;
  return { source, archives, copied: await copiedFilesOf(ctx, deps, observed, { contents, isComplete }) };
}

async function copiedFilesOf(
  ctx: Ctx,
  { engine }: FailoverDeps,
  { containers }: Observed,
  { contents, isComplete }: Pick<Deployment, 'contents'> & { readonly isComplete: boolean },
): Promise<ComposeFiles['copied']> {
  const copied = new Map<string, SavedContainer['copiedFiles']>();
  for (const container of containers) {
    const { id, service } = container;
    const secrets = service !== '' && !isComplete ? await unmountedSecretsOf(ctx, engine, container) : [];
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
