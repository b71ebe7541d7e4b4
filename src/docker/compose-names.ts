/** The names under which Compose looks for files and variables. The command uses this module too. */
import path from 'node:path';
import type { ComposeSource } from './compose-source.js';

/** The names that Compose looks for without `--file`, in its order. */
export const DEFAULT_FILES = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml'];
/** Without `--file`, Compose also reads the first of these. */
export const OVERRIDE_FILES = [
  'compose.override.yml',
  'compose.override.yaml',
  'docker-compose.override.yml',
  'docker-compose.override.yaml',
];

/** Each shell has these variables, or Compose sets them itself. */
export const ALWAYS_SET = 'HOME LANG LOGNAME PATH PWD SHELL TERM USER COMPOSE_PROJECT_NAME'.split(' ');

/** True if Compose finds the first file of a project without `--file`. */
function hasDefaultName({ directory, files: [first = ''] }: ComposeSource): boolean {
  return DEFAULT_FILES.some((name) => path.join(directory, name) === first);
}

/** Returns the paths that Compose would read by itself if they existed. */
export function defaultPathsOf(source: ComposeSource): string[] {
  const names = hasDefaultName(source) ? [...DEFAULT_FILES, ...OVERRIDE_FILES] : [];
  return names.map((name) => path.join(source.directory, name));
}

/** Compose copies the user's logins to registries there, for a service with `use_api_socket`. */
export const API_SOCKET_LOGINS = '/run/secrets/docker/config.json';
