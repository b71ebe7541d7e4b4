/**
 * Collects the commands. A group of the core is declared in a file of this folder, and named in a section.
 */
import { CommandTable } from '../command-line/command-table.js';
import type { Command } from '../command-line/declaration.js';
import type { CliExtension, CommandGroup } from '../extension.js';
import { healthCommands } from './health.js';
import { maintenanceCommands } from './maintenance.js';
import { membershipCommands } from './membership.js';
import { nodeCommands } from './nodes.js';
import { operationCommands } from './operations.js';
import { poolCommands } from './pools.js';
import { scheduleCommands } from './schedule.js';
import { setupCommands } from './setup.js';
import { volumeCommands } from './volumes.js';

/** Returns the commands of the core and of the services, in the order in which users need them. */
export function commandTableOf(extensions: readonly CliExtension[]): CommandTable {
  const eventTypes = extensions.flatMap((extension) => extension.eventTypes ?? []);
  const changeable = extensions.flatMap((extension) => extension.changeableOptions ?? []);
  const first = new Map<string, readonly Command[]>([
    ['Volumes', [...volumeCommands(changeable), ...poolCommands, ...operationCommands, ...scheduleCommands]],
  ]);
  const later = new Map<string, readonly Command[]>([
    ['Health', healthCommands(eventTypes)],
    ['Hosts', [...nodeCommands, ...membershipCommands]],
    ['Cluster maintenance', maintenanceCommands],
    ['Other commands', setupCommands],
  ]);
  for (const group of extensions.flatMap((extension) => extension.commands ?? [])) {
    const part = later.has(group.section) ? later : first;
    part.set(group.section, insert(group, part.get(group.section) ?? []));
  }
  const replacements = extensions.flatMap((extension) => extension.replacements ?? []);
  const replace = (command: Command) => replacements.findLast(({ name }) => name === command.name) ?? command;
  return new CommandTable(
    [...first, ...later].map(([title, commands]) => ({ title, commands: commands.map(replace) })),
  );
}

function insert({ before, commands }: CommandGroup, section: readonly Command[]): Command[] {
  const index = section.findIndex(({ name }) => name === before);
  return section.toSpliced(index < 0 ? section.length : index, 0, ...commands);
}
