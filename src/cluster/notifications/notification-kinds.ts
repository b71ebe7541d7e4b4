/**
 * The services that the plugin can call to report to its users. They differ in how they learn of a failure.
 */
export const notificationKinds = ['discord', 'healthchecks', 'ntfy', 'slack', 'webhook'] as const;

export type NotificationKind = (typeof notificationKinds)[number];
