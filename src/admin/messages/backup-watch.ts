/** Messages about the verification of backups, and about notifications. */
import type { NotificationView } from '../../services/backups/watch/notifications.js';

/** POST /v1/verifications. Answer: BegunMessage. */
export type { VerificationRequest } from '../../services/backups/watch/verification.js';

/** GET /v1/notifications */
export interface NotificationsMessage {
  readonly notifications: readonly NotificationView[];
}

/** The answer to POST /v1/repositories/repair. */
export type { RepairResult as RepairMessage } from '../../services/backups/repositories/integrity.js';
