/** What `project protect` has replaced with a volume, and has kept on this host. */
import { z } from 'zod';
import { keptOriginalShape } from '../../imports/front.js';
import { Format } from '../../../lib/formats/format.js';

const projectOriginalShape = keptOriginalShape.extend({
  /** Where Compose has run. The host forgets the definition when the project moves. */
  projectDirectory: z.string(),
  /** `project unprotect` has copied the data of its volume back. */
  isExported: z.boolean(),
});
export type ProjectOriginal = z.infer<typeof projectOriginalShape>;

export const originalsFormat = new Format(
  'project originals',
  z.object({ originals: z.array(projectOriginalShape) }),
);
