import { readFileSync } from 'node:fs';
import { z } from 'zod';
import {
  type AccessMode,
  accessModes,
  address,
  type BuiltInName,
  dayStart,
  directoryPath,
  duration,
  endpoint,
  type FileSystem,
  fileSystems,
  hostPath,
  labels,
  type ListenAddress,
  listenAddress,
  matching,
  policies,
  poolPattern,
  scheduler,
  size,
  sizeLimits,
  type Syslog,
  syslog,
  targetPorts,
  text,
  wholeNumber,
} from './values.js';
import { AppError } from '../errors.js';
import type { DayStart } from '../lib/day-start.js';
import { parsePlacementDefaults } from '../lib/placement.js';
import { formatSize } from '../lib/size.js';
import { logLevels } from '../log.js';

/**
 * The part of config.json, Docker's description of the plugin, that lists the settings of `docker plugin
 * set`.
 */
interface PluginConfig {
  readonly env: readonly { readonly name: string; readonly value: string; readonly description: string }[];
}

const pluginConfig = JSON.parse(
  readFileSync(new URL('../../config.json', import.meta.url), 'utf8'),
) as PluginConfig;

/**
 * Returns config.json with the settings of the services. The build gives this to Docker, and docs/settings.md
 * has its table.
 */
export function pluginConfigWith(ofServices: readonly Setting<unknown>[]): PluginConfig {
  const added = ofServices.map(({ name, description, fallback }) => ({
    name,
    description,
    value: fallback,
    settable: ['value'],
  }));
  return { ...pluginConfig, env: [...pluginConfig.env, ...added] };
}

/**
 * The settings of the plugin, checked and converted. Paths are those on the host: `HostPaths.view` converts
 * them for the plugin.
 */
export interface Config extends VolumeConfig {
  readonly logLevel: (typeof logLevels)[number];
  /** Empty: the ID of the engine. */
  readonly nodeId: string;
  readonly dockerSocket: string;
  /** What to mount at the state directory. Undefined: what was mounted there before, usually nothing. */
  readonly dataDirectory: string | undefined;
  /** Whether the plugin installs `docker openebs` on the host. */
  readonly registersCommand: boolean;
  readonly cluster: 'etcd' | 'none';
  readonly etcd: EtcdConfig;
  /** Whether hosts of the cluster can use each other's Docker engine. */
  readonly clusterApi: boolean;
  readonly syslog: { readonly to: Syslog; readonly caFile: string | undefined };
  /** Null: only the admin socket serves the metrics. */
  readonly metricsListen: ListenAddress | null;
  readonly memberGraceMs: number;
  readonly discovery: 'multicast' | 'none';
  /** In minutes after midnight. An empty time zone means that of the host. */
  readonly dayStart: DayStart;
  readonly stateBackup: { readonly everyMs: number; readonly keep: number };
  readonly events: { readonly maxCount: number; readonly maxAgeMs: number; readonly includeRoutine: boolean };
  readonly policies: {
    /** Null: the registrator is off. */
    readonly defaults: readonly BuiltInName[] | null;
    readonly directory: string;
  };
  readonly registry: { readonly closeMode: 'hand-over' | 'withdraw' };
  readonly consul: ConsulConfig;
  readonly nodeLabels: Readonly<Record<string, string>>;
  /** The values of the services' settings, by name. Read them with `settingOf`. */
  readonly ofServices: Readonly<Record<string, unknown>>;
}

/** A setting that belongs to a service. */
export interface Setting<T> {
  readonly name: string;
  /** Users read it in `docker plugin inspect`, and in docs/settings.md. */
  readonly description: string;
  readonly fallback: string;
  readonly type: z.ZodType<T>;
}

/** Returns the value of a setting that was given to `parseConfig`. */
export function settingOf<T>({ ofServices }: Config, { name }: Setting<T>): T {
  if (!Object.hasOwn(ofServices, name))
    throw new AppError('internal', `no service has declared the setting ${name}`);
  // The cast: the type of this setting has made the value.
  return ofServices[name] as T;
}

interface EtcdConfig {
  /** Empty: the plugin runs its own etcd, unless `cluster` is none. */
  readonly endpoints: readonly string[];
  readonly caFile: string | undefined;
  readonly certFile: string | undefined;
  readonly keyFile: string | undefined;
  readonly user: string | undefined;
  readonly passwordFile: string | undefined;
  /**
   * Client port of the plugin's own etcd. The next port is its peer port, the one after that is for the link
   * between hosts.
   */
  readonly port: number;
}

