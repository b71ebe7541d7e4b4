/** The commands `backup notify ...`. */
import type { NotificationKind } from '../../../cluster/notifications/notification-kinds.js';
import type { Run } from '../../../cli/command.js';
import { forEachName } from '../../../cli/inspect.js';
import { table } from '../../../cli/output/table.js';
import { readLine } from './secret-files.js';

interface SetOptions {
  readonly urlFile: string;
  readonly failuresOnly: boolean;
}

export const setNotification: Run<SetOptions> = async ({ names: [name], options }, context) => {
  // The parser has checked that the argument is one of the kinds.
  const kind = name as NotificationKind;
  const url = await readLine('--url-file', options.urlFile, context);
  await context.admin.post('/v1/notifications', { kind, url, isForFailuresOnly: options.failuresOnly });
  return { document: { kind }, text: `${kind} has accepted a test, and is called from now on\n` };
};

export const listNotifications: Run = async (_call, { admin }) => {
  const { notifications } = await admin.get('/v1/notifications');
  const rows = notifications.map(({ kind, server, isForFailuresOnly, failure }) => {
    if (server === undefined) return [kind, '-', '-', 'the restore has not brought back its URL'];
    return [kind, server, isForFailuresOnly ? 'failures' : 'all runs', failure?.reason ?? ''];
  });
  const text = table(['SERVICE', 'SERVER', 'NOTIFIED OF', 'PROBLEM'], rows);
  return { document: { notifications }, items: notifications, text };
};

export const removeNotifications: Run = ({ names }, { admin }) =>
  forEachName(names, 'removed', (kind) => admin.remove('/v1/notifications/:kind', { kind }));
