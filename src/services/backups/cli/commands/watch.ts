import { notificationKinds } from '../../../../cluster/notifications/notification-kinds.js';
import {
  type Command,
  flag,
  optional,
  withDefault,
  withOptions,
} from '../../../../cli/command-line/declaration.js';
import { oneOf, text } from '../../../../cli/command-line/values.js';
import { nodeName, volumeName } from '../../../../cli/commands/shared.js';

import { repositoryName } from './repositories.js';

const service = { type: oneOf(notificationKinds) };

export const backupWatchCommands: readonly Command[] = [
  withOptions({
    name: 'backup verify',
    summary: 'Prove that the last backup of volumes, or of a project, can be restored',
    details:
      'Checks the repository, restores the backup into a temporary volume, and compares each file with the checksums that the\n' +
      'backup has taken from the original. The volume does not change. Without VOLUME, it verifies all that have a backup.\n' +
      'With --project, it also starts the project on the restored data, without a network, and waits for its health checks.\n' +
      'For a schedule, use the option backup-verify of a volume, or of "docker openebs project protect".',
    arguments: [{ type: { ...volumeName, placeholder: 'VOLUME' }, isOptional: true, isRepeated: true }],
    options: {
      project: optional(text('NAME'), 'Rehearse the restore of this Compose project'),
      repo: optional(repositoryName, 'With --project: read this repository'),
      node: optional(nodeName, 'Host for the temporary volume (default: the one that stores the volume)'),
      pool: optional(text('POOL'), 'Pool for the temporary volume (default: that of the volume)'),
      readAll: flag('Also download and check the data of all other backups in the repository'),
    },
    load: async () => (await import('../verify.js')).verifyBackups,
  }),
  withOptions({
    name: 'backup notify set',
    summary: 'Call a URL after each backup, verification and failover',
    details:
      'Takes the ping URL of a check at healthchecks.io, the URL of a topic at ntfy, or that of a webhook, which gets JSON.\n' +
      'It sends a test first. The URL is a secret, so it comes from a file or from standard input.',
    arguments: [service],
    options: {
      urlFile: withDefault(text('FILE'), 'File with the URL; - is standard input', '-'),
      failuresOnly: flag('For ntfy and a webhook: do not report successes'),
    },
    load: async () => (await import('../notifications.js')).setNotification,
  }),
  {
    name: 'backup notify ls',
    summary: 'List the servers that are called after each backup',
    isReadOnly: true,
    load: async () => (await import('../notifications.js')).listNotifications,
  },
  {
    name: 'backup notify rm',
    alias: 'backup notify remove',
    summary: 'Stop calling a URL',
    arguments: [service],
    load: async () => (await import('../notifications.js')).removeNotifications,
  },
];
