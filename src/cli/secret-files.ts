/** Reads secrets from the files that options name, so that they are in no command line. */
import { readFile } from 'node:fs/promises';
import { type CommandContext, exitCodes, Failure } from './command.js';

/**
 * Reads one line from the file, or for `-` from standard input. Returns undefined if the option is not given.
 * @param prompt asks for the line at a terminal
 */
export function readLine(
  option: string,
  file: string,
  context: CommandContext,
  prompt?: string,
): Promise<string>;
export function readLine(
  option: string,
  file: string | undefined,
  context: CommandContext,
): Promise<string | undefined>;
export async function readLine(
  option: string,
  file: string | undefined,
  context: CommandContext,
  prompt = `Value for ${option}`,
): Promise<string | undefined> {
  if (file === '-' && context.input.isTerminal) context.printError(`${prompt}: `);
  const line = file === '-' ? ((await context.input.readLine()) ?? '') : await readText(option, file);
  if (line !== '' && line?.includes('\n') !== true) return line;
  throw new Failure(exitCodes.usage, `${option} needs exactly one line that is not empty`);
}

/** Reads a whole file. The error does not name the file: a user may have given the secret itself. */
export async function readText(option: string, file: string | undefined): Promise<string | undefined> {
  if (file === undefined) return undefined;
  try {
    return (await readFile(file, 'utf8')).trim();
  } catch (cause) {
    const { code = 'error' } = cause as NodeJS.ErrnoException;
    throw new Failure(
      exitCodes.usage,
      `cannot read the file of ${option} (${code}): give the path of a file`,
    );
  }
}
