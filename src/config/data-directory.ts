/**
 * Decides about the setting DATA_DIR, for the installer and for the plugin, which mounts that directory at
 * the state directory (app/startup/data-directory.ts).
 *
 * Both directories get a note with the setting. The note below the mount becomes visible if the disk is
 * missing, or if the plugin was reinstalled without its settings. It keeps the host from starting as a new,
 * empty one.
 */
import { readdir, readFile, stat } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../errors.js';
import { exists, unlessMissing } from '../lib/files.js';
import { findParentProcess, type HostFile, locateOnHost } from '../lib/host-root.js';
import { contains, mountpointsIn, parseMountInfo } from '../lib/mount-info.js';
import { few } from '../lib/text.js';

const STATE = '/var/lib/openebs';
/** Name of the note. plugin/release/uninstall.sh knows it too. */
export const DATA_NOTE = 'data-dir';
const IDENTITY = 'node.json';
/** The installer can copy these again, so a mount may hide them. */
const INSTALLER_FILES = ['ceph-client', 'plugin'];

/** A data directory that has to be mounted. */
export interface DataMount {
  /** Its path, as the user has written it. */
  readonly wanted: string;
  readonly data: HostFile;
  readonly state: HostFile;
  /** The directory is empty, or does not exist yet. */
  readonly isNew: boolean;
  /**
   * The mounts in the state directory, relative to it, such as the disk of a pool from /etc/fstab. They move
   * onto the new mount.
   */
  readonly carried: readonly string[];
}

/**
 * Returns what to mount; null if the host has no data directory, or has mounted it. Changes nothing.
 * @param view converts a path on the host to the path in this process
 * @param setting the value of DATA_DIR; undefined: the directory in the note, if there is one
 * @throws `unavailable` with the remedy if the mount would hide data, or if the directory is missing or has
 * files of others
 */
export async function planDataMount(
  view: (hostPath: string) => string,
  setting: string | undefined,
): Promise<DataMount | null> {
  const state = await locateOnHost(view, STATE);
  const noted = await readNote(state);
  const wanted = setting ?? noted;
  if (wanted === undefined) return null;
  const data = await locateOnHost(view, wanted);
  if (await isSameDirectory(data, state)) return null;
  const mountpoints = await findMountpoints(view, state);
  const carried = mountpoints.filter(
    (one) =>
      one !== '' && !mountpoints.some((outer) => outer !== one && outer !== '' && contains(outer, one)),
  );
  const hidden = await findFile(state, '', [...INSTALLER_FILES, ...carried]);
  // The bind mount still works after its disk was unmounted.
  if (hidden !== null && wanted === noted && mountpoints.includes('')) return null;
  if (hidden !== null && wanted === noted)
    throw refusal(
      `the data of this host is in ${wanted}, but its mount would hide ${STATE}/${hidden}: move that file away. ` +
        `If the data is in ${STATE} now, delete ${STATE}/${DATA_NOTE}, and clear DATA_DIR`,
    );
  if (hidden !== null)
    throw refusal(
      `${STATE} has the data of this host, which DATA_DIR=${wanted} would hide: clear the setting, or move the data as in "docker openebs explain move-the-data-directory"`,
    );
  if (contains(state.onHost, data.onHost) || contains(data.onHost, state.onHost))
    throw refusal(`DATA_DIR=${wanted} must be neither above nor below ${STATE}: choose another directory`);
  const isNew = !(await hasPluginData(data));
  if (isNew && noted !== undefined)
    throw refusal(
      `the data of this host was in ${noted}, but ${wanted} has none: mount its disk, or set DATA_DIR to where the data is now. ` +
        `If the data is lost, delete ${STATE}/${DATA_NOTE}`,
    );
  await (isNew ? requireUnused(wanted, data) : requirePrivate(wanted, data));
  return { wanted, data, state, isNew, carried };
}

