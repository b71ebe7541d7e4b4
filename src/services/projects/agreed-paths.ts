/**
 * Compares the paths of a project with the real paths to which root has agreed.
 *
 * Root agrees to a path by creating containers with it: the host notes where it leads when the stored
 * definition first has it. After that, only `project accept` changes the entry. A later `compose up` does
 * not, because an updater can run it.
 */
import path from 'node:path';
import type { UserDisk } from '../../dataplane/user-files/disk.js';
import type { SavedFile } from '../../dataplane/user-files/shapes.js';
import { boundPathsOf, pathsOf as hostPathsOf } from '../../docker/container-spec.js';
import { AppError } from '../../errors.js';
import { isWithin } from '../../lib/paths.js';
import { few, plain } from '../../lib/text.js';
import type { Definition } from './model/definition.js';
import { mountPathOf } from './places/place.js';
import { hasNoData } from './places/places.js';
import type { PathChange } from './model/state.js';
import type { Place } from './model/place.js';
import type { Project } from './model/project.js';
import { type Finding, wrong } from '../../lib/finding.js';
import { advice, command } from '../../lib/remedy.js';

/** A path as the project names it -> that path without symbolic links. */
export type RealPaths = Readonly<Record<string, string>>;

type Described = Pick<Project, 'definition' | 'places'>;

const KINDS_WITH_PATH: readonly Place['kind'][] = ['directory', 'definition', 'project files', 'read-only'];

/** Returns the paths of this node that snapshots, backups, moves and standbys read for a project. */
export function pathsOf({ definition, places }: Described, node: string): string[] {
  const files = filesOn(node, definition);
  const read = places.filter(({ isLeftOut, kind }) => !isLeftOut && KINDS_WITH_PATH.includes(kind));
  const all = [
    ...(files.some(({ mount }) => mount === undefined) ? [definition.deployment.source.directory] : []),
    ...files.map((file) => file.mount ?? file.path),
    ...read.map(({ source }) => source),
    ...places.flatMap((place) => mountPathOf(place) ?? []),
  ];
  return [...new Set(all)].filter((one) => path.isAbsolute(one) && !hasNoData(one));
}

/**
 * True for those paths, and for a file that the Compose files have named since. False where `project accept`
 * would not ask: for a mount that is left out, a file of the system, and the files of another home.
 */
export function needsAgreement(project: Described, node: string, named: string): boolean {
  if (pathsOf(project, node).includes(named)) return true;
  const { definition } = project;
  const isMounted = definition.containers.some(({ spec }) => hostPathsOf(spec).includes(named));
  return !isMounted && !hasNoData(named) && filesOn(node, definition).length > 0;
}

/** Returns where the files of a definition were when this node read them. */
export function realPathsOfFiles(definition: Definition, node: string): RealPaths {
  const { deleted = [] } = definition.deployment.contents ?? {};
  const read = filesOn(node, definition).filter((file) => !deleted.includes(file.mount ?? file.path));
  return Object.fromEntries(read.map((file) => [file.path, file.realPath]));
}

/** The system replaces its own files, such as the secrets in /run, at any time. */
function filesOn(node: string, { deployment: { files, home = node } }: Definition): SavedFile[] {
  return home === node ? files.filter((file) => file.copy !== null && !hasNoData(file.path)) : [];
}

/**
 * Returns the agreed paths of a project, with those that are new in its stored definition.
 * @param found where the paths of that definition lead now
 */
export async function withNewPaths(
  disk: UserDisk,
  { definition, state }: Project,
  found: RealPaths,
): Promise<RealPaths> {
  const { realPaths: agreed = {} } = state;
  // Each mount counts, because a large or empty one can become a small one that backups read.
  const mounted = definition.containers
    .flatMap(({ spec }) => boundPathsOf(spec))
    .filter((one) => !(one in agreed) && !hasNoData(one));
  // No container shows that root wants a new link such as `.env`: whoever owns the directory can make it.
  const withoutNewLink = Object.entries(found).filter(
    ([named, now]) => (realPathBy(agreed, named) ?? now) === now,
  );
  return { ...Object.fromEntries(withoutNewLink), ...(await disk.targetsOf(mounted)), ...agreed };
}

