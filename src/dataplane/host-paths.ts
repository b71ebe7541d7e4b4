import { lstat, realpath } from 'node:fs/promises';
import path from 'node:path';

export type HostPaths = Readonly<ReturnType<typeof createHostPaths>>;

/**
 * Resolves when the plugin sees the same disks as the host, at and below this directory of the host (mounts/host-view.ts).
 * @throws `unavailable` if it cannot
 */
export type AwaitMounts = (directory: string) => Promise<void>;

/**
 * Paths on the host. The Docker engine gets them as they are. The plugin opens the same files below `hostRoot`: `/host` in the
 * managed plugin, where config.json mounts the host's directories.
 */
export function createHostPaths(
  hostRoot: string,
  mountRoot: string,
  awaitMounts: AwaitMounts = () => Promise.resolve(),
) {
  const state = '/var/lib/openebs';
  const pool = (name: string) => path.join(state, 'pools', name);
  return {
    /** Converts a path on the host to the path in the plugin. */
    view: (hostPath: string) => path.join(hostRoot, hostPath),
    awaitMounts,
    state,
    /** Files that do not survive a reboot. */
    run: '/run/openebs',
    /** Sockets for the Docker engine of each host. */
    hostSockets: '/run/openebs/hosts',
    /** Socket for the Docker API of the whole cluster. */
    clusterSocket: '/run/openebs/docker.sock',
    pools: path.join(state, 'pools'),
    pool,
    /** Has an empty file for each pool that is on a disk of its own. */
    poolDisks: path.join(state, 'pool-disks'),
    /** Directory of one data-plane container: its spec, secrets and control socket. */
    container: (name: string) => path.join(state, 'containers', name),
    containers: path.join(state, 'containers'),
    etcdData: path.join(state, 'etcd'),
    /** Whose data is in `etcdData` (MemberIdentity). Stored outside of it, to detect missing or foreign data. */
    etcdIncarnation: path.join(state, 'etcd-incarnation.json'),
    /** The cluster that this host belongs to, and the addresses of its other hosts. */
    membership: path.join(state, 'membership.json'),
    /** A pending join, leave, recovery or teardown, which the next start of the plugin carries out. */
    transition: path.join(state, 'transition.json'),
    /** Identifies the cluster teardown that this host has finished. */
    finishedTeardown: path.join(state, 'finished-teardown.json'),
    identity: path.join(state, 'node.json'),
    backups: path.join(state, 'backups'),
    /** The records, if this host runs without etcd. */
    localState: path.join(state, 'local'),
    /** Says whether the records are kept in etcd or in a file. */
    keptIn: path.join(state, 'kept-in.json'),
    certificates: path.join(state, 'certificates'),
    /** Directory of files that can be built again. */
    cache: path.join(state, 'cache'),
    /** This host's copy of the records in etcd. */
    recordCache: path.join(state, 'cache', 'records.json'),
    /** Where the plugin mounts a volume: a path in the plugin, below the `propagatedMount` of config.json. */
    mountpoint: (volumeId: string) => path.join(mountRoot, volumeId),
  };
}

/**
 * Returns an error text if this path contains a symbolic link that the plugin must not follow, otherwise null.
 *
 * The managed plugin sees the host's files below `/host`. So for the plugin, an absolute link points to nothing, or to its own
 * files, which an upgrade removes. Links that stay below `/host` are fine. Those in the state directory must also stay in it, because the plugin
 * follows the host's mounts only there.
 */
export async function findLinkProblem(
  paths: Pick<HostPaths, 'view' | 'state'>,
  directory: string,
): Promise<string | null> {
  const parts = directory.split('/').slice(1);
  for (let count = 1; count <= parts.length; count += 1) {
    const upTo = `/${parts.slice(0, count).join('/')}`;
    const found = await lstat(paths.view(upTo)).catch(() => null);
    if (!found?.isSymbolicLink()) continue;
    const target = await realpath(paths.view(upTo)).catch(() => null);
    const root = await realpath(paths.view(upTo.startsWith(`${paths.state}/`) ? paths.state : '/'));
    if (target === null || path.relative(root, target).startsWith('..')) return explain(upTo);
  }
  return null;
}

function explain(link: string): string {
  return (
    `${link} is a symbolic link that the plugin cannot follow: replace it with a directory, and mount the link's ` +
    'target there (mount --bind)'
  );
}
