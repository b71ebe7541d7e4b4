/** The ceph.conf of the daemons. docs/decisions/replication.md has the reasons for these values. */
import { COPIES, COPIES_FOR_WRITE, drainPortOf, monitorAddress, type PoolSettings } from '../record.js';

export const DAEMONS = ['mon', 'mgr', 'osd'] as const;
export type Daemon = (typeof DAEMONS)[number];

/** Ceph stops all writers when an OSD has filled this share of its disk. The rest is for its own metadata. */
export const FULL_SHARE = 0.9;

const MIB = 2 ** 20;

type Settings = Readonly<Record<string, string | number | boolean>>;

/** With Ceph's defaults, writers wait 27 s when a host dies. */
const QUICK_DETECTION: Settings = {
  osd_heartbeat_grace: 6,
  osd_heartbeat_interval: 1,
  osd_mon_report_interval: 1,
  mon_osd_adjust_heartbeat_grace: false,
  mon_tick_interval: 1,
  mon_lease: 2,
  mon_election_timeout: 2,
  mon_client_ping_interval: 1,
  mon_client_ping_timeout: 4,
  mon_client_hunt_interval_max_multiple: 2,
  // Each snapshot also waits for a proposal, while its writers are blocked.
  paxos_propose_interval: 0.1,
  mon_mgr_beacon_grace: 10,
  mgr_stats_period: 2,
  mon_clock_drift_allowed: 1,
};

/** Clients read these from the monitors. */
export const CLIENT_SETTINGS: Settings = { mon_client_ping_interval: 1, mon_client_ping_timeout: 4 };

/** The daemons share their host with applications. */
const SMALL: Settings = {
  ms_async_op_threads: 1,
  osd_op_queue: 'wpq',
  osd_op_num_shards: 2,
  osd_target_pg_log_entries_per_osd: 30_000,
  bluestore_cache_autotune: false,
  bluestore_rocksdb_options_annex: `max_total_wal_size=${String(128 * MIB)}`,
  mon_memory_autotune: false,
  rocksdb_cache_size: 32 * MIB,
  // The image has none of the manager's modules.
  mgr_module_path: '/mnt',
  mgr_initial_modules: '""',
  osd_pool_default_pg_autoscale_mode: 'off',
};

const SAFE: Settings = {
  osd_pool_default_size: COPIES,
  osd_pool_default_min_size: COPIES_FOR_WRITE,
  osd_scrub_auto_repair: true,
  // Virtual disks count as rotating ones, on which the healing would crawl.
  osd_recovery_sleep_hdd: 0,
  osd_recovery_sleep_degraded_hdd: 0,
  mon_osd_nearfull_ratio: 0.8,
  mon_osd_backfillfull_ratio: 0.88,
  mon_osd_full_ratio: FULL_SHARE,
  osd_failsafe_full_ratio: 0.96,
  // By default, a monitor does not start with less than 5 % of its disk free, however large that is.
  mon_data_avail_crit: -1,
  auth_allow_insecure_global_id_reclaim: false,
};

const IN_CONTAINER: Settings = {
  keyring: '/spec/keyring',
  mon_data: '/data/store',
  osd_data: '/data/store',
  mgr_data: '/run',
  run_dir: '/run',
  crash_dir: '""',
  log_to_file: false,
  log_to_stderr: false,
  mon_cluster_log_to_file: false,
  ms_bind_msgr1: false,
};

const MODES = ['cluster', 'service', 'client', 'mon_cluster', 'mon_service', 'mon_client'];
const ENCRYPTED: Settings = Object.fromEntries(MODES.map((mode) => [`ms_${mode}_mode`, 'secure']));

export interface DaemonHost {
  /** The name of its member. */
  readonly name: string;
  readonly address: string;
  /** The addresses of the other members, as far as it knows them. */
  readonly peers: readonly string[];
  readonly memoryBytes: number;
}

/** A sixteenth of the host's memory. With 3 GiB, an OSD needs the 4 GiB that Ceph advises. */
export function cacheBytesFor(memoryBytes: number): number {
  return Math.min(3072, Math.max(128, Math.floor(memoryBytes / 16 / MIB))) * MIB;
}

/** Contains no key. */
export function configurationOf(pool: PoolSettings, daemon: Daemon, host: DaemonHost): string {
  const { address, memoryBytes, name, peers } = host;
  const isIpv6 = address.includes(':');
  const settings: Settings = {
    fsid: pool.fsid,
    // The own monitor always knows the others.
    mon_host: [...new Set([address, ...peers])].map((one) => monitorAddress(pool, one)).join(','),
    ...(daemon === 'mon'
      ? { public_addrv: monitorAddress(pool, address) }
      : { public_addr: address, cluster_addr: address }),
    ms_bind_ipv4: !isIpv6,
    ms_bind_ipv6: isIpv6,
    ms_bind_port_min: pool.port + 1,
    ms_bind_port_max: drainPortOf(pool) - 1,
    crush_location: `root=default host=${name}`,
    bluestore_cache_size: cacheBytesFor(memoryBytes),
    ...IN_CONTAINER,
    ...QUICK_DETECTION,
    ...SMALL,
    ...SAFE,
    ...(pool.isEncrypted && ENCRYPTED),
  };
  return [
    '[global]',
    ...Object.entries(settings).map(([key, value]) => `${key} = ${String(value)}`),
    '',
  ].join('\n');
}

/**
 * A new monitor takes the first keys of its Ceph from its keyring, which is why it has the administrator's.
 */
export function keyringOfMonitor({ adminSecret, monitorSecret }: PoolSettings): string {
  const caps = (services: readonly string[]) => services.map((one) => `caps ${one} = "allow *"\n`).join('');
  return (
    keyringOf('mon.', monitorSecret) +
    caps(['mon']) +
    keyringOf('client.admin', adminSecret) +
    caps(['mon', 'mgr', 'osd'])
  );
}

export function keyringOf(entity: string, secret: string): string {
  return `[${entity}]\nkey = ${secret}\n`;
}
