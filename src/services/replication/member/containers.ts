/**
 * The containers of this host's daemons (plugin/roles/CephDaemon.pm). Each sees only its own key and data.
 */
import type { HostPaths } from '../../../dataplane/host-paths.js';
import type { RoleContainer } from '../../../dataplane/roles/role-container.js';
import type { RoleSpec } from '../../../dataplane/roles/role-directory.js';
import { ROLE_LABEL } from '../../../docker/container-labels.js';
import { configurationOf, type Daemon, keyringOf, keyringOfMonitor } from '../ceph/configuration.js';
import { drainPortOf, monitorAddress } from '../record.js';
import { IMAGE_FILE } from './disk.js';
import { type DaemonEntry, type MemberFile, memberPath } from './member-file.js';

/** What the containers need to know besides the member's file. */
export interface Surroundings {
  readonly paths: HostPaths;
  readonly cluster: string;
  /** The addresses of all hosts that may use the pool. */
  readonly clients: readonly string[];
  readonly drainSeconds: number;
  readonly memoryBytes: number;
}

/** The role waits for other hosts after the drain time, and then for its daemon. */
const QUIT_SECONDS = 15;

export function containerNameOf(daemon: Daemon): string {
  return `openebs-ceph-${daemon}`;
}

export function containerOf(
  member: MemberFile,
  daemon: Daemon,
  entry: DaemonEntry,
  surroundings: Surroundings,
): RoleContainer {
  const { cluster, drainSeconds, paths } = surroundings;
  const hasImage = daemon === 'osd' && member.device === null;
  return {
    container: {
      name: containerNameOf(daemon),
      image: entry.image,
      command: ['ceph-daemon'],
      labels: { [ROLE_LABEL]: 'ceph-daemon', 'openebs.cluster': cluster },
      binds: [
        ...(daemon === 'mgr' ? [] : [{ source: memberPath(paths, daemon), target: '/data' }]),
        ...(hasImage ? [{ source: memberPath(paths, IMAGE_FILE), target: '/disk' }] : []),
      ],
      capabilities: [],
      devices: daemon === 'osd' && member.device !== null ? [member.device] : [],
      deviceRules: [],
      securityOptions: ['label=disable', 'no-new-privileges'],
      stopTimeoutSeconds: drainSeconds + QUIT_SECONDS,
    },
    spec: specOf(member, daemon, entry, surroundings),
  };
}

function specOf(
  member: MemberFile,
  daemon: Daemon,
  entry: DaemonEntry,
  surroundings: Surroundings,
): RoleSpec {
  const { address, members, name, pool } = member;
  const { clients, drainSeconds, memoryBytes } = surroundings;
  const peers = members.filter((one) => one.name !== name).map((one) => one.address);
  const hosts = [...new Set([address, ...peers, ...clients])].toSorted();
  return {
    lines: [
      ['daemon', daemon],
      ['id', entry.id],
      ['pinned', 'yes'],
      ...(entry.isFormatted ? [] : [['format', 'yes'] as const]),
      ...linesOf(member, daemon),
      ['drain', String(drainSeconds)],
      ['port', String(drainPortOf(pool))],
      ...hosts.map((host) => ['host', host] as const),
    ],
    secrets: {
      'ceph.conf': configurationOf(pool, daemon, { name, address, peers, memoryBytes }),
      keyring:
        entry.secret === undefined
          ? keyringOfMonitor(pool)
          : keyringOf(`${daemon}.${entry.id}`, entry.secret),
    },
  };
}

/** `start` has all that a daemon must restart for. */
function linesOf(member: MemberFile, daemon: Daemon): RoleSpec['lines'] {
  const { device, monitorMap, osdUuid, pool, sizeBytes } = member;
  const address = member.address.toLowerCase().replaceAll(/[.:]/g, '-');
  switch (daemon) {
    case 'mon':
      return [
        ['start', monitorMap.id],
        ['fsid', pool.fsid],
        ...monitorMap.members.map(
          (one) => ['monitor', `${one.name} ${monitorAddress(pool, one.address)}`] as const,
        ),
      ];
    case 'mgr':
      return [['start', address]];
    case 'osd':
      return [
        ['start', `${address}-${String(sizeBytes)}`],
        ['uuid', osdUuid],
        ['disk', device ?? '/disk'],
        ['size', String(sizeBytes)],
      ];
  }
}