interface ConsulConfig {
  /** Undefined: no Consul. */
  readonly address: string | undefined;
  readonly takesOver: boolean;
  readonly tokenFile: string | undefined;
  readonly caFile: string | undefined;
  readonly certFile: string | undefined;
  readonly keyFile: string | undefined;
}

interface VolumeConfig {
  readonly targetAddress: string;
  readonly targetPorts: { readonly first: number; readonly last: number };
  readonly maxVolumes: number;
  readonly defaults: { readonly sizeBytes: number; readonly fs: FileSystem; readonly pool: string };
  readonly access: AccessMode;
  /** The defaults for the placement options of volumes, by option. */
  readonly placement: Readonly<Record<string, string>>;
  readonly scheduler: {
    /** The scheduler's socket on the host; null: the built-in scheduler. */
    readonly path: string | null;
    readonly onFailure: 'built-in' | 'refuse';
  };
  readonly mountTimeoutMs: number;
  readonly drainTimeoutMs: number;
  /** Infinity: never. */
  readonly vsmIdleMs: number;
  /** 0 means that there is no trash. */
  readonly trashKeepMs: number;
  /** How long the heartbeat outlives a host that fails. */
  readonly heartbeatMs: number;
  /**
   * How long the heartbeat of a host must have been gone before others take over. With `heartbeatMs`, it adds
   * up to FAILOVER_AFTER.
   */
  readonly failoverAfterMs: number;
}

/** How long the heartbeat outlives a host, unless FAILOVER_AFTER is shorter than 20 s. */
export const HEARTBEAT_MS = 15_000;

type Read = <T>(name: string, type: z.ZodType<T>) => T;

const varLib = hostPath('/var/lib');
/** Undefined for an empty setting. */
const optional = <T>(read: (value: string) => T) => text((value) => (value === '' ? undefined : read(value)));
const listenAddressOrNone = text((value) => (value === 'none' ? null : listenAddress(value)));
const file = optional(varLib);

function readSettings(read: Read, ofServices: readonly Setting<unknown>[]): Config {
  return {
    logLevel: read('LOG_LEVEL', z.enum(logLevels)),
    nodeId: read(
      'NODE_ID',
      matching(/^([a-zA-Z0-9][a-zA-Z0-9_.:-]{0,127})?$/, 'letters, digits, "_", ".", ":" and "-"'),
    ),
    dockerSocket: read('DOCKER_SOCKET', text(hostPath('/run'))),
    dataDirectory: read('DATA_DIR', optional(directoryPath)),
    registersCommand: read('REGISTER_COMMAND', z.enum(['yes', 'no'])) === 'yes',
    cluster: read('CLUSTER', z.enum(['etcd', 'none'])),
    etcd: readEtcd(read),
    clusterApi: read('CLUSTER_API', z.enum(['off', 'on'])) === 'on',
    syslog: { to: read('SYSLOG', text(syslog)), caFile: read('SYSLOG_CA_FILE', file) },
    metricsListen: read('METRICS_LISTEN', listenAddressOrNone),
    memberGraceMs: read('MEMBER_GRACE', duration('5s', '30d')),
    discovery: read('DISCOVERY', z.enum(['multicast', 'none'])),
    dayStart: read('DAY_START', text(dayStart)),
    stateBackup: {
      everyMs: read('STATE_BACKUP_EVERY', duration('0s', '30d')),
      keep: read('STATE_BACKUP_KEEP', wholeNumber(1, 1000)),
    },
    ...readVolumeSettings(read),
    events: {
      maxCount: read('EVENTS_MAX_COUNT', wholeNumber(1, 100_000)),
      maxAgeMs: read('EVENTS_MAX_AGE', duration('1m', '365d')),
      includeRoutine: read('EVENTS_NOISE', z.stringbool({ truthy: ['true', '1'], falsy: ['false', '0'] })),
    },
    policies: {
      defaults: read('POLICIES', text(policies)),
      directory: read('POLICY_DIR', text(varLib)),
    },
    registry: { closeMode: read('REGISTRY_AT_STOP', z.enum(['hand-over', 'withdraw'])) },
    consul: {
      address: read('CONSUL_ADDRESS', optional(endpoint)),
      takesOver: read('CONSUL_TAKE_OVER', z.enum(['no', 'yes'])) === 'yes',
      tokenFile: read('CONSUL_TOKEN_FILE', file),
      caFile: read('CONSUL_CA_FILE', file),
      certFile: read('CONSUL_CERT_FILE', file),
      keyFile: read('CONSUL_KEY_FILE', file),
    },
    nodeLabels: read('NODE_LABELS', text(labels)),
    ofServices: Object.fromEntries(ofServices.map(({ name, type }) => [name, read(name, type)])),
  };
}

