/** Runs the user's own `docker`, and other programs, for a command that holds a lease. */
import { spawn } from 'node:child_process';
import path from 'node:path';
import { exitCodes, Failure } from '../../../cli/command.js';
import { splitLines } from '../../../lib/text.js';
import type { ComposeProject } from '../../projects/cli/front.js';
import type { CopyRecord } from '../record.js';

export interface Ran {
  readonly isOk: boolean;
  readonly output: string;
  /** The end of both outputs, mixed as a terminal shows them. */
  readonly lastLines: readonly string[];
}

export interface RunOptions {
  /** Ends the program. It has failed then. */
  readonly signal: AbortSignal;
}

export const LAST_LINES = 20;
const MAX_TAIL_LENGTH = 20_000;

export function run(program: string, args: readonly string[], { signal }: RunOptions): Promise<Ran> {
  return new Promise((resolve) => {
    const child = spawn(program, args, {
      signal,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let [output, tail] = ['', ''];
    const note = (text: string) => (tail = (tail + text).slice(-MAX_TAIL_LENGTH));
    const end = (isOk: boolean) => {
      resolve({ isOk, output, lastLines: splitLines(tail.trimEnd()).filter(Boolean).slice(-LAST_LINES) });
    };
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      output += text;
      note(text);
    });
    child.stderr.setEncoding('utf8').on('data', note);
    child.on('close', (code) => {
      end(code === 0);
    });
    child.on('error', ({ message }) => {
      if (!signal.aborted) note(message);
      // Its own children may keep the pipes open.
      for (const pipe of [child.stdout, child.stderr]) pipe.destroy();
      end(false);
    });
  });
}

export function composeOf({ directory, name }: Pick<CopyRecord, 'directory' | 'name'>): ComposeProject {
  return { name, source: { directory, files: [path.join(directory, 'compose.yaml')], envFiles: [] } };
}

/** It names the project and each file, so that no variable of the user's shell chooses another one. */
export function compose(
  { name, source, variables = [] }: ComposeProject,
  args: readonly string[],
  options: RunOptions,
): Promise<Ran> {
  const all = [
    `--project-name=${name}`,
    `--project-directory=${source.directory}`,
    ...source.files.map((file) => `--file=${file}`),
    ...source.envFiles.map((file) => `--env-file=${file}`),
  ];
  return run('env', [...variables, 'docker', 'compose', '--ansi=never', ...all, ...args], options);
}

/** @throws Failure if there is no Compose 2 or newer */
export async function requireCompose(options: RunOptions): Promise<void> {
  if (!(await run('docker', ['compose', 'version'], options)).isOk)
    throw new Failure(
      exitCodes.failed,
      'this command needs "docker compose", version 2 or newer: install it',
    );
}

export function indented(lines: readonly string[]): string[] {
  return lines.map((line) => `  ${line}`);
}
