/** Compares the files of a project with its containers. These functions only read their arguments. */
import { createHash } from 'node:crypto';
import type { SavedFile } from '../../dataplane/user-files/shapes.js';
import { labelsOf } from '../../docker/container-labels.js';
import type { Deployment, Service } from './model/deployment.js';
import { HASH_LABEL, type SavedContainer } from '../../docker/saved-container.js';

/**
 * Returns the services whose containers were created from other files or variables. None if that is unknown.
 */
export function servicesNotDescribed(
  { services }: Deployment,
  containers: readonly SavedContainer[],
): string[] {
  const differing = containers.filter((container) =>
    services?.some((service) => service.name === container.service && hasOtherHash(container, service)),
  );
  return [...new Set(differing.map(({ service }) => service))];
}

/** True if the hashes in the labels of the containers show that Compose has created them from these files. */
export function isProvenBy(files: Deployment, containers: readonly SavedContainer[]): boolean {
  return files.services !== null && servicesNotDescribed(files, containers).length === 0;
}

function hasOtherHash({ spec }: SavedContainer, { hash, hasComparableHash }: Service): boolean {
  return hasComparableHash && labelsOf(spec)[HASH_LABEL] !== hash;
}

/** True if the containers have the same names, images and configurations. Their IDs can differ. */
export function areSameContainers(one: readonly SavedContainer[], other: readonly SavedContainer[]): boolean {
  return versionOf(one) === versionOf(other);
}

/** Returns a text that is equal for the same containers, and shows nothing of them. */
export function versionOf(containers: readonly SavedContainer[]): string {
  const lines = containers.map(({ name, image, spec }) =>
    JSON.stringify([name, image.id, labelsOf(spec)[HASH_LABEL]]),
  );
  return createHash('sha256').update(lines.toSorted().join()).digest('hex').slice(0, 12);
}

/**
 * Returns the paths of the wanted files that have another content among the present ones, or are missing
 * there.
 */
export function differingFiles(wanted: readonly SavedFile[], present: readonly SavedFile[]): string[] {
  const differs = ({ copy, path }: SavedFile) =>
    present.find((one) => one.path === path)?.copy?.base64 !== copy?.base64;
  return wanted.filter(differs).map(({ path }) => path);
}
