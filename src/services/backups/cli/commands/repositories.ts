import { parseSize } from '../../../../lib/size.js';
import { type Command, flag, optional, withOptions } from '../../../../cli/command-line/declaration.js';
import { text, type ValueType } from '../../../../cli/command-line/values.js';
import { listOptions } from '../../../../cli/commands/shared.js';
import { newRepositoryJson, repairedRepositoryJson, repositoryRowJson } from '../json.js';
import { lines } from '../../../../cli/json/shape.js';
import { onlyNameJson, removedJson } from '../../../../cli/json/common.js';

/** The name of an existing repository. */
export const repositoryName = text('NAME', async (admin) => {
  const { repositories } = await admin.get('/v1/repositories');
  return repositories.map(({ name }) => name);
});

const rate: ValueType<number> = {
  placeholder: 'RATE',
  allowed: 'bytes a second, such as 500K or 10M, or 0 for no limit',
  parse: (typed) => [parseSize(typed.replace(/\/s$/, ''))].find(Number.isSafeInteger),
};

const file = text('FILE');
const accessOptions = {
  passwordFile: optional(file, 'Read the password of the repository from this file; "-": standard input'),
  user: optional(text('USER'), 'S3: the ID of the access key. REST: the user'),
  secretFile: optional(file, 'S3: the secret key. REST: the password of the user; "-": standard input'),
  region: optional(text('REGION'), 'S3: the region, if the server does not tell it'),
  caFile: optional(file, "S3 and REST: the authority of the server's certificate, if it is a private one"),
  sshKey: optional(file, 'SFTP: a private key without a passphrase'),
  knownHosts: optional(file, "SFTP: accept only these keys of the server, in ssh's format"),
  limitUpload: optional(rate, 'Limit each backup to this many bytes a second, such as 10M; 0: no limit'),
  limitDownload: optional(rate, 'Limit each restore to this many bytes a second; 0: no limit'),
};

export const repositoryCommands: readonly Command[] = [
  withOptions({
    name: 'backup repo add',
    summary: 'Add a backup repository: a directory, S3, SFTP or a REST server',
    examples: [
      'backup repo add nas /mnt/nas/backups',
      'backup repo add cloud s3:https://s3.example.com/backups --user KEY --secret-file -',
    ],
    details:
      'URL is /DIRECTORY, s3:https://HOST/BUCKET, sftp:USER@HOST:/PATH, sftp://USER@HOST:PORT//PATH or rest:https://HOST/PATH.\n' +
      'Creates a restic repository there, and shows its password once. With --password-file, adds a repository that exists.',
    arguments: [{ type: text('NAME') }, { type: text('URL') }],
    options: {
      ...accessOptions,
      create: flag('With --password-file: create the repository if there is none'),
    },
    json: newRepositoryJson,
    load: async () => (await import('../repositories.js')).addRepository,
  }),
  withOptions({
    name: 'backup repo ls',
    summary: 'List the repositories',
    examples: ['backup repo ls'],
    options: listOptions('names'),
    isReadOnly: true,
    json: lines(repositoryRowJson),
    load: async () => (await import('../repositories.js')).listRepositories,
  }),
  withOptions({
    name: 'backup repo update',
    summary: 'Change the login, the URL or the limits of a repository',
    examples: ['backup repo update cloud --limit-upload 10M'],
    details:
      'Tries the new settings first. To change the password itself, run "restic key passwd" before this command.',
    arguments: [{ type: repositoryName }],
    options: {
      ...accessOptions,
      url: optional(text('URL'), 'The repository has moved to this URL. Also allows the URL on this host'),
      default: flag('Use this repository unless a volume or a command names another'),
    },
    json: onlyNameJson,
    load: async () => (await import('../repositories.js')).updateRepository,
  }),
  withOptions({
    name: 'backup repo repair',
    summary: 'Repair a repository that has lost files',
    examples: ['backup repo repair nas'],
    details:
      'Lets the next backups upload the lost data again, which also heals older backups of the same data. Lists the backups that\n' +
      'are still damaged. First put back the files that you can still get, for example from a copy of the repository.',
    arguments: [{ type: repositoryName }],
    options: {
      removeDamaged: flag('Remove the backups that are still damaged, with all of their files'),
      force: flag(
        'With --remove-damaged: also if a volume or project has no later backup that is intact',
        'f',
      ),
    },
    json: repairedRepositoryJson,
    load: async () => (await import('../repair.js')).repairRepository,
  }),
  withOptions({
    name: 'backup repo rm',
    summary: 'Stop using repositories',
    examples: ['backup repo rm nas'],
    details:
      'Their backups stay. The cluster forgets the password, which you need to add a repository again, so the command asks first.',
    arguments: [{ type: repositoryName, isRepeated: true }],
    options: { force: flag('Also if the backups of volumes go there', 'f'), yes: flag('Do not ask', 'y') },
    json: removedJson,
    load: async () => (await import('../repositories.js')).removeRepositories,
  }),
];
