/** A Compose project with every attribute of a service and of a network that a lab host can run. */
import { isOlder } from '../../../src/docker/engine-api.js';
import { cgroupPrefix, runStamp } from '../../support/lab-leftovers.js';

const words = (text: string) => text.trim().split(/\s+/);

/** The attributes in the specification of July 2026. `endpoint` is a network of a service. */
export const SPECIFIED = {
  service: words(`
    annotations attach blkio_config build cap_add cap_drop cgroup cgroup_parent command configs container_name
    cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset
    credential_spec depends_on deploy develop device_cgroup_rules devices dns dns_opt dns_search domainname
    entrypoint env_file environment expose extends external_links extra_hosts gpus group_add healthcheck
    hostname image init ipc isolation label_file labels links logging mac_address mem_limit mem_reservation
    mem_swappiness memswap_limit models network_mode networks oom_kill_disable oom_score_adj pid pids_limit
    platform ports post_start pre_start pre_stop privileged profiles provider pull_policy pull_refresh_after
    read_only restart runtime scale secrets security_opt shm_size stdin_open stop_grace_period stop_signal
    storage_opt sysctls tmpfs tty ulimits use_api_socket user userns_mode uts volumes volumes_from working_dir`),
  endpoint: words(`
    aliases driver_opts gw_priority interface_name ipv4_address ipv6_address link_local_ips mac_address
    priority`),
  network: words('attachable driver driver_opts enable_ipv4 enable_ipv6 external internal ipam labels name'),
};

const NOT_IN_THE_LAB = {
  'service.cpu_count': 'it is for Windows',
  'service.cpu_percent': 'it is for Windows',
  'service.credential_spec': 'it is for Windows',
  'service.cpu_rt_period':
    'the engine needs a share of real time, which all lab hosts would take from one kernel',
  'service.cpu_rt_runtime': 'as cpu_rt_period',
  'service.gpus': 'lab hosts have no graphics card',
  'service.models': "it needs Docker's Model Runner",
  'service.privileged': 'it needs all capabilities, and the machine may lack some',
  'service.provider': 'such a service has no container',
  'service.storage_opt': "it needs XFS with quotas for Docker's data directory",
  'volumes without a name': 'such a project gets no standby; projects.test.ts rolls one back',
};

/** The version of the engine's API that each needs. */
const NEWER = {
  'service.annotations': '1.43',
  'healthcheck.start_interval': '1.44',
  'endpoint.mac_address': '1.44',
  'the effect of service.mac_address with Compose 5': '1.44',
  'bind.recursive': '1.44',
  'volume.subpath': '1.45',
  'endpoint.driver_opts': '1.46',
  'endpoint.gw_priority': '1.48',
  'network.enable_ipv4': '1.48',
  'volumes of the type image': '1.48',
  'endpoint.interface_name': '1.49',
};

/** Returns the attributes that the project lacks on an engine, each with the reason. */
export function leftOut(apiVersion: string): Record<string, string> {
  const tooNew = Object.entries(NEWER)
    .filter(([, needed]) => isOlder(apiVersion, needed))
    .map(([name, needed]) => [name, `it needs version ${needed} of the API, not ${apiVersion}`] as const);
  return { ...NOT_IN_THE_LAB, ...Object.fromEntries(tooNew) };
}

/** The beginning of each MAC address that the project chooses. */
export const CHOSEN_MAC = '02:aa:bb:cc:dd:';
export const DEVICE = '/run/gadget';
export const PORT = 8080;
export const SUBNET = '10.71.0.0/24';
/** Outside of the cgroups of the hosts, so the test removes it. */
export const CGROUP = `${cgroupPrefix}${runStamp()}-attributes`;

/** What each host needs for the project. */
export const PREPARE_HOST = `mknod ${DEVICE} c 1 3; docker network create --subnet 10.74.0.0/24 outside`;

/** The files beside the Compose file. */
export const FILES = {
  '.env': 'COMPOSE_PROFILES=extra\nTOKEN=from a variable\n',
  'main.env': 'FROM_FILE=yes\n',
  'main.labels': 'from.file=yes\n',
  'common.yaml': { services: { common: { environment: { INHERITED: 'yes' } } } },
  'seccomp.json': { defaultAction: 'SCMP_ACT_ALLOW' },
  'key.txt': 'from a file\n',
  'conf/app': 'setting\n',
  'build/Dockerfile': 'FROM lab\n',
};

/** The files in the container `main` that are no part of its image, nor of its inspection. */
export const FILES_OF_MAIN = '/run/secrets/token /run/secrets/key /etc/inline /conf/app';

