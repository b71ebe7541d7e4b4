/** What has failed in a protected project. Other hosts show it, so it has nothing that a container prints. */
import { z } from 'zod';
import { SNAPSHOT_NAME } from '../../../lib/snapshot-names.js';

export const containerNameShape = z.string().regex(/^\w[\w.-]*$/);

const failedContainerShape = z.object({
  name: containerNameShape,
  fault: z.enum(['exited', 'cannot start', 'keeps restarting', 'unhealthy', 'missing']),
  /** Only for `exited`. */
  exitCode: z.int().optional(),
});
export type FailedContainer = z.infer<typeof failedContainerShape>;

export const failureShape = z.object({
  /** Never empty. */
  containers: z.array(failedContainerShape),
  /** The name of the snapshot of an update that came shortly before. */
  update: z.string().regex(SNAPSHOT_NAME).optional(),
});
export type ProjectFailure = z.infer<typeof failureShape>;

export const failedUpdateShape = z.object({
  /** RFC 3339. */
  at: z.string(),
  services: z.array(z.string()),
  reason: z.string(),
});
/** The last update of a project, if it has no snapshot of the data. */
export type FailedUpdate = z.infer<typeof failedUpdateShape>;
