/** The routes for the URLs that the plugin calls to report to its users. */
import { z } from 'zod';
import { notificationKinds } from '../../cluster/notifications/notification-kinds.js';
import type { Notifications } from '../../cluster/notifications/notifications.js';
import type { Ctx } from '../../context.js';
import { get, post, remove } from '../route.js';

export function notificationRoutes(ctx: Ctx, notifications: Notifications) {
  const named = z.strictObject({ kind: z.string() });
  return [
    get('/v1/notifications', {
      // The server of each URL, without its path and login.
      isReadOnly: true,
      handle: async () => ({ notifications: await notifications.list(ctx) }),
    }),
    post('/v1/notifications', {
      input: z.strictObject({
        kind: z.enum(notificationKinds),
        url: z.string().max(2000),
        isForFailuresOnly: z.boolean(),
      }),
      handle: async (request) => ({ isChanged: await notifications.set(ctx, request) }),
    }),
    post('/v1/notifications/tests', { input: named, handle: ({ kind }) => notifications.test(ctx, kind) }),
    remove('/v1/notifications/:kind', {
      input: named,
      handle: ({ kind }) => notifications.remove(ctx, kind),
    }),
  ];
}
