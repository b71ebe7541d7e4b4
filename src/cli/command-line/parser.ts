/**
 * Reads the command line with commander, which gets one subcommand for each word in the name of a command.
 */
import * as commander from 'commander';
import { few, nearest, quote } from '../../lib/text.js';
import { type Call, exitCodes, Failure, type LoadedCommand } from '../command.js';
import type { CommandTable } from './command-table.js';
import {
  argumentAt,
  type Command,
  commonOptions,
  formsOf,
  globalOptions,
  longFormOf,
  type Option,
  type OptionTable,
} from './declaration.js';
import { helpOf } from './help.js';
import type { ValueType } from './values.js';

/** What a command line asks for. */
export type Parsed =
  | { readonly kind: 'help'; readonly text: string }
  | { readonly kind: 'call'; readonly command: Command; readonly call: Call };

/** Commands of `docker volume` that users also try here. */
const DOCKER_VOLUME_COMMANDS = ['create', 'prune'];

/** Words that users try, for which the most similar command would be the wrong one. */
const INTENTS = new Map([
  ['undo', 'to undo an update, run: sudo docker openebs snapshot rollback --project NAME'],
  ['uninstall', 'to remove the plugin, run: sudo /var/lib/openebs-cli/uninstall.sh'],
  ['upgrade', 'to upgrade the plugin, use "docker plugin upgrade", or install.sh of the new release'],
]);

/** Other names that users try for options. The help does not show them. */
const OPTION_SYNONYMS: Readonly<Record<string, readonly string[]>> = {
  host: ['--node', '--nodes'],
  at: ['--id'],
};

/**
 * Finds the command that the arguments name, and checks and converts its options.
 * @throws Failure `usage` that says what is allowed
 */
export function parseCommandLine(table: CommandTable, args: readonly string[]): Parsed {
  let parsed: Parsed = { kind: 'help', text: '' };
  const program = new Subcommand(table, args, [], (result) => {
    parsed = result;
  });
  try {
    program.parse(args, { from: 'user' });
  } catch (reason) {
    // After the help, commander throws where it would otherwise end the process.
    if (!(reason instanceof commander.CommanderError && reason.code === 'commander.helpDisplayed'))
      throw reason;
  }
  return parsed;
}

/** See `CommandContext.loadCommand`. */
export async function loadCommand(table: CommandTable, words: readonly string[]): Promise<LoadedCommand> {
  const parsed = parseCommandLine(table, words);
  if (parsed.kind === 'help') throw new Failure(exitCodes.usage, `${words.join(' ')} is no complete command`);
  const run = await parsed.command.load();
  return (context) => run(parsed.call, context);
}

/** Translates the declaration of an option for commander. The result accepts any value. */
export function toCommanderOption(field: string, option: Option<unknown>): commander.Option {
  const value = option.type === undefined ? '' : ' <value>';
  const translated = new commander.Option(formsOf(field, option) + value);
  // Commander would take `--no-pull` for the opposite of an option `--pull`.
  return Object.assign(translated, { negate: false });
}

/** The program, a group of commands such as `volume`, or a command, with the typed ones below it. */
class Subcommand extends commander.Command {
  readonly #table: CommandTable;
  readonly #words: readonly string[];
  readonly #declared: Command | undefined;
  /** True if the user has typed the `projectAlias` of the command. */
  readonly #startsWithProject: boolean;

