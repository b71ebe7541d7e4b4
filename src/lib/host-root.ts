/**
 * Accesses paths of the host that config.json does not mount, through the root directory of the process that
 * has started the plugin. This is for the plugin's own set-up, which cannot wait for the engine, and for
 * system calls that the engine does not offer. The content of users' files goes through docker/host-files.ts.
 */
import { constants } from 'node:fs';
import { lstat, open, opendir, readdir, readFile, readlink } from 'node:fs/promises';
import path from 'node:path';
import { unlessMissing } from './files.js';

/** Converts a path on the host to the path in this process. */
type View = (hostPath: string) => string;

/** The limit of Linux. */
const MAX_LINKS = 40;

/**
 * Returns the directory of that process in the host's /proc, as a path in this process; null if the host's
 * /proc is not mounted.
 */
export async function findParentProcess(view: View): Promise<string | null> {
  const status = await unlessMissing(readFile(view('/proc/self/status'), 'utf8'));
  return status === null ? null : view(`/proc/${/^PPid:\s*(\d+)/m.exec(status)?.[1] ?? '1'}`);
}

/**
 * Returns the host's root directory as a path in this process. Absolute links below it need `resolveLinks`.
 */
export async function findHostRoot(view: View): Promise<string> {
  const parent = await findParentProcess(view);
  return parent === null ? view('/') : path.join(parent, 'root');
}

/**
 * Like realpath(3), but below another root directory. It never fails: the path may be missing, and a loop of
 * links is left unresolved.
 */
export async function resolveLinks(root: string, file: string): Promise<string> {
  let links = 0;
  const resolve = async (one: string): Promise<string> => {
    if (one === '/') return one;
    const parent = await resolve(path.dirname(one));
    const here = path.join(parent, path.basename(one));
    const target = await readlink(path.join(root, here)).catch(() => null);
    return target === null || ++links > MAX_LINKS ? here : resolve(path.resolve(parent, target));
  };
  return resolve(file);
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

/**
 * Flushes a file or a small directory with its content to the host's disk, and also its parent directories.
 */
export async function syncOnHost(view: View, hostPath: string): Promise<void> {
  const root = await findHostRoot(view);
  let file = await resolveLinks(root, hostPath);
  await syncTree(path.join(root, file));
  while (file !== '/') {
    file = path.dirname(file);
    await syncOne(`${path.join(root, file)}/`);
  }
}

async function syncTree(file: string): Promise<void> {
  const found = await lstat(file);
  if (found.isDirectory()) for (const name of await readdir(file)) await syncTree(path.join(file, name));
  if (found.isDirectory() || found.isFile()) await syncOne(file);
}

/** A user may replace the file meanwhile, with a link or a FIFO. */
async function syncOne(file: string): Promise<void> {
  await using handle = await open(file, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  await handle.sync();
}
