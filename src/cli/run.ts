/** Runs one command line and returns its exit code. */
import type { AdminClient, Engine } from './clients.js';
import { createAdminClient, DEFAULT_SOCKET } from './admin-client.js';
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
    const { admin } = createContext(program, globals, socketOf(more), COMPLETION_MS);
    await program.print(await complete(more, admin));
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
  const output = await runCommand(call, createContext(program, globals, call.options.socket));
  await program.print(format(output));
  for (const note of output.notes ?? []) program.printError(`${note}\n`);
  return output.exitCode ?? exitCodes.ok;
}

/** Runs the provider service. Compose does not pass docker's own flags on, so they come from its command line. */
async function answerCompose(program: Program, args: readonly string[]): Promise<ExitCode> {
  const { findCompose, readComposeCall } = await import('./projects/compose-call.js');
  const { runProvider } = await import('./projects/provider.js');
  const compose = await findCompose();
  const context = createContext(program, splitGlobals(compose?.args ?? []).globals);
  return runProvider(args, context, compose && readComposeCall(compose, program.env));
}

function createContext(
  program: Program,
  globals: DockerGlobals,
  givenSocket?: string,
  timeoutMs?: number,
): CommandContext {
  const engine = createEngine(engineEndpoint(globals, program.env));
  const dockerConfig = configFolder(globals, program.env);
  return { ...program, engine, dockerConfig, admin: createAdmin(engine, givenSocket, timeoutMs) };
}

/**
 * Creates the client of the admin socket, which refuses all requests if docker uses a remote engine.
 * @param givenSocket the value of `--socket`
 */
function createAdmin(engine: Engine, givenSocket?: string, timeoutMs?: number): AdminClient {
  // The user means the host of the remote engine, but the admin socket belongs to this host.
  if (givenSocket === undefined && engine.socketPath === null) {
    const text =
      `docker uses the engine at ${engine.endpoint}, but docker openebs can manage only the host on which it runs: ` +
      `run the command on the host of that engine, or add --socket ${DEFAULT_SOCKET} to manage this host`;
    const refuse = () => Promise.reject(new Failure(exitCodes.unreachable, text));
    return { get: refuse, post: refuse, remove: refuse };
  }
  return createAdminClient(
    { socketPath: givenSocket ?? DEFAULT_SOCKET, isGiven: givenSocket !== undefined, engine },
    timeoutMs,
  );
}