function readEtcd(read: Read): EtcdConfig {
  const urls = (value: string) => (value === '' ? [] : value.split(',').map((url) => endpoint(url.trim())));
  return {
    endpoints: read('ETCD_ENDPOINTS', text(urls)),
    caFile: read('ETCD_CA_FILE', file),
    certFile: read('ETCD_CERT_FILE', file),
    keyFile: read('ETCD_KEY_FILE', file),
    user: read('ETCD_USER', optional(String)),
    passwordFile: read('ETCD_PASSWORD_FILE', file),
    port: read('ETCD_PORT', wholeNumber(1024, 65_533)),
  };
}

function readVolumeSettings(read: Read): VolumeConfig {
  const poolNames = 'lower case letters, digits, "_", "." and "-", beginning with a letter or a digit';
  return {
    targetAddress: read('TARGET_ADDRESS', text(address)),
    targetPorts: read('TARGET_PORTS', text(targetPorts)),
    maxVolumes: read('MAX_VOLUMES', wholeNumber(1, 10_000)),
    defaults: {
      sizeBytes: read('DEFAULT_SIZE', text(size)),
      fs: read('DEFAULT_FS', z.enum(fileSystems)),
      pool: read('DEFAULT_POOL', matching(poolPattern, poolNames)),
    },
    access: read('ACCESS', z.enum(accessModes)),
    placement: read('PLACEMENT', text(parsePlacementDefaults)),
    scheduler: {
      path: read('SCHEDULER', text(scheduler)),
      onFailure: read('SCHEDULER_FAILURE', z.enum(['built-in', 'refuse'])),
    },
    mountTimeoutMs: read('MOUNT_TIMEOUT', duration('1s', '110s')),
    drainTimeoutMs: read('DRAIN_TIMEOUT', duration('1s', '1h')),
    vsmIdleMs: read('VSM_IDLE', duration('1s', '365d', 'never')),
    trashKeepMs: read('TRASH_KEEP', duration('1s', '365d', '0')),
    ...splitFailoverTime(read('FAILOVER_AFTER', duration('5s', '365d'))),
  };
}

/**
 * Splits FAILOVER_AFTER into the lease time and a grace time. etcd counts a lease in whole seconds. The grace
 * time lets a host that has lost its lease write a new heartbeat.
 */
function splitFailoverTime(totalMs: number): Pick<VolumeConfig, 'heartbeatMs' | 'failoverAfterMs'> {
  const heartbeatMs = Math.min(HEARTBEAT_MS, Math.ceil((totalMs * 0.75) / 1000) * 1000);
  return { heartbeatMs, failoverAfterMs: totalMs - heartbeatMs };
}

/** Settings that contradict each other, each with the reason. */
function* conflictsIn({ etcd, consul, defaults }: Config): Generator<[string, string]> {
  const httpsCount = etcd.endpoints.filter((url) => url.startsWith('https:')).length;
  if (httpsCount > 0 && httpsCount < etcd.endpoints.length)
    yield ['ETCD_ENDPOINTS', 'must use http for all endpoints, or https for all'];
  if (!etcd.certFile !== !etcd.keyFile || (etcd.certFile && !etcd.caFile))
    yield ['ETCD_CERT_FILE', 'ETCD_CERT_FILE and ETCD_KEY_FILE must be set together, and need ETCD_CA_FILE'];
  if (!etcd.user !== !etcd.passwordFile)
    yield ['ETCD_USER', 'ETCD_USER and ETCD_PASSWORD_FILE must be set together'];
  if (!consul.certFile !== !consul.keyFile)
    yield ['CONSUL_CERT_FILE', 'CONSUL_CERT_FILE and CONSUL_KEY_FILE must be set together'];
  const minBytes = sizeLimits.minBytes[defaults.fs];
  if (defaults.sizeBytes < minBytes)
    yield ['DEFAULT_SIZE', `must be at least ${formatSize(minBytes)} for ${defaults.fs}`];
}

