import { z } from 'zod';
import { copyIdShape } from './record.js';

/** What each request for a copy has, whatever its origin. */
export const copyRequestShape = z.strictObject({
  /** That of the command's lease. */
  id: copyIdShape,
  project: z.string(),
  name: z.string(),
  /** By default beside that of the project. */
  directory: z.string().startsWith('/').optional(),
  allowsNetwork: z.boolean(),
  /** The services that the user leaves out. */
  without: z.array(z.string()).readonly().optional(),
  /** Only plans it. */
  isPreview: z.boolean().optional(),
});

export interface CopyRequest extends z.infer<typeof copyRequestShape> {
  /** Without it, the copy has the present data. */
  readonly snapshot?: string | undefined;
  /** For a trial: the model of the next version (compose/next-version.ts). */
  readonly next?: unknown;
  readonly maxHoldMs?: number | undefined;
}
