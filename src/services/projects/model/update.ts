/**
 * What the snapshot of an update knows about that update. Its hashes cover secrets, so it stays in the
 * manifest.
 */
import { z } from 'zod';

const newContainerShape = z.object({
  service: z.string(),
  /** The ID of its image. */
  image: z.string(),
  /** A hash of its configuration (updates/rule.ts). */
  configuration: z.string(),
  /** True for a container of `compose run`. */
  isOneOff: z.boolean(),
});
/** A container that an update has created. */
export type NewContainer = z.infer<typeof newContainerShape>;

export const updateShape = z.object({
  /** Those whose new containers have caused the snapshot. */
  services: z.array(z.string()),
  /** A new container may have written before the hold, or before a small directory was copied. */
  isLate: z.boolean(),
  /** Why it has no snapshots of the volumes, but only images, containers and files. It is late then. */
  failure: z.string().optional(),
  /** The oldest is first. */
  containers: z.array(newContainerShape),
  /** When the last of them was noticed, RFC 3339. */
  noticedAt: z.string(),
  /** A hash of the Compose files and env files that it has applied. */
  files: z.string(),
});
export type Update = z.infer<typeof updateShape>;
