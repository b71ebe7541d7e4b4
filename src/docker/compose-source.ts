/** Where the files of a Compose project are, according to the labels of its containers. */
import path from 'node:path';
import { asText, type JsonObject } from '../lib/json.js';

/** The absolute paths from which Compose has read a project. They can be paths of another machine. */
export interface ComposeSource {
  /** Empty if it is unknown. */
  readonly directory: string;
  /** The Compose files, in their order. None if one of them is unknown. */
  readonly files: readonly string[];
  /** The values of `--env-file`. Without any, Compose reads `.env` in the directory. */
  readonly envFiles: readonly string[];
}

/** The socket for the whole cluster sets this label to the ID of the node on which Compose ran. */
export const HOME_LABEL = 'openebs.home';

/** Reads the paths from the labels of a container. An image can have set them: see container-labels.ts. */
export function composeSourceOf(labels: JsonObject): ComposeSource {
  const label = (name: string) => asText(labels[`com.docker.compose.project.${name}`]);
  const directory = label('working_dir');
  const base = startDirectory(directory, label('config_files').split(',')[0] ?? '');
  const resolve = (list: string) => {
    const names = list.split(',');
    const isKnown = names.every((name) => name !== '' && (base !== null || path.isAbsolute(name)));
    return isKnown ? names.map((name) => path.resolve(base ?? '/', name)) : [];
  };
  return { directory, files: resolve(label('config_files')), envFiles: resolve(label('environment_file')) };
}

/**
 * Derives the directory in which Compose 1 ran, because its file names are relative to that directory. No
 * label has it, but the project directory is the directory of the first file. Returns null if it cannot be
 * derived.
 */
function startDirectory(directory: string, firstFile: string): string | null {
  if (path.isAbsolute(firstFile)) return null;
  const way = path.dirname(path.normalize(firstFile));
  const start = path.resolve(directory, way === '.' ? way : way.replace(/[^/]+/g, '..'));
  return !way.startsWith('..') && path.resolve(start, way) === path.resolve(directory) ? start : null;
}

/** The variables that each shell has, as far as the directory of the project shows them. */
export function shellVariablesOf({ directory }: ComposeSource): ReadonlyMap<string, string> {
  const [home] = /^\/(root|home\/[^/]+)(?=\/|$)/.exec(directory) ?? [];
  return new Map([['PWD', directory], ...(home === undefined ? [] : [['HOME', home] as const])]);
}
