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

/**
 * Returns the candidate that matches the most containers; on a tie, the first. The containers may match
 * neither the files on disk nor the newest copy, because files are edited before `compose up` runs, and a run
 * can fail.
 */
export function bestDescription(
  candidates: readonly [Deployment, ...Deployment[]],
  containers: readonly SavedContainer[],
): Deployment {
  const score = ({ services }: Deployment) =>
    containers.filter((container) =>
      services?.some((service) => service.name === container.service && !hasOtherHash(container, service)),
    ).length;
  return candidates.reduce((best, candidate) => (score(candidate) > score(best) ? candidate : best));
}

/**
 * Returns the services that Compose will create or recreate, and those that were removed from the files.
 * @param last the previous deployment. It is used where the containers cannot tell whether a service has
 *   changed
 */
export function changedServices(
  next: Deployment,
  last: Deployment | undefined,
  containers: readonly SavedContainer[],
): string[] {
  const isChanged = (service: Service) => {
    const imageId = imageIdOf(next, service);
    // Compose may never update the container of a service with a profile, so this compares the deployments.
    if (!service.isDefault && last) return !isSameIn(last, service, imageId);
    const own = containers.filter((container) => container.service === service.name);
    if (own.some((container) => hasOtherHash(container, service) || container.image.id !== imageId))
      return true;
    if (own.length > 0 ? service.hasComparableHash : containers.length > 0) return own.length === 0;
    return last === undefined || !isSameIn(last, service, imageId);
  };
  const services = next.services ?? [];
  const dropped = (last?.services ?? []).filter(({ name }) => !services.some((one) => one.name === name));
  return [...services.filter(isChanged), ...dropped].map(({ name }) => name);
}

/** True if two deployments have the same services with the same images. */
export function areSameServices(one: Deployment, other: Deployment): boolean {
  return (
    one.services?.length === other.services?.length &&
    one.services?.every((service) => isSameIn(other, service, imageIdOf(one, service))) === true
  );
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

function isSameIn(deployment: Deployment, service: Service, imageId: string | undefined): boolean {
  const before = deployment.services?.find(({ name }) => name === service.name);
  return before?.hash === service.hash && imageIdOf(deployment, before) === imageId;
}

function imageIdOf({ images }: Deployment, { image }: Service): string | undefined {
  return images.find(({ reference }) => reference === image)?.id;
}
