/**
 * Accesses paths of the host that config.json does not mount, through the root directory of the process that
 * has started the plugin. This is for the plugin's own set-up, which cannot wait for the engine. It follows
 * each link, so a path that a container can change goes through dataplane/user-files/ instead.
 */
import { opendir, readlink } from 'node:fs/promises';
import path from 'node:path';
import { unlessMissing } from './files.js';
import { readKernelFile } from './kernel-files.js';
import { joinPaths } from './paths.js';

/** Converts a path on the host to the path in this process. */
type View = (hostPath: string) => string;

/** Ends a loop of links, and a chain of long ones. */
const MAX_NAMES = 256;

/**
 * Returns the directory of that process in the host's /proc, as a path in this process; null if the host's
 * /proc is not mounted.
 */
export async function findParentProcess(view: View): Promise<string | null> {
  const status = await unlessMissing(readKernelFile(view('/proc/self/status')));
  return status === null ? null : view(`/proc/${/^PPid:\s*(\d+)/m.exec(status)?.[1] ?? '1'}`);
}

/**
 * Returns the host's root directory as a path in this process. Absolute links below it need `resolveLinks`.
 */
export async function findHostRoot(view: View): Promise<string> {
  const parent = await findParentProcess(view);
  return parent === null ? view('/') : joinPaths(parent, 'root');
}

/**
 * Like realpath(3), but below another root directory. It never fails: the path may be missing, and a loop of
 * links is left unresolved.
 */
export async function resolveLinks(root: string, file: string, plain?: Set<string>): Promise<string> {
  return (await followLinks(root, file, plain)) ?? path.join('/', file);
}

/**
 * Like `resolveLinks`, but returns null for a loop of links, or a chain that is too long.
 * @param plain the paths that are known to be no links, for several calls in a row. It adds to them
 */
export async function followLinks(
  root: string,
  file: string,
  plain = new Set<string>(),
): Promise<string | null> {
  const names = file.split('/');
  let real = '/';
  for (let count = 0; count < MAX_NAMES && names.length > 0; count += 1) {
    // `..` leads to the parent of what a link names, so it is resolved only after the names before it.
    const next = joinPaths(real, names.shift() ?? '');
    const isPlain = next === real || plain.has(next);
    const target = isPlain ? null : await readlink(joinPaths(root, next)).catch(() => null);
    if (target === null) {
      plain.add(next);
      real = next;
    } else names.unshift(...target.split('/'));
    if (target?.startsWith('/')) real = '/';
  }
  return names.length === 0 ? real : null;
}

export interface HostFile {
  /** Without symbolic links. */
  readonly onHost: string;
  /** Leads to the file that the host sees, whatever this process has mounted. */
  readonly inPlugin: string;
}

/** Follows a path as the host would. */
export async function locateOnHost(view: View, hostPath: string): Promise<HostFile> {
  const root = await findHostRoot(view);
  const onHost = await resolveLinks(root, hostPath);
  return { onHost, inPlugin: path.join(root, onHost) };
}

/**
 * Whether a directory of the host has no entry of any kind.
 * @throws if it is missing
 */
export async function isEmptyOnHost(view: View, hostPath: string): Promise<boolean> {
  const root = await findHostRoot(view);
  const directory = await opendir(path.join(root, await resolveLinks(root, hostPath)));
  try {
    return (await directory.read()) === null;
  } finally {
    await directory.close();
  }
}
