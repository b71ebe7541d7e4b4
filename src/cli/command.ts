/** What the code of a command gets, and what it returns or throws. */
import type { AdminClient } from '../admin/client.js';
import type { Finding } from '../lib/finding.js';
import { type Lines, messageOf } from '../lib/text.js';
import type { Query } from './dashboard/messages.js';
import type { Api } from './dashboard/part.js';
import { type Colour, PROGRESS_MARK, type Screen } from './output/screen.js';
import type { ServiceViews } from './service-views.js';

/**
 * The code of a command. `Options` has a field for each of its own options: see command-line/declaration.ts.
 * `Json` is what the shape in its declaration accepts. Without it, the code can only pass on the output of
 * another command.
 */
export type Run<Options = unknown, Json = never> = (
  call: Call<Options>,
  context: CommandContext,
) => Promise<Output<Json>>;

/** What the user has typed after the name of a command. */
export interface Call<Options = unknown> {
  /** The arguments that are not options. */
  readonly names: readonly string[];
  readonly options: Options & CommonOptions;
}

/** The options that every command takes. */
export interface CommonOptions {
  readonly format?: string | undefined;
  readonly socket?: string | undefined;
}

/** What a command prints at its end. */
export interface Output<Json = unknown> {
  /** The output for people. Build it with output/table.ts if it contains foreign text. */
  readonly text: string;
  /** Replaces a `text` that is only a name, if a person reads the output. Scripts get the name. */
  readonly sentence?: string;
  /** Returns the colour of a line of `text` at a terminal. */
  readonly colourOf?: (line: string) => Colour | undefined;
  /** The output for programs. JSON and templates get only the fields that the command declares. */
  readonly document: Json;
  /** Without `--format`, the command prints JSON instead of `text`. */
  readonly prefersJson?: boolean;
  /** Lines for standard error, printed after the output. */
  readonly notes?: readonly string[];
  /** Replaces "nothing was changed" after a dry run for which that is untrue. */
  readonly dryRunNote?: string | undefined;
  /** If it is missing, the command has succeeded. */
  readonly exitCode?: ExitCode;
}

export interface Input {
  /** True if the command can ask a person. */
  readonly isTerminal: boolean;
  /** Resolves to the first line without its line break, or null if there is none. */
  readLine(): Promise<string | null>;
}

/** The process that runs a command. */
export interface ProcessContext {
  /** Version of `docker openebs`. */
  readonly version: string;
  /** The commit that it was built from. Missing if the build did not know it. */
  readonly commit?: string | undefined;
  readonly isRoot: boolean;
  /** Who has typed `sudo`. Missing without it. */
  readonly sudoUser?: { readonly uid: number; readonly gid: number } | undefined;
  readonly input: Input;
  /** True if both outputs go to a terminal, where results must look different from progress. */
  readonly isOnScreen?: boolean;
  /** Missing unless that terminal can redraw a line. */
  readonly screen?: Screen | undefined;
  /**
   * Writes one line to standard error: progress, or a question. A line break anywhere but at its end is
   * escaped: use `printLines` for several lines.
   */
  printError(text: string): void;
  /** Writes to standard output while the command runs. Resolves when the reader of the output keeps up. */
  print(text: string): Promise<void> | void;
}

/** The Docker engine that the docker command uses. */
export interface EngineClient {
  /** Its address, for example `unix:///var/run/docker.sock`. */
  readonly endpoint: string;
  /** The path of its socket on this host; null if the endpoint is not a unix socket. */
  readonly socketPath: string | null;
  /** Sends a GET request and parses the answer. Rejects with an error of node:http or with a Failure. */
  ask(path: string): Promise<unknown>;
}

/** Everything that a command can use besides its arguments. */
export interface CommandContext extends ProcessContext {
  readonly admin: AdminClient;
  /** The engine that the docker command uses. */
  readonly engine: EngineClient;
  /** True if the user has chosen the socket for the whole cluster. `engine` is then that of this host. */
  readonly usesAllHosts?: boolean;
  /** Directory of the docker command's configuration. */
  readonly dockerConfig: string;
  /** The variables that the programs of this command inherit. */
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly services: readonly (ServiceViews & ServiceActions)[];
  /**
   * Loads another command by the words after `docker openebs`.
   * @throws Failure for an invalid argument
   */
  readonly loadCommand: (words: readonly string[]) => Promise<LoadedCommand>;
}

export type LoadedCommand = (context: CommandContext) => Promise<Output>;

/** What a service does within a command of another one, or of the core. */
export interface ServiceActions {
  /**
   * Asks a person for what a project lacks that is about to be protected.
   * @param options those of its protection
   */
  readonly offerBeforeProtect?: (
    context: CommandContext,
    options: Readonly<Record<string, string>>,
  ) => Promise<void>;
  /** The commands that the dashboard can run, by the name in a `RunButton`. Each must ask before a change. */
  readonly pageCommands?: Readonly<Record<string, PageCommand>>;
  /** Its commands that the dashboard offers as buttons, if they are the remedy of a problem. */
  readonly remedyKinds?: readonly RemedyKind[];
  /** Handlers of the dashboard that follow an operation, as a command does. */
  readonly createPageApi?: (context: CommandContext) => Api;
}

export type PageCommand = (query: Query, context: CommandContext) => Promise<Output>;

/** A command that the dashboard may run if it is a remedy: see dashboard/remedy-buttons.ts. */
export interface RemedyKind {
  readonly label: string;
  /** The words after `docker`, up to the first argument. */
  readonly command: string;
  /** The options that the remedy may have. `-o` is listed with its value. */
  readonly options?: readonly string[];
  /** What it does, for the question before it runs. Null: the command shows its own plan, and asks. */
  readonly plan: string | null;
  /**
   * Only for a command that also works for another host.
   * @throws Failure unless it would reach that host
   */
  readonly requireHost?: (context: CommandContext, finding: Finding, host: string) => Promise<unknown>;
}

/** The exit codes of the program, which the help lists. */
export const exitCodes = {
  ok: 0,
  /** The command failed, or an object does not exist. */
  failed: 1,
  usage: 2,
  /** The plugin does not answer. */
  unreachable: 3,
} as const;
export type ExitCode = (typeof exitCodes)[keyof typeof exitCodes];

/** Ends a command. The message names the object, the cause and the remedy. */
export class Failure extends Error {
  readonly exitCode: ExitCode;

  constructor(exitCode: ExitCode, message: Lines, options?: { cause?: unknown }) {
    super(messageOf(message, options?.cause instanceof Failure ? options.cause.message : ''), options);
    this.name = 'Failure';
    this.exitCode = exitCode;
  }
}

/** The object that the user has named does not exist. */
export class NotFound extends Failure {
  constructor(message: Lines) {
    super(exitCodes.failed, message);
  }
}

/** Writes lines to standard error: a list, or the result of a function of output/table.ts. */
export function printLines(context: Pick<ProcessContext, 'printError'>, lines: Lines): void {
  const all = typeof lines === 'string' ? lines.split('\n').slice(0, -1) : lines;
  for (const line of all) context.printError(`${line}\n`);
}

/** Says on standard error what the command is doing. */
export function printProgress(
  context: Pick<ProcessContext, 'isOnScreen' | 'printError'>,
  text: string,
): void {
  context.printError(`${context.isOnScreen === true ? PROGRESS_MARK : ''}${text}\n`);
}

/** The user may not use the socket or the route that the command needs. */
export class NoPermission extends Failure {
  constructor(message: Lines) {
    super(exitCodes.unreachable, message);
  }
}
