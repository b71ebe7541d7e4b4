/** The routes that verify backups, and that set the URLs which are called after each one. */
import type { Express } from 'express';
import { z } from 'zod';
import type { Integrity } from '../../services/backups/repositories/integrity.js';
import type { Notifications } from '../../services/backups/watch/notifications.js';
import type { Verifications } from '../../services/backups/watch/verification.js';
import type { Ctx } from '../../context.js';
import { notificationKinds } from '../../lib/notification-kinds.js';
import { get, post } from '../endpoints.js';
import type { BegunMessage, NotificationsMessage, RepairMessage } from '../messages.js';

/** What the routes for verifications and notifications need. */
export interface BackupWatchRouteDeps {
  readonly ctx: Ctx;
  readonly notifications: Pick<Notifications, 'list' | 'set' | 'remove'>;
  readonly integrity: Pick<Integrity, 'repair'>;
  readonly verifications: Pick<Verifications, 'begin'>;
}

/** Adds `/v1/verifications`, `/v1/repositories/repair` and `/v1/notifications`. */
export function addBackupWatchRoutes(app: Express, deps: BackupWatchRouteDeps): void {
  const { ctx, integrity, notifications, verifications } = deps;
  const verification = z.strictObject({
    volume: z.string(),
    node: z.string().optional(),
    pool: z.string().optional(),
    readsAll: z.boolean(),
  });
  post(app, '/v1/verifications', verification, async (request): Promise<BegunMessage> => {
    const { id } = await verifications.begin(ctx, request);
    return { id };
  });
  const repair = z.strictObject({ name: z.string().min(1), removal: z.enum(['none', 'replaced', 'all']) });
  post(app, '/v1/repositories/repair', repair, ({ name, removal }): Promise<RepairMessage> => {
    return integrity.repair(ctx, name, removal);
  });
  get(app, '/v1/notifications', async (): Promise<NotificationsMessage> => {
    return { notifications: await notifications.list(ctx) };
  });
  const notification = z.strictObject({
    kind: z.enum(notificationKinds),
    url: z.string().max(2000),
    isForFailuresOnly: z.boolean(),
  });
  post(app, '/v1/notifications', notification, async (request) => {
    await notifications.set(ctx, request);
    return {};
  });
  app.delete('/v1/notifications/:kind', async (request, response) => {
    await notifications.remove(ctx, request.params.kind);
    response.json({});
  });
}
