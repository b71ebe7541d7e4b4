/**
 * Finds out which command of Compose has called the provider service. The protocol names only the project, so
 * this reads the parent process.
 */
import { existsSync } from 'node:fs';
import { readFile, readlink } from 'node:fs/promises';
import path from 'node:path';
import { parseArgs } from 'node:util';
import type { ComposeSource } from '../../../docker/compose-source.js';
import { DEFAULT_FILES, OVERRIDE_FILES } from '../../../docker/compose-names.js';

/** A process of Compose. */
export interface ComposeProcess {
  readonly program: string;
  /** Without the program. */
  readonly args: readonly string[];
  readonly directory: string;
}

/** What the user has asked Compose to do. */
export interface ComposeCall {
  readonly program: string;
  readonly source: ComposeSource;
  /** Such as `up` or `run`. */
  readonly command: string;
  /** The options and names of services after the command. */
  readonly rest: readonly string[];
  readonly isDryRun: boolean;
}

/**
 * Returns the parent of this process, or null if that is not Compose: other programs have Compose built in.
 */
export async function findCompose(): Promise<ComposeProcess | null> {
  const parent = `/proc/${String(process.ppid)}`;
  const program = await readlink(`${parent}/exe`).catch(() => '');
  if (!path.basename(program).includes('compose')) return null;
  const args = (await readFile(`${parent}/cmdline`, 'utf8')).split('\0').slice(1, -1);
  return { program, args, directory: process.cwd() };
}

const text = { type: 'string' } as const;
/** The options of docker and of Compose that take a value and can come before the command. */
const options = {
  file: { ...text, short: 'f' },
  'project-name': { ...text, short: 'p' },
  host: { ...text, short: 'H' },
  context: { ...text, short: 'c' },
  'log-level': { ...text, short: 'l' },
  'env-file': text,
  'project-directory': text,
  workdir: text,
  ansi: text,
  config: text,
  parallel: text,
  profile: text,
  progress: text,
  tlscacert: text,
  tlscert: text,
  tlskey: text,
};

/** Reads the command line of Compose, and finds the files as Compose does. */
export function readComposeCall(
  { program, args, directory }: ComposeProcess,
  env: Readonly<Record<string, string | undefined>>,
): ComposeCall {
  const { tokens } = parseArgs({ args: [...args], options, strict: false, tokens: true });
  const end =
    tokens.find((token) => token.kind === 'positional' && token.value !== 'compose')?.index ?? args.length;
  const given = (name: string) =>
    tokens.flatMap((token) =>
      token.kind === 'option' && token.index < end && token.name === name
        ? (token.value ?? '').replace(/^=/, '')
        : [],
    );
  const pathsOf = (option: string, variable: string, separator: string) => {
    const names = given(option).length > 0 ? given(option) : (env[variable] ?? '').split(separator);
    return names.filter((name) => name !== '').map((name) => path.resolve(directory, name));
  };
  const [chosen] = given('project-directory').map((name) => path.resolve(directory, name));
  const named = pathsOf('file', 'COMPOSE_FILE', env['COMPOSE_PATH_SEPARATOR'] ?? ':');
  const files = named.length > 0 ? named : findDefaultFiles(chosen ?? directory);
  const envFiles = pathsOf('env-file', 'COMPOSE_ENV_FILES', ',');
  return {
    program,
    source: { directory: chosen ?? path.dirname(files[0] ?? ''), files, envFiles },
    command: args[end] ?? '',
    rest: args.slice(end + 1),
    isDryRun: (args[end] === 'run' ? args.slice(0, end) : args).includes('--dry-run'),
  };
}

/** Compose also looks in the parents of the directory. */
function findDefaultFiles(directory: string): string[] {
  const firstOf = (names: readonly string[]) =>
    names
      .map((name) => path.join(directory, name))
      .filter((file) => existsSync(file))
      .slice(0, 1);
  const found = firstOf(DEFAULT_FILES);
  if (found.length > 0) return [...found, ...firstOf(OVERRIDE_FILES)];
  return directory === '/' ? [] : findDefaultFiles(path.dirname(directory));
}
