/** Generates the help from the table of commands. */
import type { Command, OptionTexts } from '../command.js';
import { commonOptions } from '../commands.js';
import { facts } from '../output/table.js';
import { commandsBelow, findCommand, wordsOf } from './arguments.js';

/** Help of a command, of a group such as `volume`, or of all commands if `words` is empty. */
export function helpOf(words: readonly string[]): string {
  const { command } = findCommand(words);
  return command === null ? helpOfGroup(words) : helpOfCommand(command);
}

/** A command stands in the first section that has it, or the start of it. */
const sections: Readonly<Record<string, readonly string[]>> = {
  Volumes: ['volume', 'schedule'],
  Health: ['cluster status', 'doctor', 'logs', 'events'],
  Hosts: [
    'node',
    'context',
    'cluster init',
    'cluster join',
    'cluster token',
    'cluster leave',
    'cluster remove-node',
  ],
  'Cluster upkeep': ['cluster'],
  'Other commands': [''],
};

const DOCKER_COMMANDS = `Docker's own commands create volumes and run containers:\n${facts([
  ['  docker volume create -d openebs -o size=10G NAME', 'Create a volume'],
  ['  docker --context openebs ps', 'Use all hosts as one engine (needs the setting CLUSTER_API=on)'],
])}`;

function sectionOf(command: Command): string | undefined {
  const name = wordsOf(command).join(' ');
  return Object.entries(sections).find(([, starts]) => starts.some((start) => name.startsWith(start)))?.[0];
}

function commandRows(commands: readonly Command[]): string {
  return facts(
    commands.map((command) => {
      const alias = command.alias === undefined ? '' : ` (alias: ${command.alias})`;
      return [`  ${wordsOf(command).join(' ')}`, command.summary + alias];
    }),
  );
}

function helpOfGroup(words: readonly string[]): string {
  const bySection = Map.groupBy(commandsBelow(words), sectionOf);
  const lists = Object.keys(sections).flatMap((title) => {
    const commands = bySection.get(title);
    return commands ? [`${title}:\n${commandRows(commands)}`] : [];
  });
  const usage = ['docker openebs', ...words, 'COMMAND'].join(' ');
  return [
    `Usage:  ${usage}\n\nManage volumes, nodes and the cluster of the volume driver openebs\n`,
    ...(words.length === 0 || words[0] === 'volume' ? [DOCKER_COMMANDS] : []),
    ...lists,
    `Global options:\n${optionRows(commonOptions)}`,
    'Exit codes: 0 success, 1 failed or not found, 2 wrong usage, 3 the plugin does not answer\n',
    `Run '${usage} --help' for more information on a command.\n`,
  ].join('\n');
}

function helpOfCommand({ usage, summary, details, options }: Command): string {
  return [
    `Usage:  docker openebs ${usage}\n\n${summary}\n`,
    ...(details === undefined ? [] : [`${details}\n`]),
    `Options:\n${optionRows({ ...options, ...commonOptions })}`,
  ].join('\n');
}

function optionRows(options: OptionTexts): string {
  return facts(
    Object.entries(options).map(([name, meaning]) => [
      name.startsWith('--') ? `      ${name}` : `  ${name}`,
      meaning,
    ]),
  );
}
