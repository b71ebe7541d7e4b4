/** Declares the commands for notifications. */
import { notificationKinds } from '../../cluster/notifications/notification-kinds.js';
import { type Command, flag, withDefault, withOptions, withoutOptions } from '../command-line/declaration.js';
import { oneOf, text } from '../command-line/values.js';
import { ignoreMissing, listOptions } from './shared.js';
import { newNotificationJson, notificationRowJson, testedNotificationsJson } from '../json/maintenance.js';
import { lines } from '../json/shape.js';
import { removedJson } from '../json/common.js';

const service = oneOf(notificationKinds);

export const notifyCommands: readonly Command[] = [
  withOptions({
    name: 'notify add',
    summary: 'Call a URL when a problem begins or ends, and after a failover',
    details:
      'Takes the URL of a topic at ntfy, the ping URL of a check at healthchecks.io, or of a webhook of Discord or Slack. Any\n' +
      'other webhook gets JSON. A new URL gets a test first, and replaces the former one of that service. The URL is a secret,\n' +
      'so the command asks for it.',
    examples: ['notify add ntfy', 'notify add webhook --url-file url.txt'],
    arguments: [{ type: service }],
    options: {
      urlFile: withDefault(text('FILE'), 'File with the URL; - is standard input', '-'),
      successes: flag('Also report the backups and verifications that have succeeded, once an hour at most'),
    },
    json: newNotificationJson,
    load: async () => (await import('../notify.js')).addNotification,
  }),
  withOptions({
    name: 'notify ls',
    summary: 'List the servers that get notifications',
    examples: ['notify ls'],
    options: listOptions('names'),
    isReadOnly: true,
    json: lines(notificationRowJson),
    load: async () => (await import('../notify.js')).listNotifications,
  }),
  withoutOptions({
    name: 'notify test',
    summary: 'Send a test notification',
    details: 'Without an argument, it calls all URLs.',
    examples: ['notify test'],
    arguments: [{ type: service, isOptional: true }],
    json: testedNotificationsJson,
    load: async () => (await import('../notify.js')).testNotifications,
  }),
  withOptions({
    name: 'notify rm',
    summary: 'Stop calling a URL',
    examples: ['notify rm ntfy'],
    arguments: [{ type: service, isRepeated: true }],
    options: { force: ignoreMissing },
    json: removedJson,
    load: async () => (await import('../notify.js')).removeNotifications,
  }),
];
