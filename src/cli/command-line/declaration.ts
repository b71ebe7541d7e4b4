/**
 * How a command is declared. Parsing, help, completion and the tables in docs/command.md all follow from
 * that.
 */
import type { Call, CommonOptions, Run } from '../command.js';
import { always, text, type ValueType } from './values.js';
import type { Shape } from '../json/shape.js';

export interface Command {
  /** The words that the user types, for example `volume ls`. */
  readonly name: string;
  /** Other names that users try. command-table.ts adds Docker's synonyms, such as `list` for `ls`. */
  readonly aliases?: readonly string[];
  /** Another name, after which the first argument is the value of `--project`. */
  readonly projectAlias?: string;
  /** Its place among the common commands, with which the help begins. The others are only in their groups. */
  readonly commonRank?: number;
  /** One line for the list of commands. */
  readonly summary: string;
  /** More lines for the help of this command. */
  readonly details?: string;
  /** Each is the words after `docker openebs`, and may end with a comment. */
  readonly examples: readonly [string, ...string[]];
  readonly arguments?: readonly Argument[];
  readonly options?: OptionTable;
  /** Options that it does not declare count as arguments, for a command that runs another program. */
  readonly passesOptionsOn?: boolean;
  /**
   * Set if the members of the group docker can run the command; a function decides that for each call. It may
   * then call only routes that have `isReadOnly`. All other commands need root.
   */
  readonly isReadOnly?: true | ((call: Call) => boolean);
  /** What `--format json` prints, and what templates can read. Scripts rely on it. */
  readonly json: Shape;
  /**
   * Loads the code only when the command runs, so that the program starts fast. No code has this type, so a
   * declaration must go through `withOptions` or `withoutOptions`, which check it against `json`.
   */
  load(): Promise<Run>;
}

/** Options by the name of their field in `Call.options`. The field `dryRun` is the option `--dry-run`. */
export type OptionTable = Readonly<Record<string, Option<unknown>>>;

/** Declares each field of `Options` with the matching type. */
export type OptionsFor<Options> = { readonly [Field in keyof Options]-?: Option<Options[Field]> };

/** An option whose value the command receives as a `Value`. */
export interface Option<Value> {
  readonly description: string;
  /** The letter of the short form. */
  readonly short?: string | undefined;
  readonly kind: 'flag' | 'optional' | 'required' | 'repeated';
  /** Missing for a flag, which takes no value. */
  readonly type?: ValueType<unknown>;
  /** The value if the user does not give the option. */
  readonly fallback?: Value;
}

/** A word after the name of a command that is not an option. The command finds it in `Call.names`. */
export interface Argument {
  readonly type: ValueType<unknown>;
  readonly isOptional?: boolean;
  /** Only the last argument can be repeated. */
  readonly isRepeated?: boolean;
}

interface Declaration<Options, Json> extends Omit<Command, 'options' | 'isReadOnly' | 'json' | 'load'> {
  readonly isReadOnly?: true | ((call: Call<NoInfer<Options>>) => boolean);
  readonly options: NoInfer<OptionsFor<Options>>;
  readonly json: Shape<Json>;
  load(): Promise<Run<Options, NoInfer<Json>>>;
}

/**
 * Declares a command that has options. The compiler checks that they are exactly those that its code reads,
 * and that its result has each field of its JSON.
 */
export function withOptions<Options, Json>(command: Declaration<Options, Json>): Command {
  // The cast: the parser gives the code the declared options, and the shape decides what is printed.
  return command as unknown as Command;
}

export function withoutOptions<Json>(command: Omit<Declaration<unknown, Json>, 'options'>): Command {
  // The cast: as in `withOptions`.
  return command as unknown as Command;
}

/** What a later service adds to a command. */
export interface Addition<Json> extends Partial<Omit<Command, 'name' | 'json' | 'load'>> {
  /** Gets the shape of the command's JSON, and returns one that also fits the results of the new code. */
  readonly json?: (former: Shape) => Shape<Json>;
  /** Gets the code of the command, and returns the new one. */
  wrap(run: Run): Promise<Run<never, NoInfer<Json>>>;
}

/**
 * Returns a replacement for the command with this name. Its new details come first, and its options are
 * added. Other fields replace those of the command.
 */
export function extend<Json = never>(
  commands: readonly Command[],
  name: string,
  addition: Addition<Json>,
): Command {
  const command = commands.find((one) => one.name === name);
  if (command === undefined) throw new TypeError(`there is no command ${name}`);
  return {
    ...command,
    ...addition,
    details: [addition.details, command.details].filter(Boolean).join('\n'),
    options: { ...command.options, ...addition.options },
    json: addition.json?.(command.json) ?? command.json,
    // The cast: the options and the JSON of both are declared here.
    load: async () => (await addition.wrap(await command.load())) as Run,
  };
}

/** True if this call of the command needs no root. */
export function isReadOnlyCall({ isReadOnly }: Command, call: Call): boolean {
  return isReadOnly === true || isReadOnly?.(call) === true;
}

/** Declares an option without a value. */
export function flag(description: string, short?: string): Option<boolean> {
  return { kind: 'flag', description, short, fallback: false };
}

/** Declares an option that takes a value, and that the user may leave out. */
export function optional<Value>(
  type: ValueType<Value>,
  description: string,
  short?: string,
): Option<Value | undefined> {
  return { kind: 'optional', type, description, short };
}

/** Declares an option that has a default, which is written as the user would type it. The help shows it. */
export function withDefault<Value>(
  type: ValueType<Value>,
  description: string,
  typed: string,
): Option<Value> {
  const fallback = type.parse(typed);
  if (fallback === undefined) throw new TypeError(`the default ${typed} is not ${type.allowed}`);
  return { kind: 'optional', type, description: `${description} (default ${typed})`, fallback };
}

/** Declares an option that the user must give. */
export function required<Value>(type: ValueType<Value>, description: string): Option<Value> {
  return { kind: 'required', type, description };
}

/** Declares an option that the user may give any number of times. */
export function repeated<Value>(
  type: ValueType<Value>,
  description: string,
  short?: string,
): Option<readonly Value[]> {
  return { kind: 'repeated', type, description, short, fallback: [] };
}

/** The options that every command takes, before or after its name. */
export const commonOptions: OptionsFor<CommonOptions> = {
  format: optional(
    text('FORMAT', always(['table', 'json'])),
    "Format the output: table, json, or a template such as '{{.Name}}'",
  ),
  socket: optional(text('PATH'), 'Admin socket of the plugin (default /run/openebs/admin.sock)'),
};

/** The options that the help and completion show for every command. */
export const globalOptions: OptionTable = { ...commonOptions, help: flag('Print usage', 'h') };

/** Returns the long form of an option: `--dry-run` for the field `dryRun`. */
export function longFormOf(field: string): string {
  return `--${field.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
}

/** Returns all forms of an option, for example `-q, --quiet`. */
export function formsOf(field: string, { short }: Option<unknown>): string {
  return short === undefined ? longFormOf(field) : `-${short}, ${longFormOf(field)}`;
}

/** Returns the declaration of the argument at a position, or undefined if the command takes no more. */
export function argumentAt({ arguments: wanted = [] }: Command, index: number): Argument | undefined {
  return wanted[index] ?? wanted.find(({ isRepeated }) => isRepeated);
}
