/** The commands `notify ...`. */
import type { NotificationKind } from '../cluster/notifications/notification-kinds.js';
import { type CommandContext, exitCodes, Failure, printLines, type Run } from './command.js';
import { forEachName, type ForceOption, removeEach } from './inspect.js';
import { offer } from './offer.js';
import { type ListOptions, listOf } from './output/listing.js';
import { readLine } from './secret-files.js';
import type {
  newNotificationJson,
  notificationRowJson,
  testedNotificationsJson,
} from './json/maintenance.js';
import type { JsonOf } from './json/shape.js';
import type { removedJson } from './json/common.js';

interface AddOptions {
  readonly urlFile: string;
  readonly successes: boolean;
}

export const addNotification: Run<AddOptions, JsonOf<typeof newNotificationJson>> = async (
  { names: [name], options },
  context,
) => {
  // The parser has checked that the argument is one of the kinds.
  const kind = name as NotificationKind;
  const url = await readLine('--url-file', options.urlFile, context, `URL for ${kind}`);
  const request = { kind, url, isForFailuresOnly: !options.successes };
  const { isChanged } = await context.admin.post('/v1/notifications', request);
  const document = { kind, isChanged };
  if (!isChanged) return { document, text: `${kind} has this URL already: nothing was changed\n` };
  const period = 'the cluster pings it every minute: give the check a period of 5 minutes';
  return {
    document,
    text: `${kind} has accepted a test, and is called from now on\n`,
    notes: kind === 'healthchecks' ? [period] : [],
  };
};

/** Offers a notification at the end of `project protect`, unless there is one. */
export async function offerNotification(context: CommandContext): Promise<void> {
  if ((await context.admin.get('/v1/notifications')).notifications.length > 0) return;
  printLines(context, [
    '',
    'To hear of problems, use a topic of ntfy.sh. For other services, see "docker openebs notify add --help".',
  ]);
  await offer(context, 'URL of the topic', async (url) => {
    await context.admin.post('/v1/notifications', { kind: 'ntfy', url, isForFailuresOnly: true });
    context.printError('ntfy has accepted a test, and is called from now on\n');
  });
}

export const listNotifications: Run<ListOptions, readonly JsonOf<typeof notificationRowJson>[]> = async (
  { options },
  { admin },
) => {
  const { notifications } = await admin.get('/v1/notifications');
  const heads = ['SERVICE', 'SERVER', 'NOTIFIED OF', 'PROBLEM'];
  const items = notifications.map((one) => ({
    ...one,
    service: one.kind,
    problem:
      one.server === undefined ? 'the restore has not brought back its URL' : (one.failure?.reason ?? ''),
  }));
  const rowOf = ({ kind, server, isForFailuresOnly, problem }: (typeof items)[number]) =>
    server === undefined
      ? [kind, '-', '-', problem]
      : [kind, server, isForFailuresOnly ? 'problems' : 'problems, successes', problem];
  return listOf({ items, heads, rowOf }, options);
};

export const testNotifications: Run<unknown, JsonOf<typeof testedNotificationsJson>> = async (
  { names },
  { admin },
) => {
  const { notifications } = await admin.get('/v1/notifications');
  const kinds = names.length > 0 ? names : notifications.map(({ kind }) => kind);
  if (kinds.length === 0)
    throw new Failure(exitCodes.failed, 'no URL is set: add one with "docker openebs notify add"');
  return forEachName(kinds, 'tested', (kind) => admin.post('/v1/notifications/tests', { kind }));
};

export const removeNotifications: Run<ForceOption, JsonOf<typeof removedJson>> = (call, { admin }) =>
  removeEach(call, (kind) => admin.remove('/v1/notifications/:kind', { kind }));
