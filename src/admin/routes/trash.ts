/** The routes that remove volumes, and list and restore deleted ones. */
import { z } from 'zod';
import type { EarlyDeletion } from '../../cluster/state/records.js';
import type { DeletedVolumeView } from '../../volumes/trash/deleted-volumes.js';
import type { TrashRestoreResult } from '../../volumes/trash/trash-service.js';
import { get, post } from '../route.js';

/** Carries out the requests: see volumes/trash/trash-service.ts. In both lists, the most recent is first. */
export interface TrashRequests {
  list(): readonly DeletedVolumeView[];
  earlyDeletions(): readonly EarlyDeletion[];
  restore(nameOrId: string, newName: string | undefined): Promise<TrashRestoreResult>;
  remove(nameOrId: string, now: boolean): Promise<void>;
}

const nameOrId = z.string().min(1).max(255);

export function trashRoutes(trash: TrashRequests) {
  return [
    get('/v1/trash', { isReadOnly: true, handle: () => ({ volumes: trash.list() }) }),
    get('/v1/trash/early-deletions', {
      isReadOnly: true,
      handle: () => ({ deletions: trash.earlyDeletions() }),
    }),
    post('/v1/trash/restore', {
      input: z.strictObject({ name: nameOrId, newName: z.string().optional() }),
      handle: ({ name, newName }) => trash.restore(name, newName),
    }),
    post('/v1/trash/remove', {
      input: z.strictObject({ name: nameOrId, now: z.boolean() }),
      handle: ({ name, now }) => trash.remove(name, now),
    }),
  ];
}
