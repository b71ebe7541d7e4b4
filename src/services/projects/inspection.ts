/** Answers `project inspect`, and finds the host of a project. */
import type { Ctx } from '../../context.js';
import { UntrustedLinkError } from '../../dataplane/user-files/open-path.js';
import { AppError } from '../../errors.js';
import { few, plain } from '../../lib/text.js';
import { ALWAYS_SET } from '../../docker/compose-names.js';
import { isLinkInBackup } from './agreed-paths.js';
import { findManager } from './definition/managers.js';
import type { Definition } from './model/definition.js';
import { isProjectName, parseProjectName } from './model/name.js';
import { hasMembers, observeOrigin } from '../../docker/compose-objects.js';
import { gapOf, isBackedUpInPlace } from './places/place.js';
import { jobMountOf } from './places/scan.js';
import type { PathChange, Protection } from './model/state.js';
import type { Place } from './model/place.js';
import type { ProjectDeps } from './deps.js';
import type { ProjectValues } from './extension.js';
import type { ProjectReport } from './reports.js';
import type { InspectOptions } from './tracker.js';
import type { Project } from './model/project.js';
import type { Finding } from '../../lib/finding.js';

/** A project with all its places. It has no secrets. */
export interface ProjectInspection
  extends ProjectValues, Pick<ProjectReport, 'undoesUpdates' | 'placesWithoutUndo'> {
  readonly name: string;
  readonly host: string;
  /** The host and the directory in which its user edits the files. */
  readonly home: { readonly host: string; readonly directory: string };
  readonly files: readonly string[];
  readonly protection: Protection | null;
  readonly snapshotSchedule: string | null;
  /** What later services say, such as the schedule of its backups. */
  readonly facts: readonly (readonly [name: string, value: string])[];
  readonly places: readonly Place[];
  /** Also those of a project for which nothing was promised. */
  readonly gaps: readonly Finding[];
  /** `isNote` repeats the level, for the scripts that read it. */
  readonly problems: readonly (Finding & { readonly isNote?: boolean })[];
  readonly notes: readonly string[];
}

/** @throws `not_found` if this host has never had a container of the project */
export async function requireProject(
  ctx: Ctx,
  { node, records, tracker }: ProjectDeps,
  project: string,
  options: InspectOptions = { scans: true },
): Promise<Project> {
  const inspected = await tracker.inspect(ctx, parseProjectName(project), {
    isNamed: true,
    isPreview: true,
    ...options,
  });
  if (inspected) return inspected;
  throw new AppError(
    'not_found',
    `host ${records.nodeName(node)} has no containers of a Compose project ${project}: start it with "docker compose up -d", or check its name with "docker compose ls --all"`,
  );
}

export async function inspectProject(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
): Promise<ProjectInspection> {
  const { node, records, reports } = deps;
  const { definition, places, state } = await requireProject(ctx, deps, project);
  const { home = node, files, source } = definition.deployment;
  const hasContainers = await hasMembers(ctx, deps.engine, project);
  const record = { ...state, name: project, node, hasContainers, places: [...places] };
  const {
    gaps,
    isPromised,
    placesWithoutUndo,
    problems,
    snapshotSchedule = 'none',
    undoesUpdates,
  } = reports.reportOn(record);
  const ofServices = reports.extensions.flatMap((extension) => extension.reportOn?.(record) ?? []);
  const ofPaths = deps.pathMounts.problems().filter(({ application }) => application === project);
  return {
    name: project,
    host: records.nodeName(node),
    home: { host: records.nodeName(home), directory: source.directory },
    files: files.filter(({ copy, mount }) => copy !== null && mount === undefined).map(({ path }) => path),
    protection: state.protection ?? null,
    snapshotSchedule: snapshotSchedule === 'none' ? null : snapshotSchedule,
    undoesUpdates,
    placesWithoutUndo,
    ...ofServices.reduce<ProjectValues>((all, { values }) => ({ ...all, ...values }), {}),
    facts: ofServices.flatMap(({ facts }) => facts),
    places,
    gaps: isPromised ? gaps : places.flatMap((place) => gapOf(project, place) ?? []),
    problems: [...ofPaths, ...problems].map((one) => (one.level === 'note' ? { ...one, isNote: true } : one)),
    notes: notesOnDefinition(definition),
  };
}

/**
 * Accepts changes of a project's paths, and returns those that are left. Without any, it only lists them.
 * @throws as `requireProject`
 */
export async function acceptPaths(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  accepted: readonly PathChange[],
): Promise<{ readonly changes: readonly PathChange[]; readonly refusals: readonly string[] }> {
  const found = await requireProject(ctx, deps, project, { readsFiles: true, accepted });
  return { changes: found.state.changedPaths ?? [], refusals: await findRefusals(ctx, deps, found) };
}

