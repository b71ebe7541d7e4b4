/** Collects the commands. Those of the core are declared in the files of this folder. */
import { CommandTable } from '../command-line/command-table.js';
import type { Command } from '../command-line/declaration.js';
import type { CliExtension } from '../extension.js';
import { healthCommands } from './health.js';
import { hostCommands } from './hosts.js';
import { maintenanceCommands } from './maintenance.js';
import { membershipCommands } from './membership.js';
import { notifyCommands } from './notify.js';
import { operationCommands } from './operations.js';
import { placementCommands } from './placement.js';
import { poolCommands } from './pools.js';
import { setupCommands } from './setup.js';
import { volumeCommands } from './volumes.js';

const GROUPS = {
  cluster: 'Connect hosts, and maintain their cluster',
  host: 'List, drain and remove hosts',
  notify: 'Send problems to ntfy, Discord, Slack, healthchecks.io or a webhook',
  operation: 'List and cancel long work',
  placement: 'Choose the host of new volumes',
  pool: 'Manage the disks that store volumes',
  volume: 'Manage volumes and the trash',
};

/** Returns the commands of the core and of the services. */
export function commandTableOf(extensions: readonly CliExtension[]): CommandTable {
  const commands = [
    ...volumeCommands(extensions),
    ...healthCommands(extensions.flatMap((extension) => Object.keys(extension.eventNames ?? {}))),
    ...hostCommands,
    ...maintenanceCommands,
    ...membershipCommands,
    ...notifyCommands,
    ...operationCommands,
    ...placementCommands,
    ...poolCommands,
    ...setupCommands,
    ...extensions.flatMap((extension) => extension.commands ?? []),
  ];
  const replacements = extensions.flatMap((extension) => extension.replacements ?? []);
  const replace = (command: Command) => replacements.findLast(({ name }) => name === command.name) ?? command;
  const groups = Object.fromEntries(
    extensions.flatMap((extension) => Object.entries(extension.groups ?? {})),
  );
  return new CommandTable(commands.map(replace), { ...GROUPS, ...groups });
}
