/**
 * Registers the command `docker openebs` on the host, so that `docker plugin install` installs the whole
 * product.
 *
 * The host gets a copy, not a link into the plugin: only root can read Docker's directory, and the command
 * must still explain a plugin that was removed. The copy has the plugin's Node and its libraries, so it needs
 * nothing of the host but a shell. This file imports no package, because it runs before the socket listens
 * (main.ts).
 */
import { constants } from 'node:fs';
import * as files from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../errors.js';
import {
  COMMAND_DIRECTORY,
  COMMAND_FILE,
  COMMAND_LINK,
  LINK_BY_HAND,
  UNINSTALL_SCRIPT,
} from '../../lib/command-files.js';
import { exists, syncPath, writeFileAtomic } from '../../lib/files.js';
import { locateOnHost } from '../../lib/host-root.js';

/** Converts a path on the host to the path in this process. */
type View = (hostPath: string) => string;

const FOR_ALL = 0o755;
/** The copy must leave this much for etcd and the default pool, which are usually on the same disk. */
const SPARE_BYTES = 256 * 2 ** 20;

/**
 * Copies the command to the host unless it has this build, and links it where docker finds it. An interrupted
 * copy leaves the previous command working.
 * @param source the plugin's directory with the command: `build-id`, `uninstall.sh` and `files/`
 * (plugin/build/plugin.sh)
 * @throws `unavailable` with the remedy
 */
export async function registerCommand(view: View, source: string): Promise<void> {
  await copyCommand(view, source).catch((cause: unknown) => {
    const text =
      `cannot copy the command "docker openebs" to ${COMMAND_DIRECTORY}: ${AppError.from(cause).message}. ` +
      'Fix that, then run: docker plugin disable -f openebs && docker plugin enable openebs';
    throw new AppError('unavailable', text, { cause });
  });
  await linkCommand(view).catch((cause: unknown) => {
    const { code } = cause as NodeJS.ErrnoException;
    const text = `cannot create ${COMMAND_LINK} (${code ?? String(cause)}). To get the command "docker openebs", ${LINK_BY_HAND}`;
    throw new AppError('unavailable', text, { cause });
  });
}

/** Removes what `registerCommand` has created. Keeps a command that somebody has installed in another way. */
export async function unregisterCommand(view: View): Promise<void> {
  const link = await locateLink(view);
  if (await isOwnLink(link)) await files.rm(link);
  await files.rm(view(COMMAND_DIRECTORY), { recursive: true, force: true });
}

async function copyCommand(view: View, source: string): Promise<void> {
  const build = (await files.readFile(path.join(source, 'build-id'), 'utf8')).trim();
  const directory = path.join(COMMAND_DIRECTORY, build);
  const script = scriptFor(directory);
  const current = await files.readFile(view(COMMAND_FILE), 'utf8').catch(() => null);
  if (current !== script || !(await exists(view(directory)))) {
    await makePublicDirectory(view(COMMAND_DIRECTORY));
    await copyFiles(path.join(source, 'files'), view(directory));
    const rights = { mode: FOR_ALL, uid: process.getuid?.() ?? 0, gid: process.getgid?.() ?? 0 };
    const uninstaller = await files.readFile(path.join(source, 'uninstall.sh'));
    await writeFileAtomic(view(UNINSTALL_SCRIPT), uninstaller, rights);
    // Last, because it switches to the new files.
    await writeFileAtomic(view(COMMAND_FILE), script, rights);
  }
  const kept = [COMMAND_FILE, UNINSTALL_SCRIPT, directory].map((file) => path.basename(file));
  for (const name of await files.readdir(view(COMMAND_DIRECTORY)))
    if (!kept.includes(name))
      await files.rm(view(path.join(COMMAND_DIRECTORY, name)), { recursive: true, force: true });
  await files.access(view(COMMAND_FILE), constants.X_OK).catch(() => {
    throw new AppError('unavailable', 'its file system does not allow programs (noexec)');
  });
}

/**
 * The plugin's own loader runs Node, because the host's C library may be too old, or not glibc. Docker asks
 * for the metadata before each command, and a second start of Node would be a third of a list's time.
 */
export function scriptFor(directory: string): string {
  return [
    '#!/bin/sh',
    '# The Docker plugin openebs has written this file, and replaces it at each upgrade.',
    `files=${directory}`,
    'if [ "$1" = docker-cli-plugin-metadata ]; then',
    '    read -r metadata <"$files/metadata.json" && printf "%s\\n" "$metadata"',
    '    exit',
    'fi',
    'exec "$files/ld.so" --library-path "$files" "$files/node" "$files/docker-openebs.cjs" "$@"',
    '',
  ].join('\n');
}

/** The source has symbolic links to the plugin's own programs and libraries. The copy has their content. */
async function copyFiles(source: string, target: string): Promise<void> {
  const unfinished = `${target}.new`;
  const remove = (directory: string) => files.rm(directory, { recursive: true, force: true });
  await remove(unfinished);
  const names = await files.readdir(source);
  await requireSpace(path.dirname(target), source, names);
  try {
    await makePublicDirectory(unfinished);
    for (const name of names) {
      const copy = path.join(unfinished, name);
      await files.copyFile(path.join(source, name), copy, constants.COPYFILE_FICLONE);
      await files.chmod(copy, FOR_ALL);
      await syncPath(copy);
    }
    await syncPath(unfinished);
    await remove(target);
    await files.rename(unfinished, target);
  } finally {
    await remove(unfinished);
  }
}

async function requireSpace(directory: string, source: string, names: readonly string[]): Promise<void> {
  const found = await Promise.all(names.map((name) => files.stat(path.join(source, name))));
  const neededBytes = found.reduce((sum, { size }) => sum + size, SPARE_BYTES);
  const { bavail, bsize } = await files.statfs(directory);
  if (bavail * bsize < neededBytes)
    throw new AppError(
      'no_space',
      `it needs ${String(Math.ceil(neededBytes / 2 ** 20))} MiB of free space there`,
    );
}

async function linkCommand(view: View): Promise<void> {
  const link = await locateLink(view);
  if (await isOwnLink(link)) return;
  await makePublicDirectory(path.dirname(link));
  const unfinished = path.join(path.dirname(link), '.docker-openebs.new');
  await files.rm(unfinished, { force: true });
  await files.symlink(COMMAND_FILE, unfinished);
  await files.rename(unfinished, link);
}

/**
 * Resolves symbolic links in the parent directories, but not the link itself. On some systems, /usr/local is
 * a link.
 */
async function locateLink(view: View): Promise<string> {
  const { inPlugin } = await locateOnHost(view, path.dirname(COMMAND_LINK));
  return path.join(inPlugin, path.basename(COMMAND_LINK));
}

async function isOwnLink(link: string): Promise<boolean> {
  return (await files.readlink(link).catch(() => null)) === COMMAND_FILE;
}

/**
 * Creates a directory and its parents for all users, despite the plugin's umask. Does not change those that
 * exist.
 */
async function makePublicDirectory(directory: string): Promise<void> {
  if (await exists(directory)) return;
  await makePublicDirectory(path.dirname(directory));
  await files.mkdir(directory);
  await files.chmod(directory, FOR_ALL);
}
