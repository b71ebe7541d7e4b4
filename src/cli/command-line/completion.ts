/**
 * Shell completion. Docker calls `__complete openebs WORDS... BEGINNING` and expects the format of the
 * library cobra: one candidate per line, optionally a tab and a description, and a last line with a colon and
 * a number whose bits are flags.
 */
import * as commander from 'commander';
import type { AdminClient } from '../../admin/client.js';
import type { CommandTable } from './command-table.js';
import { argumentAt, commonOptions, globalOptions, longFormOf, type OptionTable } from './declaration.js';
import { toCommanderOption } from './parser.js';
import type { ValueType } from './values.js';
import { plain } from '../../lib/text.js';

/** ShellCompDirectiveNoFileComp: the shell suggests no files. */
const NO_FILES = ':4\n';
/** ShellCompDirectiveDefault: the shell suggests files. */
const FILES = ':0\n';

type Admin = Pick<AdminClient, 'get'>;
type Candidate = readonly [text: string, description: string];

/**
 * Returns the candidates for the last word, in the format of cobra.
 * @param typed all typed words; the last one is unfinished and may be empty
 */
export async function complete(table: CommandTable, typed: readonly string[], admin: Admin): Promise<string> {
  const beginning = typed.at(-1) ?? '';
  const candidates = await candidatesFor(table, typed.slice(0, -1), beginning, admin);
  if (candidates === 'files') return FILES;
  const lines = candidates
    // The shell would print the control characters of a name.
    .filter(([text]) => text.startsWith(beginning) && text === plain(text))
    .map(([text, description]) => (description === '' ? `${text}\n` : `${text}\t${plain(description)}\n`));
  return lines.join('') + NO_FILES;
}

/** Returns the value of `--socket` in a command line that may be incomplete. */
export function socketOf(typed: readonly string[]): string | undefined {
  const { socket } = takeOptions(commonOptions, typed).values;
  return typeof socket === 'string' && socket !== '' ? socket : undefined;
}

async function candidatesFor(
  table: CommandTable,
  typed: readonly string[],
  beginning: string,
  admin: Admin,
): Promise<readonly Candidate[] | 'files'> {
  const line = takeOptions(commonOptions, typed).rest;
  const words = commandWordsOf(table, line);
  const command = table.find(words);
  const options = { ...command?.options, ...globalOptions };
  const open = typeOfValueAfter(typed.at(-1), options);
  if (open !== undefined) return open === commonOptions.socket.type ? 'files' : valuesFor(open, admin);
  const given = takeOptions(options, line.slice(words.length)).rest.filter((word) => !word.startsWith('-'));
  const subcommands = given.length === 0 ? subcommandsAfter(table, words) : [];
  if (command === undefined) return subcommands;
  if (beginning.startsWith('-'))
    return Object.entries(options).map(([field, { description }]) => [longFormOf(field), description]);
  const values = await valuesFor(argumentAt(command, given.length)?.type, admin);
  return [...subcommands, ...values.filter(([text]) => !given.includes(text))];
}

interface SplitLine {
  readonly values: Readonly<Record<string, unknown>>;
  /** The words that are not among these options or their values. */
  readonly rest: readonly string[];
}

/** Takes some options out of a line, without checking their values. */
function takeOptions(options: OptionTable, typed: readonly string[]): SplitLine {
  const parser = new commander.Command();
  for (const [field, option] of Object.entries(options)) parser.addOption(toCommanderOption(field, option));
  // The empty word is the value of an option at the end of the line, which commander would otherwise reject.
  const { operands, unknown } = parser.parseOptions([...typed, '']);
  return { values: parser.opts(), rest: [...operands, ...unknown].filter((word) => word !== '') };
}

/** Returns the words at the start of a line that name a command or a group. */
function commandWordsOf(table: CommandTable, line: readonly string[]): readonly string[] {
  const end = line.findIndex((word, index) => !table.acceptedWordsAfter(line.slice(0, index)).includes(word));
  return end < 0 ? line : line.slice(0, end);
}

function typeOfValueAfter(word: string | undefined, options: OptionTable): ValueType<unknown> | undefined {
  const found = Object.entries(options).find(
    ([field, { short }]) => word === longFormOf(field) || (short !== undefined && word === `-${short}`),
  );
  return found?.[1].type;
}

function subcommandsAfter(table: CommandTable, words: readonly string[]): Candidate[] {
  return table.wordsAfter(words).map((word) => {
    const longer = [...words, word];
    const isGroup = table.wordsAfter(longer).length > 0;
    return [word, isGroup ? '' : (table.find(longer)?.summary ?? '')];
  });
}

/** Returns no names if the plugin fails, because an error message would disturb the command line. */
async function valuesFor(type: ValueType<unknown> | undefined, admin: Admin): Promise<Candidate[]> {
  const texts = (await type?.suggest?.(admin).catch(() => [])) ?? [];
  return texts.map((text) => [text, '']);
}
