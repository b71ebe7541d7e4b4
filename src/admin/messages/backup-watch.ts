/** Messages about the verification of backups, and about notifications. */
import type { NotificationView } from '../../backups/watch/notifications.js';

/** POST /v1/verifications. Answer: BegunMessage. */
export type { VerificationRequest } from '../../backups/watch/verification.js';

/** GET /v1/notifications */
export interface NotificationsMessage {
  readonly notifications: readonly NotificationView[];
}
