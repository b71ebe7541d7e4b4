/** Notices that a file is gone which the next `docker compose up`, or the next start, would need. */
import type { SavedFile } from '../../../dataplane/user-files/shapes.js';
import type { Core } from '../../core.js';
import type { Loss } from '../model/loss.js';
import type { Project } from '../model/project.js';
import { hasNoData } from '../places/places.js';

/** Returns the files to watch. Those in a mounted directory may come and go. */
export function watchedFilesOf({ definition, places, state }: Project, node: string): string[] {
  const { files, home = node } = definition.deployment;
  if (state.protection === undefined || home !== node) return [];
  const isIgnored = (file: string) =>
    hasNoData(file) ||
    state.acceptedLosses?.includes(file) === true ||
    places.some(({ isLeftOut, key }) => isLeftOut && key === file);
  return files
    .filter(({ copy, mount, path }) => copy !== null && (mount ?? path) === path && !isIgnored(path))
    .map(({ path }) => path);
}

/** A directory that was renamed, or lacks its volume, has its own problem, which explains these too. */
export async function findMissing(
  { pathMounts, userDisk }: Pick<Core, 'pathMounts' | 'userDisk'>,
  project: string,
  files: readonly string[],
): Promise<string[]> {
  const missing: string[] = [];
  for (const file of files) if (await userDisk.isMissing(file)) missing.push(file);
  const isExplained = missing.length > 0 && pathMounts.problems().some((one) => one.application === project);
  return isExplained ? [] : missing;
}

/**
 * Returns the missing files that the project still needs.
 * @param present the project with its files as they are now
 */
export function lossesOfFiles(
  deployed: Project,
  present: Project,
  missing: readonly string[],
): Omit<Loss, 'noticedAt'>[] {
  const { contents, files, source } = present.definition.deployment;
  const wasAbsent = ({ path }: SavedFile) =>
    deployed.definition.deployment.files.some((one) => one.path === path && one.copy === null);
  // For example, docker-compose.yml is now compose.yaml. Compose creates no container for that.
  const isRenamed = (file: string) =>
    source.files.includes(file) && files.some((one) => one.copy !== null && wasAbsent(one));
  return missing
    .filter((file) => contents?.deleted.includes(file) === true && !isRenamed(file))
    .map((file) => ({ id: file, kind: 'deleted file', key: file }));
}
