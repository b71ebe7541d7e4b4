/**
 * Remembers that settings are valid, so that the next start need not check them before its socket listens
 * (main.ts).
 *
 * The file belongs in the plugin's own file system. An upgrade replaces that, so each version checks the
 * settings itself.
 */
import { readFileSync } from 'node:fs';
import { attempt } from '../lib/attempt.js';
import { writeFileAtomic } from '../lib/files.js';
import { asObject, parseJson, withSortedFields } from '../lib/json.js';
import type { Config } from './config.js';

/** The settings that are needed before the socket listens. */
export type EarlyConfig = Pick<Config, 'dataDirectory' | 'dockerSocket' | 'registersCommand'>;

const textOf = (env: unknown) => JSON.stringify(withSortedFields(env));

/** Returns null if a setting has changed, or if the file is missing or damaged. */
export function readAcceptedSettings(file: string, env: NodeJS.ProcessEnv): EarlyConfig | null {
  const content = attempt(() => readFileSync(file, 'utf8')) ?? '';
  const { env: accepted, dataDirectory, dockerSocket, registersCommand } = asObject(parseJson(content));
  if (textOf(accepted) !== textOf(env) || typeof dockerSocket !== 'string') return null;
  return {
    dataDirectory: typeof dataDirectory === 'string' ? dataDirectory : undefined,
    dockerSocket,
    registersCommand: registersCommand === true,
  };
}

/** Replaces the file. The settings are what `parseConfig` has returned for `env`. */
export function saveAcceptedSettings(
  file: string,
  env: NodeJS.ProcessEnv,
  { dataDirectory, dockerSocket, registersCommand }: EarlyConfig,
): Promise<void> {
  return writeFileAtomic(file, JSON.stringify({ env, dataDirectory, dockerSocket, registersCommand }));
}
