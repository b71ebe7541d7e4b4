/**
 * Docker shows no message of a plugin that does not start. So the plugin leaves it in a file, and `docker
 * openebs` shows it.
 */
import { readFile, rm, stat } from 'node:fs/promises';
import { writeFileAtomic } from '../lib/files.js';

/**
 * Beside the plugin's directory, which only root can enter. plugin/release/uninstall.sh knows this path too.
 */
const FILE = '/run/openebs-rejected.txt';

/** Converts a path on the host to the path in this process. */
type View = (hostPath: string) => string;

/** Leaves the message for the users of Docker's socket, who can read the settings anyway. Null removes it. */
export async function noteRejectedSettings(view: View, message: string | null): Promise<void> {
  if (message === null) return rm(view(FILE), { force: true });
  const { gid } = await stat(view('/run/docker.sock')).catch(() => ({ gid: 0 }));
  await writeFileAtomic(view(FILE), message, { mode: 0o640, uid: 0, gid });
}

/** Returns why the last start has rejected its settings; null if it has not. */
export function readRejectedSettings(): Promise<string | null> {
  return readFile(FILE, 'utf8').catch(() => null);
}
