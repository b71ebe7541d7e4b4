/** What each backup has of the set-up of its cluster, so that one repository is enough for a new host. */
import { z } from 'zod';
import { repositoryAccessShape } from './repository-record.js';

export const setupShape = z.object({
  cluster: z.string(),
  /** The default one is first. That of the backup has no `access`. */
  repositories: z.array(
    z.object({ name: z.string(), id: z.string(), access: repositoryAccessShape.optional() }),
  ),
  notifications: z.array(z.object({ kind: z.string(), url: z.string(), isForFailuresOnly: z.boolean() })),
  /** The options of `backup default`. Missing if nobody has set one. */
  defaults: z.record(z.string(), z.string()).optional(),
});
/** It contains secrets. */
export type Setup = z.infer<typeof setupShape>;
