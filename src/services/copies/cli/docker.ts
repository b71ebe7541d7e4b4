/** Runs the user's own Compose for a command that holds a lease. */
import path from 'node:path';
import { exitCodes, Failure } from '../../../cli/command.js';
import { type Ran, run, type RunOptions } from '../../../cli/programs.js';
import type { ComposeProject } from '../../projects/cli/front.js';
import type { CopyRecord } from '../record.js';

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
