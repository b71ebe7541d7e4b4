import { type Command, flag, optional, withOptions } from '../../../../cli/command-line/declaration.js';
import { text } from '../../../../cli/command-line/values.js';
import { projectName } from '../../../projects/cli/front.js';
import { hostName, volumeName } from '../../../../cli/commands/shared.js';

import { repositoryName } from './repositories.js';
import { verificationJson } from '../json.js';

export const backupWatchCommands: readonly Command[] = [
  withOptions({
    name: 'backup verify',
    summary: 'Prove that the last backup of volumes, or of a project, can be restored',
    examples: ['backup verify --project shop', 'backup verify db'],
    details:
      'Checks the repository, restores the backup into a temporary volume, and compares each file with the checksums that the\n' +
      'backup has taken from the original. The volume does not change. Without VOLUME, it verifies all that have a backup.\n' +
      'With --project, it also starts the project on the restored data, without a network, and waits for its health checks.\n' +
      'If this host does not have the project, it shows the containers of the backup, and asks before it starts them.\n' +
      'For a schedule, use the option backup-verify of a volume, or of "docker openebs project protect".',
    arguments: [{ type: { ...volumeName, placeholder: 'VOLUME' }, isOptional: true, isRepeated: true }],
    options: {
      project: optional(projectName, 'Rehearse the restore of this Compose project', 'p'),
      repo: optional(repositoryName, 'With --project: read this repository'),
      host: optional(hostName, 'Host for the temporary volume (default: the one that stores the volume)'),
      pool: optional(
        text('POOL'),
        'Pool for the restored data (default: that of the volume, or of the host)',
      ),
      readAll: flag('Also download and check the data of all other backups in the repository'),
      yes: flag('With --project: do not ask before starting containers that only the backup has', 'y'),
    },
    json: verificationJson,
    load: async () => (await import('../verify.js')).verifyBackups,
  }),
];
