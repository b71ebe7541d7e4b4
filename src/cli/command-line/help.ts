/**
 * Lays out the help as docker does. The layout of commander would list only the first word of each command.
 */
import { facts } from '../output/table.js';
import type { CommandTable } from './command-table.js';
import {
  type Argument,
  type Command,
  formsOf,
  globalOptions,
  longFormOf,
  type Option,
  type OptionTable,
} from './declaration.js';

const CREATE_VOLUME = 'To create a volume: docker volume create -d openebs -o size=10G NAME\n';

/** Returns the help of a command, of a group such as `volume`, or of all commands if `words` is empty. */
export function helpOf(table: CommandTable, words: readonly string[]): string {
  const command = table.find(words);
  if (command) return helpOfCommand(table, command);
  return words.length === 0 ? helpOfProgram(table) : helpOfGroup(table, words);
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

function helpOfProgram({ commands, groups }: CommandTable): string {
  const common = commands
    .filter(({ commonRank }) => commonRank !== undefined)
    .toSorted((one, other) => (one.commonRank ?? 0) - (other.commonRank ?? 0));
  const others = commands
    .filter((command) => !common.includes(command) && !Object.hasOwn(groups, groupOf(command)))
    .map(({ name }) => name);
  // `localeCompare` would load tables that take as long as all the rest of the help.
  const groupRows = Object.entries(groups)
    .toSorted(([one], [other]) => (one < other ? -1 : 1))
    .map(([word, summary]) => [`  ${word}`, summary] as const);
  return [
    'Usage:  docker openebs COMMAND\n',
    `Common commands:\n${commandRows(common)}`,
    `Groups of commands:\n${facts(groupRows)}`,
    `Others: ${others.join(', ')}\n`,
    `${CREATE_VOLUME}Changes need sudo. Add --help to a group or a command for its options and examples.\n`,
  ].join('\n');
}

function groupOf({ name }: Command): string {
  return name.split(' ')[0] ?? '';
}

function helpOfGroup(table: CommandTable, words: readonly string[]): string {
  const commands = table.commandsOf(words);
  const usage = ['docker openebs', ...words, 'COMMAND'].join(' ');
  return [
    `Usage:  ${usage}\n`,
    `Commands:\n${commandRows(commands)}`,
    `${words[0] === 'volume' ? CREATE_VOLUME : ''}Add --help to a command for its options and examples.\n`,
  ].join('\n');
}

function helpOfCommand(table: CommandTable, command: Command): string {
  const { name, summary, details = '', examples, isReadOnly, options } = command;
  const sudo = isReadOnly === true ? '' : 'sudo ';
  const longer = table.commandsOf(name.split(' ')).filter((other) => other !== command);
  return [
    `Usage:  docker openebs ${usageOf(command)}\n\n${summary}\n`,
    ...(details === '' ? [] : [`${details}\n`]),
    `Examples:\n${examples.map((line) => `  ${sudo}docker openebs ${line}\n`).join('')}`,
    `Options:\n${optionRows({ ...options, ...globalOptions })}`,
    ...(longer.length === 0 ? [] : [`Commands:\n${commandRows(longer)}`]),
  ].join('\n');
}

function commandRows(commands: readonly Command[]): string {
  return facts(commands.map(({ name, summary }) => [`  ${name}`, summary]));
}

function optionRows(options: OptionTable): string {
  return facts(
    Object.entries(options).map(([field, option]) => {
      const indent = option.short === undefined ? '      ' : '  ';
      return [indent + termOfOption(field, option), option.description];
    }),
  );
}