type Attributes = Record<string, unknown>;
/** Returns the attributes if the engine is new enough for the feature. */
type IfRuns = <Value>(feature: keyof typeof NEWER, value: Value) => Value | undefined;

const IDLE = "trap 'exit 0' TERM USR1; sleep 1000000 & wait";
const HOOK = { command: ['true'], user: 'root', working_dir: '/tmp', environment: { HOOK: 'yes' } };

/** Each has the volume, so that an operation on the volume stops all of them. */
function service(more: Attributes): Attributes {
  return { image: 'lab', pull_policy: 'never', restart: 'always', volumes: ['data:/data'], ...more };
}

function processAttributes(ifRuns: IfRuns): Attributes {
  return {
    annotations: ifRuns('service.annotations', { 'example.note': 'yes' }),
    attach: false,
    // The image exists, so Compose does not build it.
    build: { context: 'build' },
    command: [IDLE],
    container_name: 'main',
    depends_on: { base: { condition: 'service_healthy', restart: true } },
    develop: { watch: [{ path: 'conf', action: 'restart' }] },
    entrypoint: ['sh', '-c'],
    env_file: [{ path: 'main.env' }],
    environment: { EMPTY: '', UNSET: null, DOLLAR: 'a$$b' },
    extends: { file: 'common.yaml', service: 'common' },
    group_add: ['4321'],
    healthcheck: { disable: true },
    init: true,
    isolation: 'default',
    label_file: ['main.labels'],
    labels: { 'openebs.failover': 'true', empty: '' },
    logging: { driver: 'local', options: { 'max-size': '1m' } },
    platform: `linux/${process.arch === 'x64' ? 'amd64' : process.arch}`,
    post_start: [HOOK],
    pre_stop: [HOOK],
    pull_refresh_after: '1w',
    runtime: 'runc',
    stdin_open: true,
    stop_grace_period: '7s',
    stop_signal: 'SIGUSR1',
    tty: true,
    working_dir: '/tmp',
  };
}

function limitAttributes(): Attributes {
  const rate = (value: number) => [{ path: '/dev/loop0', rate: value }];
  return {
    blkio_config: {
      device_read_bps: rate(2 ** 30),
      device_read_iops: rate(50_000),
      device_write_bps: rate(2 ** 29),
      device_write_iops: rate(40_000),
    },
    cap_add: ['NET_ADMIN'],
    cap_drop: ['MKNOD'],
    cgroup: 'private',
    cgroup_parent: `/${CGROUP}`,
    cpu_period: 50_000,
    cpu_quota: 40_000,
    cpu_shares: 512,
    cpuset: '0',
    device_cgroup_rules: ['c 1:5 r'],
    devices: [`${DEVICE}:/dev/gadget:rw`],
    mem_limit: '64m',
    mem_reservation: '32m',
    mem_swappiness: 10,
    memswap_limit: '96m',
    oom_kill_disable: true,
    oom_score_adj: 100,
    pids_limit: 100,
    security_opt: ['no-new-privileges:true', 'seccomp=seccomp.json'],
    shm_size: '8m',
    sysctls: { 'net.core.somaxconn': 512 },
    ulimits: { nproc: 1000, nofile: { soft: 512, hard: 1024 } },
    userns_mode: 'host',
  };
}

function networkAttributes(ifRuns: IfRuns): Attributes {
  const mac = (last: string) => ifRuns('endpoint.mac_address', CHOSEN_MAC + last);
  return {
    dns: ['127.0.0.53'],
    dns_opt: ['ndots:2'],
    dns_search: ['shop.test'],
    domainname: 'shop.test',
    expose: ['9000', '9001-9002/udp'],
    external_links: ['elsewhere:far'],
    extra_hosts: ['printer=10.71.0.9', 'gateway=host-gateway'],
    hostname: 'front',
    links: ['base:database'],
    networks: {
      back: {
        aliases: ['shop'],
        ipv4_address: '10.71.0.5',
        ipv6_address: 'fd00:71::5',
        link_local_ips: ['169.254.7.1'],
        mac_address: mac('01'),
        priority: 10,
      },
      default: { gw_priority: ifRuns('endpoint.gw_priority', 5) },
      inner: {
        aliases: ['front', 'hidden'],
        driver_opts: ifRuns('endpoint.driver_opts', {
          'com.docker.network.endpoint.sysctls': 'net.ipv4.conf.IFNAME.log_martians=1',
        }),
        interface_name: ifRuns('endpoint.interface_name', 'inner0'),
      },
      lan: { ipv4_address: '10.73.0.5', mac_address: mac('02') },
      outside: {},
      six: ifRuns('network.enable_ipv4', {}),
    },
    ports: [`${String(PORT)}:80`, '127.0.0.1:8081-8082:81-82/udp', { target: 83, name: 'any', mode: 'host' }],
  };
}

