/** Collects the commands. To add a group, declare it in a file of this folder and name it in a section. */
import type { Command } from '../command-line/declaration.js';
import { backupCommands } from '../../services/backups/cli/commands/all.js';
import { healthCommands } from './health.js';
import { projectImport, volumeImport } from '../../services/imports/cli/commands.js';
import { maintenanceCommands } from './maintenance.js';
import { membershipCommands } from './membership.js';
import { nodeCommands } from './nodes.js';
import { operationCommands } from './operations.js';
import { poolCommands } from './pools.js';
import { projectCommands } from '../../services/projects/cli/commands.js';
import { scheduleCommands } from './schedule.js';
import { setupCommands } from './setup.js';
import { snapshotCommands } from '../../services/snapshots/cli/commands.js';
import { volumeCommands } from './volumes.js';

/** The commands under one heading of the help. */
export interface Section {
  readonly title: string;
  readonly commands: readonly Command[];
}

/** The sections of the help, in the order in which users need them. */
export const sections: readonly Section[] = [
  {
    title: 'Volumes',
    commands: [...volumeCommands, volumeImport, ...poolCommands, ...operationCommands, ...scheduleCommands],
  },
  { title: 'Undo', commands: [...projectCommands, projectImport, ...snapshotCommands] },
  { title: 'Backups', commands: backupCommands },
  { title: 'Health', commands: healthCommands },
  { title: 'Hosts', commands: [...nodeCommands, ...membershipCommands] },
  { title: 'Cluster maintenance', commands: maintenanceCommands },
  { title: 'Other commands', commands: setupCommands },
];

/** All commands, in the order of the help. */
export const commands: readonly Command[] = sections.flatMap((section) => section.commands);