/** Returns the paths that lead elsewhere than agreed, without those below another one that moved alike. */
export function findChanges(project: Project, found: RealPaths): PathChange[] {
  const changes = Object.entries(found)
    .map(([named, now]) => ({ path: named, agreed: realPathBy(project.state.realPaths ?? {}, named), now }))
    .filter((change) => change.agreed !== change.now && !isRenewal(project, change));
  return changes.filter((inner) => !changes.some((outer) => explains(outer, inner)));
}

/** Below a listed directory, a path has no further link. Returns null for any other path. */
function realPathBy(realPaths: RealPaths, named: string): string | null {
  for (let outer = named; outer !== path.dirname(outer); outer = path.dirname(outer)) {
    const real = realPaths[outer];
    if (real !== undefined) return path.join(real, path.relative(outer, named));
  }
  return null;
}

function explains(outer: PathChange, inner: PathChange): boolean {
  return outer !== inner && realPathBy({ [outer.path]: outer.now }, inner.path) === inner.now;
}

/** Certbot points the link of a mounted certificate from `cert1.pem` to `cert2.pem`. */
function isRenewal(project: Project, { agreed, now, path: named }: PathChange): boolean {
  if (agreed === null) return false;
  const { deployment } = project.definition;
  const isMountedFile = deployment.files.some((file) => file.path === named && file.mount === named);
  const isBorrowed = !isWithin(agreed, deployment.contents?.realDirectory ?? deployment.source.directory);
  const withoutNumbers = (real: string) =>
    path.join(path.dirname(real), path.basename(real).replaceAll(/\d+/g, '0'));
  // No rollback writes to either.
  const isOnlyRead = (isMountedFile && isBorrowed) || isInnerLink(project, named, agreed);
  return isOnlyRead && withoutNumbers(agreed) === withoutNumbers(now);
}

/** True for a read-only mount of a link that lies in a directory of the project, and stays in it. */
function isInnerLink({ places, state }: Project, named: string, target: string): boolean {
  const place = places.find(({ source }) => source === named);
  if (place?.kind !== 'project files' && place?.kind !== 'read-only') return false;
  return places.some(({ kind, source }) => {
    const real = state.realPaths?.[source];
    if (kind !== 'directory' || real === undefined || !isWithin(named, source)) return false;
    return isWithin(path.dirname(target), real) && target !== realPathBy({ [source]: real }, named);
  });
}

/** True if the backup of a directory has both this link and its target, so that nothing has to follow it. */
export function isLinkInBackup(project: Project, named: string): boolean {
  const { changedPaths = [], realPaths = {} } = project.state;
  const target = changedPaths.find((change) => change.path === named)?.now ?? realPaths[named];
  if (target === undefined || !isInnerLink(project, named, target)) return false;
  return project.places
    .filter(({ isLeftOut, isUnused, source }) => isLeftOut && !isUnused && path.isAbsolute(source))
    .every(({ source }) => !isWithin(named, source) && !isWithin(target, realPaths[source] ?? source));
}

/**
 * Stops work on a project whose paths have changed.
 * @param opened the real paths of what the caller holds open. A link can change after an inspection
 * @throws `conflict`
 */
export function rejectChangedPaths(project: Project, opened: RealPaths = {}): void {
  const { changedPaths = findChanges(project, opened) } = project.state;
  if (changedPaths.length === 0) return;
  const { todo, what } = describeChanges(project.definition.project, changedPaths);
  throw new AppError('conflict', `${what}: ${todo}`);
}

/** Says what has changed, and how to accept it. */
export function describeChanges(project: string, changes: readonly PathChange[]): Finding {
  const texts = changes.map(({ agreed, now, path: named }) => {
    if (agreed === null) return `its files now name ${named}`;
    return agreed === named
      ? `${named} now leads to ${now}`
      : `${named} now leads to ${now} instead of ${agreed}`;
  });
  const accept = command`docker openebs project accept ${project}`;
  return wrong(
    'project-paths-changed',
    `project ${project}`,
    few(texts.map((text) => plain(text))),
    advice`if you have changed that, run "${accept}". Otherwise undo the change`,
  );
}
