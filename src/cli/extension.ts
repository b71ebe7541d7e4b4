/** What a service adds to the command. Its cli/index.ts exports this. */
import type { Command } from './command-line/declaration.js';
import type { DockerGlobals } from './command-line/docker-globals.js';
import type { CommandContext, ExitCode, ProcessContext } from './command.js';
import type { ServiceViews } from './service-views.js';

/**
 * Each start of the command loads this object, so keep it small: a command loads its code only when it runs.
 */
export interface CliExtension extends ServiceViews {
  readonly commands?: readonly Command[];
  /** The summary of each new group in the help, by the first word of its commands. */
  readonly groups?: Readonly<Record<string, string>>;
  /** Each takes the place of the command with its name, to add options or output to it. */
  readonly replacements?: readonly Command[];
  /** Commands for other programs, by their first word. They parse their own arguments, and have no help. */
  readonly hiddenCommands?: Readonly<Record<string, () => Promise<RunHidden>>>;
  /** The types of its events, which completion offers for `events --type`. */
  readonly eventTypes?: readonly string[];
  /** Its options of volumes that can change, which the help of `volume update` lists. */
  readonly changeableOptions?: readonly string[];
}

/** The code of a hidden command. */
export type RunHidden = (call: HiddenCall) => Promise<ExitCode>;

export interface HiddenCall extends Pick<ProcessContext, 'print'> {
  /** The words after the name of the command. */
  readonly args: readonly string[];
  readonly env: Readonly<Record<string, string | undefined>>;
  /** Rejects with a Failure if these flags of docker select the engine of another host. */
  readonly connect: (globals: DockerGlobals) => Promise<CommandContext>;
}
