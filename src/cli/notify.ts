/** The commands `notify ...`. */
import type { NotificationKind } from '../cluster/notifications/notification-kinds.js';
import { type CommandContext, exitCodes, Failure, printLines, type Run } from './command.js';
import { forEachName, type ForceOption, removeEach } from './inspect.js';
import { offer } from './offer.js';
import { type ListOptions, listOf } from './output/listing.js';
import { readLine } from './secret-files.js';

interface AddOptions {
  readonly urlFile: string;
  readonly successes: boolean;
}

export const addNotification: Run<AddOptions> = async ({ names: [name], options }, context) => {
  // The parser has checked that the argument is one of the kinds.
  const kind = name as NotificationKind;
  const url = await readLine('--url-file', options.urlFile, context, `URL for ${kind}`);
  await context.admin.post('/v1/notifications', { kind, url, isForFailuresOnly: !options.successes });
  const period = 'the cluster pings it every minute: give the check a period of 5 minutes';
  return {
    document: { kind },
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

export const listNotifications: Run<ListOptions> = async ({ options }, { admin }) => {
  const { notifications } = await admin.get('/v1/notifications');
  const heads = ['SERVICE', 'SERVER', 'NOTIFIED OF', 'PROBLEM'];
  const rowOf = ({ kind, server, isForFailuresOnly, failure }: (typeof notifications)[number]) =>
    server === undefined
      ? [kind, '-', '-', 'the restore has not brought back its URL']
      : [kind, server, isForFailuresOnly ? 'problems' : 'problems, successes', failure?.reason ?? ''];
  return listOf({ items: notifications, heads, rowOf }, options);
};

export const testNotifications: Run = async ({ names }, { admin }) => {
  const { notifications } = await admin.get('/v1/notifications');
  const kinds = names.length > 0 ? names : notifications.map(({ kind }) => kind);
  if (kinds.length === 0)
    throw new Failure(exitCodes.failed, 'no URL is set: add one with "docker openebs notify add"');
  return forEachName(kinds, 'tested', (kind) => admin.post('/v1/notifications/tests', { kind }));
};

export const removeNotifications: Run<ForceOption> = (call, { admin }) =>
  removeEach(call, (kind) => admin.remove('/v1/notifications/:kind', { kind }));
