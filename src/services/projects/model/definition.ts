/** What Compose has created for a project. It contains secrets: it never goes into shared state or a log. */
import { z } from 'zod';
import {
  imagesUsedBy,
  type SavedContainer,
  savedContainerShape,
  type SavedImage,
  savedNetworkShape,
} from '../../../docker/saved-container.js';
import { volumeSpecShape } from '../../../docker/shapes.js';
import { deploymentShape } from './deployment.js';
import { Format } from '../../../lib/formats/format.js';

export const savedVolumeShape = z.object({
  name: z.string(),
  /** The ID of an openebs volume; null if its data is not kept, because another driver or project has it. */
  id: z.string().nullable(),
  /** True if a container of the project mounts it. */
  isMounted: z.boolean(),
  /** Where it is mounted on the host, as the containers name that path. */
  path: z.string().optional(),
  /**
   * A rollback did not change this volume, and had no space for its snapshot. Undoing that rollback keeps the
   * volume's current data.
   */
  lacksSnapshot: z.boolean().optional(),
  spec: volumeSpecShape,
});

export type SavedVolume = z.infer<typeof savedVolumeShape>;

export const definitionShape = z.object({
  project: z.string(),
  /** Each comes after those that it depends on. */
  containers: z.array(savedContainerShape),
  networks: z.array(savedNetworkShape),
  volumes: z.array(savedVolumeShape),
  deployment: deploymentShape,
});

/**
 * All that a project needs on an empty host, besides its data and the content of its images. Snapshots,
 * backups, moves and standbys carry it in this form. It contains secrets.
 */
export type Definition = z.infer<typeof definitionShape>;
export const definitionFormat = new Format('project definition', definitionShape);

/** The objects of a project in the engine. */
export type ProjectObjects = Pick<Definition, 'containers' | 'networks' | 'volumes'>;

/** Returns the names of the openebs volumes. */
export function ownVolumeNames({ volumes }: Pick<Definition, 'volumes'>): string[] {
  return volumes.filter(({ id }) => id !== null).map(({ name }) => name);
}

/**
 * Returns the images that a rollback needs. If several have the same reference, the last one gets the tag.
 * That happens because a stopped service with a profile keeps its image through many updates.
 */
export function imagesOf({
  containers,
  deployment,
}: Pick<Definition, 'containers' | 'deployment'>): SavedImage[] {
  const hadTag = ({ image: { id, reference } }: SavedContainer) =>
    Number(deployment.images.some((one) => one.id === id && one.reference === reference));
  const used = containers
    .toSorted(
      (one, other) => hadTag(one) - hadTag(other) || Number(one.wasRunning) - Number(other.wasRunning),
    )
    .flatMap(imagesUsedBy);
  const unused = deployment.images.filter(
    ({ reference }) => !used.some((one) => one.reference === reference),
  );
  return [...unused, ...used];
}