function* clusterApiConflictsIn({ clusterApi }: Config, runsEtcd: boolean): Generator<[string, string]> {
  if (clusterApi && !runsEtcd)
    yield [
      'CLUSTER_API',
      'this needs the etcd of the plugin: set CLUSTER_API=off, or clear ETCD_ENDPOINTS and set CLUSTER=etcd',
    ];
}

function* clusterConflictsIn(config: Config): Generator<[string, string]> {
  const { cluster, etcd } = config;
  const external = {
    ETCD_ENDPOINTS: etcd.endpoints[0],
    ETCD_CA_FILE: etcd.caFile,
    ETCD_CERT_FILE: etcd.certFile,
    ETCD_KEY_FILE: etcd.keyFile,
    ETCD_USER: etcd.user,
    ETCD_PASSWORD_FILE: etcd.passwordFile,
  };
  for (const [name, value] of Object.entries(external))
    if (cluster === 'none' && value !== undefined)
      yield [name, `CLUSTER=none uses no etcd: clear ${name}, or set CLUSTER=etcd`];
  const runsEtcd = cluster === 'etcd' && etcd.endpoints.length === 0;
  yield* clusterApiConflictsIn(config, runsEtcd);
  if (cluster === 'etcd') yield* portConflictsIn(config, runsEtcd);
}

/** With the user's etcd, only the last of the three ports is used: that of the link between hosts. */
function* portConflictsIn({ etcd, targetPorts }: Config, runsEtcd: boolean): Generator<[string, string]> {
  const linkPort = etcd.port + 2;
  const firstUsed = runsEtcd ? etcd.port : linkPort;
  if (linkPort < targetPorts.first || firstUsed > targetPorts.last) return;
  const used = runsEtcd
    ? 'this port and the next two'
    : `the port of the link between hosts, ETCD_PORT + 2 = ${String(linkPort)},`;
  yield ['ETCD_PORT', `${used} must be outside of TARGET_PORTS`];
}

/** The port for metrics opens early, so it could take a port that volumes need. */
function* metricsConflictsIn({ etcd, metricsListen, targetPorts }: Config): Generator<[string, string]> {
  if (metricsListen === null) return;
  const reserved = [targetPorts, { first: etcd.port, last: etcd.port + 2 }];
  if (reserved.some(({ first, last }) => metricsListen.port >= first && metricsListen.port <= last))
    yield [
      'METRICS_LISTEN',
      'the port must not be one of TARGET_PORTS, ETCD_PORT or the two after ETCD_PORT',
    ];
}

/**
 * Reads all settings. An empty value means the default: `docker plugin set NAME=` leaves an empty value.
 * @throws AppError `invalid_argument` that names all wrong settings together
 */
export function parseConfig(
  env: Readonly<Record<string, string | undefined>>,
  ofServices: readonly Setting<unknown>[] = [],
): Config {
  const issues: { message: string; path: [string] }[] = [];
  const defaults = new Map(pluginConfigWith(ofServices).env.map(({ name, value }) => [name, value]));
  const read: Read = (name, type) => {
    const given = env[name]?.trim() ?? '';
    const parsed = type.safeParse(given === '' ? defaults.get(name) : given);
    if (parsed.success) return parsed.data;
    issues.push(...parsed.error.issues.map(({ message }): (typeof issues)[0] => ({ message, path: [name] })));
    // Nobody uses this value: any issue ends in an error.
    return undefined as never;
  };
  const config = readSettings(read, ofServices);
  if (issues.length === 0)
    for (const [name, message] of [
      ...conflictsIn(config),
      ...clusterConflictsIn(config),
      ...metricsConflictsIn(config),
    ])
      issues.push({ message, path: [name] });
  if (issues.length === 0) return deepFreeze(config);
  throw new AppError('invalid_argument', [
    'invalid settings (correct them with "sudo docker openebs set NAME=VALUE", or with "docker plugin set"):',
    ...z.prettifyError({ issues }).split('\n'),
  ]);
}

function deepFreeze<T>(value: T): T {
  if (typeof value === 'object' && value !== null) Object.values(value).forEach(deepFreeze);
  return Object.freeze(value);
}
