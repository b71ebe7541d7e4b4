import type { CliExtension } from '../../../cli/extension.js';
import { backupCommands } from './commands/all.js';
import { cloneWithBackups } from './commands/clone.js';
import { createFilesApi } from './dashboard/files.js';
import { dashboard, remedyKinds } from './dashboard/part.js';
import { status } from '../status.js';
import { volumeColumns, volumeFacts } from './volumes.js';
import { volumeStatusJson } from './json.js';
import { eventNames } from '../event-names.js';

export const cli: CliExtension = {
  commands: backupCommands,
  replacements: [cloneWithBackups],
  groups: { backup: 'Manage backups and their repositories' },
  changeableOptions: ['backup', 'backup-repo', 'backup-verify'],
  eventNames,
  status,
  volumeColumns,
  volumeFacts,
  volumeStatus: volumeStatusJson,
  dashboard,
  remedyKinds,
  createPageApi: createFilesApi,
  offerBeforeProtect: async (context, options) =>
    (await import('./offer.js')).offerRepository(context, options),
  async notesOnLeaving(admin, node) {
    const { repositories } = await admin.get('/v1/repositories');
    return repositories
      .filter((one) => one.kind === 'directory' && one.node === node)
      .map(
        ({ name, url }) =>
          `NOT moved: the backups in repository ${name}, unless the other hosts mount ${url} too`,
      );
  },
};