/** Opens the paths as a backup does, and describes each link that it refuses whatever root accepts. */
async function findRefusals(ctx: Ctx, { userDisk }: ProjectDeps, project: Project): Promise<string[]> {
  const { places, state } = project;
  const refusals = new Map<string, string>();
  const note = (path: string) => (reason: unknown) => {
    if (reason instanceof UntrustedLinkError) refusals.set(path, reason.message);
  };
  for (const place of places.filter((one) => isBackedUpInPlace(one) && !isLinkInBackup(project, one.source)))
    await userDisk.withMount(ctx, jobMountOf(place, '/'), () => Promise.resolve()).catch(note(place.source));
  for (const { path } of state.changedPaths ?? []) await userDisk.realPathOf(ctx, path).catch(note(path));
  return Array.from(
    refusals,
    ([path, why]) => `backups refuse ${plain(path)} even if it is accepted, because ${why}`,
  );
}

/** True for the name that Compose gives the image of a service that it builds. */
export function isBuiltByCompose(
  { containers, deployment, project }: Pick<Definition, 'containers' | 'deployment' | 'project'>,
  reference: string,
): boolean {
  const { buildContexts = [] } = deployment.contents ?? {};
  return (
    buildContexts.length > 0 &&
    containers.some(({ service }) =>
      ['-', '_'].some((separator) => `${reference}:`.startsWith(`${project}${separator}${service}:`)),
    )
  );
}

/** Returns what an empty host needs besides the backup, as far as the definition shows it. */
export function notesOnDefinition({
  containers,
  deployment,
  project,
}: Omit<Definition, 'networks' | 'volumes'>): string[] {
  const { deleted = [], unsetVariables = [] } = deployment.contents ?? {};
  const unset = unsetVariables.filter((name) => !ALWAYS_SET.includes(name));
  const local = deployment.images.filter(
    ({ digest, reference }) =>
      digest === undefined && !isBuiltByCompose({ containers, deployment, project }, reference),
  );
  return [
    ...(deleted.length > 0
      ? [`${few(deleted)} no longer exists: snapshots and backups have its last version`]
      : []),
    ...(unset.length > 0
      ? [
          unset.length === 1
            ? `no file sets the variable ${few(unset)}: if your shell does, move it to .env, which backups have`
            : `no file sets the variables ${few(unset, 20)}: if your shell does, move them to .env, which backups have`,
        ]
      : []),
    ...(local.length > 0
      ? [
          `no registry is known for the image ${few(local.map(({ reference }) => reference))}: backups have no images, so push or build it`,
        ]
      : []),
  ];
}

/** Where Compose has run for a project. */
export interface ProjectDirectory {
  readonly name: string;
  /** Without symbolic links. Null if it is unknown. */
  readonly directory: string | null;
}

/** Returns the projects of this host that have containers, a stored definition, or originals. */
export async function listDirectories(ctx: Ctx, deps: ProjectDeps): Promise<ProjectDirectory[]> {
  const { engine, store, userDisk } = deps;
  const labeled = (await engine.userContainers(ctx)).flatMap(({ project }) => project ?? []);
  const found: ProjectDirectory[] = [];
  for (const name of [...new Set([...labeled, ...(await store.projects())])]
    .filter(isProjectName)
    .toSorted()) {
    const { source } = (await observeOrigin(ctx, engine, name)) ?? {};
    // The labels of a manager's project name a path in its container.
    const named = source
      ? ((await findManager(ctx, engine, source))?.source ?? source)
      : (await store.findDefinition(name))?.deployment.source;
    const directory = named?.directory ?? (await store.originals(name)).at(-1)?.projectDirectory;
    if (directory === undefined) continue;
    found.push({ name, directory: directory.startsWith('/') ? await userDisk.targetOf(directory) : null });
  }
  return found;
}

/**
 * Returns the node that has a project. Like Compose, it prefers this host, unless this one has only a stray
 * copy.
 * @throws `conflict` if several other hosts have a project with this name
 */
export async function locateProject(ctx: Ctx, deps: ProjectDeps, project: string): Promise<string> {
  const { store, hosts, node, records, reports, config } = deps;
  const named = reports.known().filter(({ name }) => name === parseProjectName(project));
  const own = named.find((record) => record.node === node);
  if (own) return reports.ownerOf(own)?.node ?? node;
  if (await hasMembers(ctx, deps.engine, parseProjectName(project))) return node;
  const { damaged, manifests } = await store.list(project);
  const recorded = named
    .filter((record) => reports.ownerOf(record) === undefined)
    .map((record) => record.node);
  if (manifests.length + damaged.length > 0 && recorded.length === 0) return node;
  const found =
    recorded.length > 0 || !config.clusterApi ? recorded : (await hosts.search(ctx, project)).nodes;
  if (found.length <= 1) return found[0] ?? node;
  throw new AppError(
    'conflict',
    `the hosts ${few(found.map((one) => records.nodeName(one)))} have a project ${project}: run the command on the one that you mean`,
  );
}