function fileAttributes(ifRuns: IfRuns): Attributes {
  const bind = { propagation: 'rprivate', recursive: ifRuns('bind.recursive', 'disabled') };
  return {
    configs: [{ source: 'inline', target: '/etc/inline', mode: 0o444 }],
    secrets: ['key', { source: 'token', uid: '1234', gid: '1234', mode: 0o400 }],
    tmpfs: ['/scratch:size=1m'],
    use_api_socket: true,
    volumes: [
      'data:/data',
      { type: 'bind', source: './conf', target: '/conf', read_only: true, bind },
      { type: 'tmpfs', target: '/memory', tmpfs: { size: '2m', mode: 0o1770 } },
      ifRuns('volumes of the type image', {
        type: 'image',
        source: 'assets',
        target: '/assets',
        image: { subpath: 'etc' },
      }),
    ].filter(Boolean),
  };
}

function servicesOf(ifRuns: IfRuns): Record<string, Attributes> {
  const part = { nocopy: true, subpath: ifRuns('volume.subpath', 'part') };
  const check = { interval: '1h', timeout: '1m', retries: 5, start_period: '1h' };
  const interval = ifRuns('healthcheck.start_interval', { start_interval: '1s' }) ?? { interval: '2s' };
  return {
    base: service({
      command: ['sh', '-c', `mkdir -p /data/part; ${IDLE}`],
      healthcheck: { test: 'test -d /data/part', ...check, ...interval },
      ipc: 'shareable',
      mac_address: `${CHOSEN_MAC}03`,
      networks: { back: {} },
    }),
    main: service({
      ...processAttributes(ifRuns),
      ...limitAttributes(),
      ...networkAttributes(ifRuns),
      ...fileAttributes(ifRuns),
    }),
    // The other services have what contradicts an attribute of these two.
    donor: service({
      cpus: 0.5,
      depends_on: { base: { condition: 'service_healthy' } },
      network_mode: 'bridge',
      profiles: ['extra'],
      read_only: true,
      restart: 'unless-stopped',
      volumes: [{ type: 'volume', source: 'data', target: '/part', volume: part }],
    }),
    sidecar: service({
      command: ['sh', '-c', IDLE],
      entrypoint: [],
      ipc: 'service:base',
      network_mode: 'service:base',
      pid: 'service:base',
      volumes_from: ['donor:ro'],
    }),
    linked: service({ links: ['donor:giver'], network_mode: 'bridge', user: '1234:1234', uts: 'host' }),
    worker: service({
      deploy: {
        resources: { limits: { cpus: '0.25', memory: '32m', pids: 50 }, reservations: { memory: '16m' } },
        restart_policy: { condition: 'on-failure', max_attempts: 3 },
      },
      network_mode: 'host',
      // The engine cannot give the mounts of `main` to a hook, because one is a tmpfs.
      pre_start: [HOOK],
      restart: undefined,
      scale: 2,
    }),
  };
}

function networksOf(ifRuns: IfRuns): Record<string, Attributes | undefined> {
  const range = {
    ip_range: '10.71.0.128/25',
    gateway: '10.71.0.254',
    aux_addresses: { printer: '10.71.0.9' },
  };
  return {
    back: {
      attachable: true,
      driver: 'bridge',
      driver_opts: { 'com.docker.network.driver.mtu': '1400' },
      enable_ipv6: true,
      ipam: {
        driver: 'default',
        config: [{ subnet: SUBNET, ...range }, { subnet: 'fd00:71::/64' }],
        options: { note: 'yes' },
      },
      labels: { tier: 'back' },
      name: 'backbone',
    },
    inner: { internal: true },
    lan: {
      driver: 'macvlan',
      driver_opts: { parent: 'eth0' },
      ipam: { config: [{ subnet: '10.73.0.0/24' }] },
    },
    outside: { external: true },
    six: ifRuns('network.enable_ipv4', {
      enable_ipv4: false,
      enable_ipv6: true,
      ipam: { config: [{ subnet: 'fd00:72::/64' }] },
    }),
  };
}

/** Returns the Compose file for an engine with this version of the API. */
export function composeFile(apiVersion: string) {
  const ifRuns: IfRuns = (feature, value) => (isOlder(apiVersion, NEWER[feature]) ? undefined : value);
  return {
    services: servicesOf(ifRuns),
    networks: networksOf(ifRuns),
    volumes: { data: { driver: 'openebs', driver_opts: { size: '64M' } } },
    configs: { inline: { content: 'from the Compose file' } },
    secrets: { key: { file: 'key.txt' }, token: { environment: 'TOKEN' } },
  };
}