  constructor(
    table: CommandTable,
    typed: readonly string[],
    words: readonly string[],
    finish: (parsed: Parsed) => void,
  ) {
    super(words.at(-1));
    const declared = table.find(words);
    this.#table = table;
    this.#declared = declared;
    this.#words = declared?.name.split(' ') ?? words;
    this.#startsWithProject = declared?.projectAlias === words.join(' ');
    this.exitOverride().allowExcessArguments();
    this.configureOutput({
      writeOut: (text) => {
        finish({ kind: 'help', text });
      },
    });
    // Commander recognizes the options of the program anywhere in the line.
    if (words.length === 0) this.#addOptions(commonOptions);
    if (declared === undefined) this.helpOption(false);
    else this.#addOptions(declared.options ?? {});
    this.action(() => {
      finish(
        declared === undefined
          ? this.#readGroup()
          : { kind: 'call', command: declared, call: this.#readCall(declared) },
      );
    });
    // With all their spellings there are hundreds of commands, which would slow down each start.
    for (const word of table.acceptedWordsAfter(words).filter((one) => typed.includes(one)))
      this.addCommand(new Subcommand(table, typed, [...words, word], finish));
  }

  override parseOptions(args: string[]): commander.ParseOptionsResult {
    const synonyms = Object.keys(this.#declared?.options ?? {}).flatMap((field) =>
      (OPTION_SYNONYMS[field] ?? []).map((synonym) => [synonym, longFormOf(field)] as const),
    );
    const longForms = new Map(synonyms);
    return super.parseOptions(
      args.map((arg) => arg.replace(/^--\w+(?==|$)/, (one) => longForms.get(one) ?? one)),
    );
  }

  override helpInformation(): string {
    return helpOf(this.#table, this.#words);
  }

  // Commander calls the next three methods to report wrong usage. Its types do not list them, so tests check
  // each message.

  unknownOption(typed: string): void {
    // A group reports the first wrong word itself, which is more often a command than an option.
    if (this.#declared === undefined || this.#declared.passesOptionsOn === true) return;
    const [given = ''] = typed.split('=');
    const known = Object.keys({ ...this.#declared.options, ...globalOptions }).map(longFormOf);
    if (known.includes(given)) throw this.#usage(`${given} takes no value`);
    throw this.#unknown(
      'option',
      given,
      known.map((form) => form.slice('--'.length)),
    );
  }

  optionMissingArgument(option: commander.Option): never {
    throw this.#usage(`--${option.name()} needs a value: ${this.#placeholderOf(option)}`);
  }

  missingMandatoryOptionValue(option: commander.Option): never {
    throw this.#usage(`${this.#words.join(' ')} needs --${option.name()} ${this.#placeholderOf(option)}`);
  }

  #placeholderOf(option: commander.Option): string {
    const options = { ...this.#declared?.options, ...globalOptions };
    return options[option.attributeName()]?.type?.placeholder ?? '';
  }

  #addOptions(options: OptionTable): void {
    for (const [field, declared] of Object.entries(options)) {
      const { kind, type } = declared;
      const option = toCommanderOption(field, declared).makeOptionMandatory(kind === 'required');
      if (type !== undefined)
        option.argParser((typed: string, previous: unknown) => {
          if (typed === '') this.optionMissingArgument(option);
          const value = this.#convert(type, typed, longFormOf(field));
          if (kind === 'repeated') return [...((previous ?? []) as readonly unknown[]), value];
          if (previous !== undefined) throw this.#usage(`${longFormOf(field)} is given more than once`);
          return value;
        });
      this.addOption(option);
    }
  }

  #convert(type: ValueType<unknown>, typed: string, label: string): unknown {
    const value = type.parse(typed);
    if (value === undefined) throw this.#usage(`invalid ${label} ${quote(typed)}: use ${type.allowed}`);
    return value;
  }

  #readCall(command: Command): Call {
    const { name, arguments: wanted = [], options = {} } = command;
    if (this.#startsWithProject && this.args.length > 0) this.setOptionValue('project', this.args.shift());
    const needed = wanted.filter(({ isOptional }) => isOptional !== true);
    if (this.args.length < needed.length)
      throw this.#usage(`${name} needs ${needed.map(({ type }) => type.placeholder).join(' ')}`);
    for (const [index, typed] of this.args.entries()) {
      const argument = argumentAt(command, index);
      if (argument === undefined) throw this.#usage(`unexpected argument ${quote(typed)}`);
      this.#convert(argument.type, typed, 'argument');
    }
    const fallbacks = Object.entries(options).map(([field, { fallback }]) => [field, fallback] as const);
    return { names: this.args, options: { ...Object.fromEntries(fallbacks), ...this.optsWithGlobals() } };
  }

  /** Handles a line that names no command of this group: it asks for help, or it is wrong. */
  #readGroup(): Parsed {
    const words = this.#words;
    const [first = '--help', ...more] = this.args;
    if (first === '--help' || first === '-h') return { kind: 'help', text: this.helpInformation() };
    if (first === 'help') return parseCommandLine(this.#table, [...words, ...more, '--help']);
    if (first === '--version' && words.length === 0) return parseCommandLine(this.#table, ['version']);
    if (words.join(' ') === 'volume' && DOCKER_VOLUME_COMMANDS.includes(first))
      throw this.#usage(`use Docker's own command instead: docker volume ${first}`);
    const intent = words.length === 0 || first === 'undo' ? INTENTS.get(first) : undefined;
    if (intent !== undefined) throw this.#usage(`unknown command ${quote(first)}; ${intent}`);
    const withVerb =
      words.length === 0 ? this.#table.commands.filter(({ name }) => name.endsWith(` ${first}`)) : [];
    if (withVerb.length > 0)
      throw this.#usage(
        `unknown command ${quote(first)}; did you mean ${few(
          withVerb.map(({ name }) => name),
          5,
        )}?`,
      );
    throw this.#unknown(first.startsWith('-') ? 'option' : 'command', first, this.#table.wordsAfter(words));
  }

  #unknown(what: 'option' | 'command', given: string, known: readonly string[]): Failure {
    const [, dashes = '', name = ''] = /^(-*)(.*)$/s.exec(given) ?? [];
    const similar = nearest(name, known);
    const hint = similar === undefined ? '' : `; did you mean ${dashes}${similar}?`;
    return this.#usage(`unknown ${what} ${quote(given)}${hint}`);
  }

  #usage(text: string): Failure {
    return new Failure(
      exitCodes.usage,
      `${text} (see ${['docker openebs', ...this.#words, '--help'].join(' ')})`,
    );
  }
}
