/**
 * Lays out the help as docker does. The layout of commander would list only the first word of each command.
 */
import { facts } from '../output/table.js';
import { beginsWith, type CommandTable } from './command-table.js';
import {
  type Argument,
  type Command,
  formsOf,
  globalOptions,
  longFormOf,
  type Option,
  type OptionTable,
} from './declaration.js';

const DOCKER_COMMANDS = `Docker's own commands create volumes and run containers:\n${facts([
  ['  docker volume create -d openebs -o size=10G NAME', 'Create a volume'],
  ['  docker --context openebs ps', 'Use all hosts as one engine (needs the setting CLUSTER_API=on)'],
])}`;

/** Returns the help of a command, of a group such as `volume`, or of all commands if `words` is empty. */
export function helpOf(table: CommandTable, words: readonly string[]): string {
  const command = table.find(words);
  return command === undefined ? helpOfGroup(table, words) : helpOfCommand(command);
}

/** Returns how a command is called, for example `volume inspect [OPTIONS] NAME...`. */
export function usageOf({ name, arguments: wanted = [], options }: Command): string {
  const requiredOptions = Object.entries(options ?? {})
    .filter(([, { kind }]) => kind === 'required')
    .map(([field, option]) => longFormOf(field) + valueOf(option));
  return [name, ...requiredOptions, ...(options ? ['[OPTIONS]'] : []), ...wanted.map(termOfArgument)].join(
    ' ',
  );
}

/** Returns how an option is written, for example `-f, --filter KEY=VALUE...`. */
export function termOfOption(field: string, option: Option<unknown>): string {
  return formsOf(field, option) + valueOf(option);
}

function valueOf({ kind, type }: Option<unknown>): string {
  return type === undefined ? '' : ` ${type.placeholder}${kind === 'repeated' ? '...' : ''}`;
}

function termOfArgument({ type, isOptional, isRepeated }: Argument): string {
  const term = isRepeated === true ? `${type.placeholder}...` : type.placeholder;
  return isOptional === true ? `[${term}]` : term;
}

function helpOfGroup({ sections }: CommandTable, words: readonly string[]): string {
  const lists = sections.flatMap(({ title, commands }) => {
    const shown = commands.filter(({ name }) => beginsWith(name, words));
    return shown.length === 0 ? [] : [`${title}:\n${commandRows(shown)}`];
  });
  const usage = ['docker openebs', ...words, 'COMMAND'].join(' ');
  return [
    `Usage:  ${usage}\n\nManage volumes, nodes and the cluster of the volume driver openebs\n`,
    ...(words.length === 0 || words[0] === 'volume' ? [DOCKER_COMMANDS] : []),
    ...lists,
    `Global options:\n${optionRows(globalOptions)}`,
    'The members of the group docker can run status, doctor, events, ls and inspect. Changes need sudo.\n',
    'Exit codes: 0 success, 1 failed or not found, 2 wrong usage, 3 the plugin does not answer, or no permission\n',
    `Run '${usage} --help' for more information on a command.\n`,
  ].join('\n');
}

function helpOfCommand(command: Command): string {
  const { summary, details, options } = command;
  return [
    `Usage:  docker openebs ${usageOf(command)}\n\n${summary}\n`,
    ...(details === undefined ? [] : [`${details}\n`]),
    `Options:\n${optionRows({ ...options, ...globalOptions })}`,
  ].join('\n');
}

function commandRows(commands: readonly Command[]): string {
  return facts(
    commands.map(({ name, alias, summary }) => [
      `  ${name}`,
      alias === undefined ? summary : `${summary} (alias: ${alias})`,
    ]),
  );
}

function optionRows(options: OptionTable): string {
  return facts(
    Object.entries(options).map(([field, option]) => {
      const indent = option.short === undefined ? '      ' : '  ';
      return [indent + termOfOption(field, option), option.description];
    }),
  );
}
