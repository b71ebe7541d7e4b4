import { expect } from 'vitest';
import { runProgram } from '../../src/cli/run.js';
import { extensions } from './commands.js';

/** Runs `docker openebs` without root, expects a refusal, and returns its text. */
export async function runAsUser(args: readonly string[], env = {}): Promise<string> {
  let printed = '';
  const print = (text: string) => void (printed += text);
  const input = { isTerminal: true, readLine: () => expect.unreachable('the command asks') };
  const program = { args: ['openebs', ...args], env, version: '1', isRoot: false, input };
  expect(await runProgram({ ...program, extensions, print, printError: print })).toBe(3);
  return printed;
}
