import {
  type Command,
  flag,
  optional,
  repeated,
  withOptions,
} from '../../../../cli/command-line/declaration.js';
import { text } from '../../../../cli/command-line/values.js';
import { orCurrentProject, projectName, withProjectHint } from '../../../projects/cli/front.js';
import { backupRunCommands } from './runs.js';
import { backupWatchCommands } from './watch.js';
import { repositoryCommands, repositoryName } from './repositories.js';
import { restoreCommand } from './restore.js';
import { ABOUT_POINT, listOptions, planOptions, point, volumeName } from '../../../../cli/commands/shared.js';
import { backupRowJson, fileRowJson, versionRowJson } from '../json.js';
import { lines } from '../../../../cli/json/shape.js';
import { orPlan, removedJson } from '../../../../cli/json/common.js';

export const backupCommands: readonly Command[] = [
  ...backupRunCommands,
  withOptions({
    name: 'backup ls',
    summary: 'List the backups in the repositories',
    commonRank: 10,
    examples: ['backup ls --project shop'],
    details:
      'Reads the repositories, so it also shows the backups of volumes that no longer exist. ADDED is what a backup has added to\n' +
      'its repository. A backup of a project is one row; --all shows its parts.',
    arguments: [{ type: { ...volumeName, placeholder: 'VOLUME' }, isOptional: true }],
    options: {
      project: optional(projectName, 'Only those of this Compose project', 'p'),
      repo: optional(repositoryName, 'Only those in this repository'),
      all: flag('Also the parts of a project, and those that are incomplete or marked as incomplete', 'a'),
      why: flag('Show why each backup is kept'),
      ...listOptions('IDs'),
    },
    isReadOnly: true,
    json: lines(backupRowJson),
    load: async () => (await import('../list.js')).listBackups,
  }),
  withOptions({
    name: 'backup browse',
    summary: 'List the files in a backup',
    examples: [
      'backup browse --project shop',
      'backup browse --project shop --at yesterday --path uploads/invoices',
    ],
    details:
      'Lists one directory of the newest backup. Without --path, it lists the top of a volume, or the places of a project.\n' +
      ABOUT_POINT,
    arguments: [{ type: text('VOLUME', volumeName.suggest), isOptional: true }],
    options: {
      project: optional(projectName, 'Read a backup of this Compose project', 'p'),
      repo: optional(repositoryName, 'Read this repository'),
      at: repeated(point, 'Take this backup, or the newest one up to this time'),
      path: optional(
        text('PATH'),
        'List this path: in the volume, or with --project on the host or in a container',
      ),
      ...listOptions('paths'),
    },
    json: lines(fileRowJson),
    load: async () => orCurrentProject(withProjectHint((await import('../files.js')).listFiles)),
  }),
  withOptions({
    name: 'backup find',
    summary: 'List the versions of a file in all snapshots and backups of a project',
    examples: ['backup find --project shop --path uploads/17.txt'],
    details:
      'The newest is first. "backup restore" with --path, --to and the OPTIONS of a row gets that version.',
    options: {
      project: optional(projectName, 'Search this Compose project', 'p'),
      path: optional(text('PATH'), 'The path on the host, or in a container'),
      ...listOptions('IDs'),
    },
    json: lines(versionRowJson),
    load: async () => orCurrentProject((await import('../versions.js')).findVersions),
  }),
  withOptions({
    name: 'backup rm',
    summary: 'Delete backups',
    examples: ['backup rm 1a2b3c4d'],
    details:
      'Takes IDs from "backup ls". That of a project also deletes the backups of its volumes and directories from that run.',
    arguments: [{ type: text('ID'), isRepeated: true }],
    options: {
      repo: optional(repositoryName, 'Look only in this repository'),
      force: flag('Ignore IDs that no backup has', 'f'),
      ...planOptions,
    },
    json: orPlan(removedJson),
    load: async () => (await import('../remove.js')).removeBackups,
  }),
  ...backupWatchCommands,
  restoreCommand,
  ...repositoryCommands,
];
