/**
 * A user who has forgotten `--alias` installs the plugin again, and then has two. They must not work on one
 * state directory.
 */
import { readdir, stat } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../../errors.js';
import { unlessMissing } from '../../lib/files.js';
import { isLive } from '../../lib/unix-server.js';

/**
 * On the host, Docker has a directory for each plugin here. A plugin sees its own directory at the same path.
 */
const SOCKETS = '/run/docker/plugins';
const SOCKET = 'openebs.sock';

/**
 * Checks that no other installation has begun to listen before this one. Needs no engine, which does not
 * answer during a boot.
 * @param view converts a path on the host to the path in this process
 * @param ownSocket the socket at which this process listens
 * @throws `unavailable` with the remedy
 */
export async function rejectSecondPlugin(
  view: (hostPath: string) => string,
  ownSocket = path.join(SOCKETS, SOCKET),
): Promise<void> {
  const own = await unlessMissing(stat(ownSocket, { bigint: true }));
  if (own === null) return;
  for (const id of (await unlessMissing(readdir(view(SOCKETS)))) ?? []) {
    const socket = view(path.join(SOCKETS, id, SOCKET));
    const other = await unlessMissing(stat(socket, { bigint: true }));
    if (other === null) continue;
    const isEarlier = other.mtimeNs === own.mtimeNs ? other.ino < own.ino : other.mtimeNs < own.mtimeNs;
    if (isEarlier && (await isLive(socket)))
      throw new AppError(
        'unavailable',
        `the plugin is installed twice, and ${id.slice(0, 12)} in "docker plugin ls" runs already. Remove the one whose name is not openebs:latest: docker plugin rm -f ID`,
      );
  }
}
