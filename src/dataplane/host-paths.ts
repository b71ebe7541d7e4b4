/** Names all files and directories that the plugin has on the host. */
import { lstat, realpath } from 'node:fs/promises';
import path from 'node:path';
import { childOf } from '../lib/files.js';
import { joinPaths } from '../lib/paths.js';

/**
 * The plugin's paths on the host. The Docker engine gets them as they are. The plugin opens the same files
 * through `view`.
 */
export interface HostPaths {
  /** Converts a path on the host to the path in the plugin. */
  readonly view: (hostPath: string) => string;
  readonly awaitMounts: AwaitMounts;
  readonly state: string;
  /** Files that do not survive a reboot. */
  readonly run: string;
  /** Sockets for the Docker engine of each host. */
  readonly hostSockets: string;
  /** Socket for the Docker API of the whole cluster. */
  readonly clusterSocket: string;
  readonly pools: string;
  readonly pool: (name: string) => string;
  /** Has a file for each pool that is not on the disk of the state directory. */
  readonly poolDisks: string;
  /** Has a file for each pool, with the ID in its marker. */
  readonly poolIds: string;
  /** Has a file for each volume whose blocks the plugin has shared (pools/file/claims.ts). */
  readonly poolClaims: string;
  /** Contains the image file of each image pool, or a symbolic link to it. */
  readonly poolImages: string;
  /**
   * Has a file for each pool image, which identifies the file that was mounted last
   * (disks/image-identity.ts).
   */
  readonly poolImageIds: string;
  /** Has a file for each pool whose device the plugin mounts, with the UUID of its file system. */
  readonly poolDevices: string;
  /** Directory of one data-plane container: its spec, secrets and control socket. */
  readonly container: (name: string) => string;
  readonly containers: string;
  /**
   * Has a directory with sockets for each job that runs. Like `containers`, its name marks a container as the
   * plugin's.
   */
  readonly jobs: string;
  readonly etcdData: string;
  /**
   * Whose data is in `etcdData` (MemberIdentity). Stored outside of it, to detect missing or foreign data.
   */
  readonly etcdIncarnation: string;
  /** The cluster that this host belongs to, and the addresses of its other hosts. */
  readonly membership: string;
  /** A pending join, leave, recovery or teardown, which the next start of the plugin carries out. */
  readonly transition: string;
  /** Identifies the cluster teardown that this host has finished. */
  readonly finishedTeardown: string;
  readonly identity: string;
  readonly stateBackups: string;
  /** Has a file for each volume that an operation of this host is populating. */
  readonly populating: string;
  /** Has a file for each operation that has stopped containers, with their configuration. */
  readonly suspensions: string;
  /** Has a directory for each pin. Like `containers`, its name marks a container as the plugin's. */
  readonly pins: string;
  /** Has a file for each unfinished operation that only this host may ask for, with its parameters. */
  readonly operations: string;
  /** The files and directories of services. */
  readonly ofServices: readonly string[];
  /** The records, if this host runs without etcd. */
  readonly localState: string;
  /** Says whether the records are kept in etcd or in a file. */
  readonly keptIn: string;
  readonly certificates: string;
  /** Directory of files that can be built again. */
  readonly cache: string;
  /** This host's copy of the records in etcd. */
  readonly recordCache: string;
  /** How long each deleted volume has been in the trash. */
  readonly trashAges: string;
  /** How fast each pool has copied snapshots. */
  readonly copySpeeds: string;
  /** Reports about purges that are not delivered yet. */
  readonly earlyDeletions: string;
  /** Where the plugin mounts a volume: a path in the plugin, below the `propagatedMount` of config.json. */
  readonly mountpoint: (volumeId: string) => string;
}

/**
 * Resolves when the plugin sees the same disks as the host, at and below this directory of the host
 * (mounts/host-view.ts). If the directory is in a pool that the plugin has created, that pool is mounted then
 * (disks/pool-mounts.ts).
 * @throws `unavailable` if it cannot
 */
export type AwaitMounts = (directory: string) => Promise<void>;

/**
 * Creates the paths.
 * @param hostRoot where the plugin sees the host's files: `/host` in the managed plugin, where config.json
 * mounts them
 * @param mountRoot where the plugin mounts volumes
 * @param filesOfServices their names in the state directory
 */
export function createHostPaths(
  hostRoot: string,
  mountRoot: string,
  awaitMounts: AwaitMounts = () => Promise.resolve(),
  filesOfServices: readonly string[] = [],
): HostPaths {
  const state = '/var/lib/openebs';
  const pools = path.join(state, 'pools');
  const containers = path.join(state, 'containers');
  return {
    view: (hostPath: string) => joinPaths(hostRoot, hostPath),
    awaitMounts,
    state,
    run: '/run/openebs',
    hostSockets: '/run/openebs/hosts',
    clusterSocket: '/run/openebs/docker.sock',
    pools,
    pool: (name: string) => childOf(pools, name),
    poolDisks: path.join(state, 'pool-disks'),
    poolIds: path.join(state, 'pool-ids'),
    poolClaims: path.join(state, 'pool-claims'),
    poolImages: path.join(state, 'pool-images'),
    poolImageIds: path.join(state, 'pool-image-ids'),
    poolDevices: path.join(state, 'pool-devices'),
    container: (name: string) => childOf(containers, name),
    containers,
    jobs: '/run/openebs/containers',
    etcdData: path.join(state, 'etcd'),
    etcdIncarnation: path.join(state, 'etcd-incarnation.json'),
    membership: path.join(state, 'membership.json'),
    transition: path.join(state, 'transition.json'),
    finishedTeardown: path.join(state, 'finished-teardown.json'),
    identity: path.join(state, 'node.json'),
    stateBackups: path.join(state, 'state-backups'),
    populating: path.join(state, 'populating'),
    suspensions: path.join(state, 'suspensions'),
    pins: path.join(state, 'pins', 'containers'),
    operations: path.join(state, 'operations'),
    ofServices: filesOfServices.map((name) => childOf(state, name)),
    localState: path.join(state, 'local'),
    keptIn: path.join(state, 'kept-in.json'),
    certificates: path.join(state, 'certificates'),
    cache: path.join(state, 'cache'),
    recordCache: path.join(state, 'cache', 'records.json'),
    trashAges: path.join(state, 'cache', 'trash-ages.json'),
    copySpeeds: path.join(state, 'cache', 'copy-speeds.json'),
    earlyDeletions: path.join(state, 'cache', 'early-deletions.json'),
    mountpoint: (volumeId: string) => childOf(mountRoot, volumeId),
  };
}

/**
 * Returns an error text if this path contains a symbolic link that the plugin must not follow, otherwise
 * null.
 *
 * The managed plugin sees the host's files below `/host`. So for the plugin, an absolute link points to
 * nothing, or to its own files, which an upgrade removes. Links that stay below `/host` are fine. Those in
 * the state directory must also stay in it, because the plugin follows the host's mounts only there.
 */
export async function findLinkProblem(
  paths: Pick<HostPaths, 'view' | 'state'>,
  directory: string,
): Promise<string | null> {
  const seen = paths.view(directory);
  if ((await realpath(seen).catch(() => null)) === seen) return null;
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
