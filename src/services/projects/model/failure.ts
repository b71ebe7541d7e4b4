/** Why a protected project does not work. Other hosts show it, so it has no free text. */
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
