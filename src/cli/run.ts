/** Runs one command line and returns its exit code. */
import { CLUSTER_SOCKET } from '../cluster/docker-api/socket-name.js';
import { createSender, DEFAULT_SOCKET, READ_ONLY_SOCKET } from './admin-client.js';
import { adminClientOf, type SendCall } from '../admin/client.js';
import { isReadOnlyCall } from './command-line/declaration.js';
import { loadCommand, parseCommandLine } from './command-line/parser.js';
import {
  type CommandContext,
  type EngineClient,
  type ExitCode,
  exitCodes,
  Failure,
  printLines,
  type ProcessContext,
} from './command.js';
import { complete, socketOf } from './command-line/completion.js';
import {
  configFolder,
  type DockerGlobals,
  engineEndpoint,
  splitGlobals,
} from './command-line/docker-globals.js';
import { commandTableOf } from './commands/all.js';
import { createEngineClient } from './engine-client.js';
import type { CliExtension } from './extension.js';
import { formatterFor } from './output/format.js';
import { breakUp, paint, withOneProgressLine } from './output/screen.js';
import { plain, splitLines } from '../lib/text.js';
import { requireOwnEngine } from './own-host.js';
import { needsRoot, withSudo } from './sudo.js';
import { watchWorkingDirectory } from './working-directory.js';
import { shapeFor } from './json/select.js';

/** The process, with its arguments and environment. */
export interface CliProcess extends ProcessContext {
  /** As docker passes them to a plugin: with docker's own flags before the name of the plugin. */
  readonly args: readonly string[];
  readonly env: Readonly<Record<string, string | undefined>>;
  /** Those of the services, in the order of their list. */
  readonly extensions: readonly CliExtension[];
}

/** Completion gives up after this time, because the user waits after pressing Tab. */
const COMPLETION_MS = 1500;

/** Runs the command line and resolves to its exit code. It prints a failure instead of rejecting. */
export async function runProgram(program: CliProcess): Promise<ExitCode> {
  const { screen } = program;
  const printers = screen ? withOneProgressLine(program, screen) : program;
  const printError = (text: string) => {
    printers.printError(text.endsWith('\n') ? `${plain(text.slice(0, -1))}\n` : plain(text));
  };
  try {
    return await run({ ...program, print: (text) => printers.print(text), printError });
  } catch (reason) {
    if (reason instanceof Failure) {
      const [first = '', ...more] = splitLines(reason.message)
        .map(plain)
        .flatMap((line) => (screen ? breakUp(line, screen) : line));
      printLines(printers, [paint(first, 'red', screen), ...more]);
      return reason.exitCode;
    }
    const text = `docker openebs failed because of a bug in it, or because the plugin has another version. Compare both with "docker openebs version"; if they are equal, please report this text: ${String((reason as Error).stack)}`;
    printLines({ printError }, text.split('\n'));
    return exitCodes.failed;
  }
}

async function run(program: CliProcess): Promise<ExitCode> {
  const { globals, rest } = splitGlobals(program.args);
  const [first = '', ...more] = rest;
  const table = commandTableOf(program.extensions);
  if (first.startsWith('__complete')) {
    // Most completions need no plugin, so only a request looks for it.
    const admin = adminClientOf(async (call) =>
      (await locatePlugin(program, globals, socketOf(more), COMPLETION_MS)).send(call),
    );
    await program.print(await complete(table, more, admin));
    return exitCodes.ok;
  }
  const parsed = parseCommandLine(table, rest);
  if (parsed.kind === 'help') {
    await program.print(parsed.text);
    return exitCodes.ok;
  }
  const { command, call } = parsed;
  // An invalid format must fail before the command changes anything.
  const format = formatterFor(shapeFor(command.json, call), call.options.format);
  const runCommand = await command.load();
  // The script for completion is the same on all hosts, and each new shell asks for it.
  const target = command.name === 'completion' ? { context: 'default' } : globals;
  // This comes first: for the engine of another host, the same command with sudo would act on the wrong host.
  const context = await createContext(program, target, call.options.socket);
  // With --socket, the permissions of that socket decide. `install` has its own message, because its user has
  // typed install.sh.
  const isLimited = !program.isRoot && call.options.socket === undefined && command.name !== 'install';
  if (isLimited && !isReadOnlyCall(command, call)) throw needsRoot('this command needs root', withSudo(rest));
  // A directory on a dead disk must not block `status`.
  await using _directory = isReadOnlyCall(command, call) ? null : await watchWorkingDirectory(program);
  const output = await runCommand(call, context);
  const hasSentence = program.isOnScreen === true && output.sentence !== undefined;
  const text = format(hasSentence ? { ...output, text: `${plain(output.sentence)}\n` } : output);
  const painted = (line: string) => {
    const colour = call.options.format === undefined ? output.colourOf?.(line) : undefined;
    return colour ? paint(line, colour, program.screen) : line;
  };
  await program.print(text.split('\n').map(painted).join('\n'));
  printLines(program, output.notes ?? []);
  if ('dryRun' in call.options && call.options.dryRun === true && call.options.format === undefined)
    printLines(program, [`dry run: ${output.dryRunNote ?? 'nothing was changed'}`]);
  return output.exitCode ?? exitCodes.ok;
}

/** @throws Failure as `locatePlugin` does */
async function createContext(
  program: CliProcess,
  globals: DockerGlobals,
  givenSocket?: string,
): Promise<CommandContext> {
  const { engine, send } = await locatePlugin(program, globals, givenSocket);
  const dockerConfig = configFolder(globals, program.env);
  const usesAllHosts = engineEndpoint(globals, program.env).endsWith(`/openebs/${CLUSTER_SOCKET}`);
  return {
    ...program,
    engine,
    usesAllHosts,
    dockerConfig,
    admin: adminClientOf(send),
    services: program.extensions,
    loadCommand: (words) => loadCommand(commandTableOf(program.extensions), words),
  };
}

/**
 * @param givenSocket the value of `--socket`, which names the plugin whatever engine docker uses
 * @throws Failure if docker uses the engine of another host
 */
async function locatePlugin(
  program: CliProcess,
  globals: DockerGlobals,
  givenSocket?: string,
  timeoutMs?: number,
): Promise<{ readonly engine: EngineClient; readonly send: SendCall }> {
  const isGiven = givenSocket !== undefined;
  const chosen = createEngineClient(engineEndpoint(globals, program.env));
  const engine = isGiven ? chosen : await requireOwnEngine(chosen);
  const socketPath = givenSocket ?? (program.isRoot ? DEFAULT_SOCKET : READ_ONLY_SOCKET);
  const sudoLine = withSudo(splitGlobals(program.args).rest);
  return { engine, send: createSender({ socketPath, isGiven, engine, sudoLine }, timeoutMs) };
}
