/** What a project has lost, perhaps by a mistake. Nothing here is a secret. */
import { z } from 'zod';

export const lossShape = z.object({
  /** Root accepts a loss by this: the ID of the former openebs volume, the path of a file, or a new text. */
  id: z.string(),
  /**
   * - `replaced volume`: it was removed, and an empty one has its name.
   * - `unused volume`: the containers mount another place where they had this one.
   * - `deleted file`: Compose or a container needs it.
   */
  kind: z.enum(['replaced volume', 'unused volume', 'deleted file']),
  /** The key of the place, or the path of the file. */
  key: z.string(),
  /** Only for an unused volume: the key of the place that the containers mount now. */
  successor: z.string().optional(),
  /** RFC 3339. */
  noticedAt: z.string(),
});
export type Loss = z.infer<typeof lossShape>;

export const knownVolumeShape = z.object({
  id: z.string(),
  /** RFC 3339. */
  createdAt: z.string(),
  /** Of its place. */
  key: z.string(),
  /** Each is `SERVICE:TARGET`. */
  mounts: z.array(z.string()),
  /** `project protect` has made it of a local volume or a directory. */
  isConverted: z.boolean(),
});
/** An openebs volume that has the data of a project, or had it until a loss. */
export type KnownVolume = z.infer<typeof knownVolumeShape>;