/** Returns the path in the note of a directory; undefined if it has none. */
export async function readNote({ inPlugin }: HostFile): Promise<string | undefined> {
  const text = (await unlessMissing(readFile(path.join(inPlugin, DATA_NOTE), 'utf8')))?.trim();
  return text === '' ? undefined : text;
}

function refusal(text: string): AppError {
  return new AppError('unavailable', text);
}

/** Returns the host's mountpoints at and below a directory, relative to it. */
async function findMountpoints(view: (hostPath: string) => string, { onHost }: HostFile): Promise<string[]> {
  const hostProcess = await findParentProcess(view);
  const table = hostProcess === null ? '' : await readFile(path.join(hostProcess, 'mountinfo'), 'utf8');
  return [...new Set(mountpointsIn({ directory: onHost, mounts: parseMountInfo(table) }))];
}

async function isSameDirectory(one: HostFile, other: HostFile): Promise<boolean> {
  const [first, second] = await Promise.all(
    [one, other].map(({ inPlugin }) => unlessMissing(stat(inPlugin, { bigint: true }))),
  );
  return !!first && first.dev === second?.dev && first.ino === second.ino;
}

/**
 * Returns the first file below a directory, or null. Empty directories do not count: Docker and the plugin
 * create some while the disk is missing. All paths are relative to `top`.
 */
async function findFile(
  top: HostFile,
  directory: string,
  ignored: readonly string[],
): Promise<string | null> {
  const entries = await unlessMissing(readdir(path.join(top.inPlugin, directory), { withFileTypes: true }));
  for (const entry of entries ?? []) {
    const name = path.join(directory, entry.name);
    if (isNote(name) || ignored.includes(name)) continue;
    const found = entry.isDirectory() ? await findFile(top, name, ignored) : name;
    if (found !== null) return found;
  }
  return null;
}

/** Also true for a note that a crash has left unfinished. */
function isNote(name: string): boolean {
  return name === DATA_NOTE || (name.startsWith(`${DATA_NOTE}.`) && name.endsWith('.tmp'));
}

async function hasPluginData({ inPlugin }: HostFile): Promise<boolean> {
  return (await exists(path.join(inPlugin, DATA_NOTE))) || exists(path.join(inPlugin, IDENTITY));
}

/**
 * Rejects a directory that another user may have prepared, or that only happens to contain a file named like
 * the note. The plugin trusts the files in this directory.
 */
async function requirePrivate(wanted: string, { inPlugin }: HostFile): Promise<void> {
  const { mode, uid } = await stat(inPlugin);
  if (uid === process.getuid?.() && (mode & 0o077) === 0) return;
  throw refusal(
    `DATA_DIR=${wanted} looks like data of the plugin, but other users than root can use it. If it is the data of this host, and ` +
      `nobody has changed it, run: chown root ${wanted} && chmod 700 ${wanted}`,
  );
}

/**
 * Rejects a directory with other files: the plugin uses the whole directory, and `uninstall.sh --purge`
 * empties it.
 */
async function requireUnused(wanted: string, { inPlugin }: HostFile): Promise<void> {
  const found = await unlessMissing(stat(inPlugin));
  if (found === null) {
    // A missing parent is a typing error, or a disk that is not mounted.
    if ((await unlessMissing(stat(path.dirname(inPlugin))))?.isDirectory() === true) return;
    throw refusal(
      `DATA_DIR=${wanted} cannot be created, because there is no directory ${path.dirname(wanted)}: mount its disk, or correct the path`,
    );
  }
  if (!found.isDirectory()) throw refusal(`DATA_DIR=${wanted} is not a directory: correct the path`);
  const others = (await readdir(inPlugin)).filter((name) => name !== 'lost+found' && !isNote(name));
  if (others.length > 0)
    throw refusal(
      `DATA_DIR=${wanted} has other files (${few(others, 3)}), and the plugin needs a directory of its own: choose a new one, such as ${path.join(wanted, 'openebs')}`,
    );
}
