/**
 * Chooses the options of a container that its copy keeps. Pure.
 *
 * INVARIANTS
 * - The copy keeps each option that only restricts, and none that gives it more of its host.
 * - An option that can also loosen is written anew from its harmless parts. The engine accepts forms that
 *   this file does not read, such as a text in place of a list, or a field name in another case.
 */
import { mountsOf } from '../../../docker/container-spec.js';
import type { ContainerSpec, HostConfig } from '../../../docker/shapes.js';
import { asList, asObject, asText, type JsonObject, only } from '../../../lib/json.js';

/** They change only the container itself. Docker gives most of them by default. */
const HARMLESS_CAPABILITY =
  /^(CAP_)?(AUDIT_WRITE|CHOWN|DAC_OVERRIDE|FOWNER|FSETID|IPC_LOCK|KILL|MKNOD|NET_BIND_SERVICE|SETFCAP|SETGID|SETPCAP|SETUID|SYS_CHROOT|SYS_NICE)$/i;
/** They allow packets with any address, or set the clock of the host. A copy runs without them. */
const DROPPED_CAPABILITY = /^(CAP_)?(NET_ADMIN|NET_RAW|SYS_TIME)$/i;

/** No value of these opens the host to the container. */
const KEPT_AS_THEY_ARE = [
  'BlkioDeviceReadBps',
  'BlkioDeviceReadIOps',
  'BlkioDeviceWriteBps',
  'BlkioDeviceWriteIOps',
  'CpuPeriod',
  'CpuQuota',
  'CpusetCpus',
  'CpusetMems',
  'GroupAdd',
  'Init',
  'KernelMemoryTCP',
  'Memory',
  'MemorySwap',
  'NanoCpus',
  'PidsLimit',
  'ReadonlyRootfs',
  'Runtime',
  'ShmSize',
  'StorageOpt',
];
/** Docker's defaults allow all ports and all groups. */
const RESTRICTING_SYSCTLS = ['net.ipv4.ip_unprivileged_port_start', 'net.ipv4.ping_group_range'];
/** They let a process go before the real project. */
const PRIORITY_LIMITS = ['nice', 'rtprio'];
/** A quarter of the weight of a normal container. */
const MAX_CPU_SHARES = 256;

/** These never loosen. Old clients write a colon in place of the equals sign. */
const STRICT_OPTION = /^(no-new-privileges([=:](true|1))?|seccomp[=:]builtin|apparmor[=:]docker-default)$/;
const PROFILE_OPTION = /^(seccomp|apparmor|label)[=:]/;
const UNCONFINED_OPTION = /^\w+[=:](unconfined|disable|type:(spc|unconfined)_t)$/;
const TMPFS_OPTION = /^(ro|rw|exec|noexec|nosuid|nodev|(size|mode|uid|gid|nr_blocks|nr_inodes)=\w+%?)$/;

/** A list in a request replaces these defaults of Docker. */
const DEFAULT_PATHS = {
  MaskedPaths: [
    '/proc/acpi',
    '/proc/asound',
    '/proc/interrupts',
    '/proc/kcore',
    '/proc/keys',
    '/proc/latency_stats',
    '/proc/sched_debug',
    '/proc/scsi',
    '/proc/timer_list',
    '/proc/timer_stats',
    '/sys/devices/virtual/powercap',
    '/sys/firmware',
  ],
  ReadonlyPaths: ['/proc/bus', '/proc/fs', '/proc/irq', '/proc/sys', '/proc/sysrq-trigger'],
};

/** Returns why a container cannot run confined, such as `it is privileged`; null if it can. */
export function blockerOf(spec: ContainerSpec): string | null {
  const host = spec.HostConfig ?? {};
  const capability = textsOf(host['CapAdd']).find(
    (name) => !HARMLESS_CAPABILITY.test(name) && !DROPPED_CAPABILITY.test(name),
  );
  const devices = [...(host.Devices ?? []), ...(host.DeviceRequests ?? [])];
  if (host['Privileged'] === true) return 'it is privileged';
  if (host.NetworkMode === 'host') return 'it uses the network of its host';
  if (host.PidMode === 'host') return 'it sees the processes of its host';
  if (devices.length > 0 || host.Runtime?.startsWith('nvidia')) return 'it uses devices';
  if (capability !== undefined) return `it needs the capability ${capability}`;
  // Another container could replace that subdirectory of the copy with a link.
  if (host.Mounts?.some(({ VolumeOptions }) => asText(VolumeOptions?.['Subpath']) !== ''))
    return 'it mounts a subpath of a volume';
  const socket = mountsOf(spec).find(({ source, type }) => type === 'bind' && source.endsWith('.sock'));
  return socket ? `it uses ${socket.source}` : null;
}

/**
 * True if a container has its own seccomp or AppArmor profile, or an SELinux label. Such a profile replaces
 * Docker's, so it can allow more as well as less.
 */
export function hasOwnProfile({ HostConfig }: ContainerSpec): boolean {
  return textsOf(HostConfig?.['SecurityOpt']).some(isOwnProfile);
}

/** Returns the fields for the `HostConfig` of the copy, without its mounts and its network. */
export function restrictionsOf(host: HostConfig): JsonObject {
  const shares = Number(host['CpuShares']);
  return {
    ...only(host, KEPT_AS_THEY_ARE),
    ...(host.IpcMode === 'none' && { IpcMode: 'none' }),
    ...(host['CgroupnsMode'] === 'private' && { CgroupnsMode: 'private' }),
    ...hiddenPathsOf(host),
    CapAdd: textsOf(host['CapAdd']).filter((name) => HARMLESS_CAPABILITY.test(name)),
    CapDrop: [...textsOf(host['CapDrop']), 'NET_RAW'],
    SecurityOpt: textsOf(host['SecurityOpt']).filter((one) => STRICT_OPTION.test(one) || isOwnProfile(one)),
    Sysctls: only(asObject(host['Sysctls']), RESTRICTING_SYSCTLS),
    Tmpfs: tmpfsOf(host),
    Ulimits: asList(host['Ulimits'])
      .map((limit) => only(asObject(limit), ['Name', 'Soft', 'Hard']))
      .filter(({ Name }) => !PRIORITY_LIMITS.includes(asText(Name))),
    CpuShares: shares > 0 ? Math.min(shares, MAX_CPU_SHARES) : MAX_CPU_SHARES,
    OomScoreAdj: 1000,
  };
}

function isOwnProfile(option: string): boolean {
  return PROFILE_OPTION.test(option) && !STRICT_OPTION.test(option) && !UNCONFINED_OPTION.test(option);
}

/** Leaves the choice to the engine, unless the container hides more than Docker does. */
function hiddenPathsOf(host: HostConfig): JsonObject {
  return Object.fromEntries(
    Object.entries(DEFAULT_PATHS).flatMap(([field, defaults]) => {
      const added = textsOf(host[field]).filter((path) => !defaults.includes(path));
      return added.length > 0 ? [[field, [...defaults, ...added]]] : [];
    }),
  );
}

function tmpfsOf(host: HostConfig): JsonObject {
  const harmless = (options: unknown) =>
    asText(options)
      .split(',')
      .filter((option) => TMPFS_OPTION.test(option))
      .join(',');
  return Object.fromEntries(
    Object.entries(asObject(host['Tmpfs'])).map(([target, options]) => [target, harmless(options)]),
  );
}

function textsOf(list: unknown): string[] {
  return asList(list).map(asText);
}
