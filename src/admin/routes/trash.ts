/** The routes that remove volumes, and list and restore deleted ones. */
import type { Express } from 'express';
import { z } from 'zod';
import { get, post } from '../endpoints.js';
import type {
  DeletedVolumeMessage,
  EarlyDeletionsMessage,
  RestoreMessage,
  TrashMessage,
} from '../messages.js';

/** Carries out the requests: see volumes/trash/trash-service.ts. */
export interface TrashRequests {
  list(): readonly DeletedVolumeMessage[];
  earlyDeletions(): EarlyDeletionsMessage['deletions'];
  restore(nameOrId: string, newName: string | undefined): Promise<RestoreMessage>;
  remove(nameOrId: string, now: boolean): Promise<void>;
}

/** Adds `/v1/trash` and the routes below it. */
export function addTrashRoutes(app: Express, trash: TrashRequests): void {
  get(app, '/v1/trash', (): TrashMessage => ({ volumes: trash.list() }));
  get(app, '/v1/trash/early-deletions', (): EarlyDeletionsMessage => ({ deletions: trash.earlyDeletions() }));
  const name = z.string().min(1).max(255);
  const restore = z.strictObject({ name, newName: z.string().optional() });
  post(app, '/v1/trash/restore', restore, (body) => trash.restore(body.name, body.newName));
  post(app, '/v1/trash/remove', z.strictObject({ name, now: z.boolean() }), async (body) => {
    await trash.remove(body.name, body.now);
    return {};
  });
}
