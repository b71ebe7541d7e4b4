/** Runs one command line and returns its exit code. */
import type { AdminClient } from './clients.js';
import { createAdminClient, DEFAULT_SOCKET, READ_ONLY_SOCKET } from './admin-client.js';
import { isReadOnlyCall } from './command-line/declaration.js';
import { parseCommandLine } from './command-line/parser.js';
import { type CommandContext, type ExitCode, exitCodes, Failure, type ProcessContext } from './command.js';
import { complete, socketOf } from './command-line/completion.js';
import {
  configFolder,
  type DockerGlobals,
  engineEndpoint,
  splitGlobals,
} from './command-line/docker-globals.js';
import { createEngine } from './engine-client.js';
import { formatterFor } from './output/format.js';
import { plainLines } from './output/table.js';
import { requireOwnEngine } from './own-host.js';
import { needsRoot, withSudo } from './sudo.js';

/** The process, with its arguments and environment. */
export interface Program extends ProcessContext {
  /** As docker passes them to a plugin: with docker's own flags before the name of the plugin. */
  readonly args: readonly string[];
  readonly env: Readonly<Record<string, string | undefined>>;
}

/** Completion gives up after this time, because the user waits after pressing Tab. */
const COMPLETION_MS = 1500;

/** Runs the command line and resolves to its exit code. It prints a failure instead of rejecting. */
export async function runProgram(program: Program): Promise<ExitCode> {
  const printError = (text: string) => {
    program.printError(plainLines(text));
  };
  try {
    return await run({ ...program, printError });
  } catch (reason) {
    if (reason instanceof Failure) {
      printError(`${reason.message}\n`);
      return reason.exitCode;
    }
    printError(
      `docker openebs failed because of a bug in it, or because the plugin has another version. Compare both with "docker openebs version"; if they are equal, please report this text: ${String((reason as Error).stack)}\n`,
    );
    return exitCodes.failed;
  }
}

async function run(program: Program): Promise<ExitCode> {
  const { globals, rest } = splitGlobals(program.args);
  const [first = '', ...more] = rest;
  if (first.startsWith('__complete')) {
    const get: AdminClient['get'] = async (path, ...input) =>
      (await createContext(program, globals, socketOf(more), COMPLETION_MS)).admin.get(path, ...input);
    await program.print(await complete(more, { get }));
    return exitCodes.ok;
  }
  if (first === 'compose') return answerCompose(program, more);
  const parsed = parseCommandLine(rest);
  if (parsed.kind === 'help') {
    await program.print(parsed.text);
    return exitCodes.ok;
  }
  const { command, call } = parsed;
  // An invalid format must fail before the command changes anything.
  const format = formatterFor(call.options.format);
  const runCommand = await command.load();
  // The script for completion is the same on all hosts, and each new shell asks for it.
  const target = command.name === 'completion' ? { context: 'default' } : globals;
  // This comes first: for the engine of another host, the same command with sudo would act on the wrong host.
  const context = await createContext(program, target, call.options.socket);
  // With --socket, the permissions of that socket decide. The user of `install` has typed install.sh, and gets its own message.
  const isLimited = !program.isRoot && call.options.socket === undefined && command.name !== 'install';
  if (isLimited && !isReadOnlyCall(command, call)) throw needsRoot('this command needs root', withSudo(rest));
  const output = await runCommand(call, context);
  await program.print(format(output));
  for (const note of output.notes ?? []) program.printError(`${note}\n`);
  return output.exitCode ?? exitCodes.ok;
}

/** Runs the provider service. Compose does not pass docker's own flags on, so they come from its command line. */
async function answerCompose(program: Program, args: readonly string[]): Promise<ExitCode> {
  const { findCompose, readComposeCall } = await import('../services/projects/cli/compose-call.js');
  const { runProvider } = await import('../services/projects/cli/provider.js');
  const compose = await findCompose();
  const connect = () => createContext(program, splitGlobals(compose?.args ?? []).globals);
  return runProvider(
    args,
    { print: program.print.bind(program), connect },
    compose && readComposeCall(compose, program.env),
  );
}

/**
 * @param givenSocket the value of `--socket`, which names the plugin whatever engine docker uses
 * @throws Failure if docker uses the engine of another host
 */
async function createContext(
  program: Program,
  globals: DockerGlobals,
  givenSocket?: string,
  timeoutMs?: number,
): Promise<CommandContext> {
  const isGiven = givenSocket !== undefined;
  const chosen = createEngine(engineEndpoint(globals, program.env));
  const engine = isGiven ? chosen : await requireOwnEngine(chosen);
  const socketPath = givenSocket ?? (program.isRoot ? DEFAULT_SOCKET : READ_ONLY_SOCKET);
  const sudoLine = withSudo(splitGlobals(program.args).rest);
  const admin = createAdminClient({ socketPath, isGiven, engine, sudoLine }, timeoutMs);
  return { ...program, engine, dockerConfig: configFolder(globals, program.env), admin };
}
