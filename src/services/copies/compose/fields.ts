/**
 * Translates the settings of a container between the engine's names and those of Compose. Pure. A field that
 * is not in these tables gets lost in both directions.
 */
import type { ContainerSpec } from '../../../docker/shapes.js';
import { asList, asObject, asText, type JsonObject } from '../../../lib/json.js';
import { splitPair } from '../../../lib/text.js';

interface Conversion {
  readonly toCompose: (value: unknown) => unknown;
  readonly toEngine: (value: unknown) => unknown;
}
type Field = readonly [compose: string, engine: string, conversion?: Conversion];

const NANOSECONDS: Readonly<Record<string, number>> = {
  h: 3600e9,
  m: 60e9,
  s: 1e9,
  ms: 1e6,
  µs: 1e3,
  us: 1e3,
  ns: 1,
};

const same = (value: unknown) => value;
/** Compose prints a size as a text of digits. */
const number: Conversion = { toCompose: same, toEngine: Number };
const billionths: Conversion = {
  toCompose: (value) => Number(value) / 1e9,
  toEngine: (value) => Math.round(Number(value) * 1e9),
};
const duration: Conversion = {
  toCompose: (value) => `${String(Number(value) / 1e9)}s`,
  toEngine: (value) =>
    [...asText(value).matchAll(/([\d.]+)([a-zµ]+)/g)].reduce(
      (sum, [, amount, unit = '']) => sum + Math.round(Number(amount) * (NANOSECONDS[unit] ?? 0)),
      0,
    ),
};
/** A name without a value would make Compose take that from the user's shell. */
const variables: Conversion = {
  toCompose: (list) =>
    Object.fromEntries(
      asList(list)
        .map(asText)
        .filter((one) => one.includes('='))
        .map(splitPair),
    ),
  toEngine: (map) =>
    Object.entries(asObject(map)).flatMap(([name, value]) =>
      value === null ? [] : `${name}=${asText(value)}`,
    ),
};
const tmpfs: Conversion = {
  toCompose: (map) =>
    Object.entries(asObject(map)).map(([target, options]) =>
      [target, asText(options)].filter(Boolean).join(':'),
    ),
  toEngine: (list) =>
    Object.fromEntries(
      asList(list)
        .map((one) => asText(one).split(':'))
        .map(([target = '', options = '']) => [target, options]),
    ),
};
const ulimits: Conversion = {
  toCompose: (list) =>
    Object.fromEntries(
      asList(list)
        .map(asObject)
        .map(({ Hard, Name, Soft }) => [asText(Name), { soft: Soft, hard: Hard }]),
    ),
  toEngine: (map) =>
    Object.entries(asObject(map)).map(([Name, limit]) => {
      const { hard = 0, soft = 0 } =
        typeof limit === 'number' ? { hard: limit, soft: limit } : asObject(limit);
      return { Name, Soft: soft, Hard: hard };
    }),
};
/** The engine has the text of a seccomp profile, and Compose wants a file. So a copy gets the default. */
const withoutSeccomp = (list: unknown) => asList(list).filter((one) => !asText(one).startsWith('seccomp'));

const OF_HEALTH_CHECK: readonly Field[] = [
  ['test', 'Test'],
  ['interval', 'Interval', duration],
  ['timeout', 'Timeout', duration],
  ['retries', 'Retries'],
  ['start_period', 'StartPeriod', duration],
  ['start_interval', 'StartInterval', duration],
];
const healthCheck: Conversion = {
  toCompose: (check) => toCompose(OF_HEALTH_CHECK, asObject(check)),
  toEngine: (check) =>
    asObject(check)['disable'] === true ? { Test: ['NONE'] } : toEngine(OF_HEALTH_CHECK, asObject(check)),
};
/** Both have a form for "not even that of the image". */
const entrypoint: Conversion = {
  toCompose: (list) => (asList(list).join('') === '' ? [] : list),
  toEngine: (list) => (asList(list).length === 0 ? [''] : list),
};

const OF_CONFIG: readonly Field[] = [
  ['entrypoint', 'Entrypoint', entrypoint],
  ['command', 'Cmd'],
  ['environment', 'Env', variables],
  ['user', 'User'],
  ['working_dir', 'WorkingDir'],
  ['hostname', 'Hostname'],
  ['domainname', 'Domainname'],
  ['tty', 'Tty'],
  ['stdin_open', 'OpenStdin'],
  ['stop_signal', 'StopSignal'],
  ['healthcheck', 'Healthcheck', healthCheck],
];
const OF_HOST_CONFIG: readonly Field[] = [
  ['init', 'Init'],
  ['read_only', 'ReadonlyRootfs'],
  ['group_add', 'GroupAdd'],
  ['runtime', 'Runtime'],
  ['tmpfs', 'Tmpfs', tmpfs],
  ['shm_size', 'ShmSize', number],
  ['mem_limit', 'Memory', number],
  ['memswap_limit', 'MemorySwap', number],
  ['cpus', 'NanoCpus', billionths],
  ['cpu_shares', 'CpuShares'],
  ['cpu_period', 'CpuPeriod'],
  ['cpu_quota', 'CpuQuota'],
  ['cpuset', 'CpusetCpus'],
  ['pids_limit', 'PidsLimit'],
  ['oom_score_adj', 'OomScoreAdj'],
  ['ulimits', 'Ulimits', ulimits],
  ['storage_opt', 'StorageOpt'],
  ['sysctls', 'Sysctls'],
  ['cap_add', 'CapAdd'],
  ['cap_drop', 'CapDrop'],
  ['security_opt', 'SecurityOpt', { toCompose: withoutSeccomp, toEngine: withoutSeccomp }],
  // Only the way to the engine needs these, where they keep a service out of a copy.
  ['privileged', 'Privileged'],
  ['pid', 'PidMode'],
];

/** Returns the settings of a service, without its image, its mounts and its networks. */
export function settingsOfSpec(spec: ContainerSpec): JsonObject {
  return { ...toCompose(OF_CONFIG, spec), ...toCompose(OF_HOST_CONFIG, spec.HostConfig ?? {}) };
}

/** The reverse, for a service as `docker compose config` prints it. */
export function specOfSettings(service: JsonObject): ContainerSpec {
  return { ...toEngine(OF_CONFIG, service), HostConfig: toEngine(OF_HOST_CONFIG, service) };
}

/** Leaves out what is empty, as the engine reports each field that nobody has set. */
function toCompose(fields: readonly Field[], from: JsonObject): JsonObject {
  const isSet = (value: unknown) =>
    typeof value === 'object' ? Object.keys(value ?? {}).length > 0 : Boolean(value);
  return Object.fromEntries(
    fields
      .filter(([, engine]) => isSet(from[engine]))
      .map(([compose, engine, conversion]) => [compose, (conversion?.toCompose ?? same)(from[engine])]),
  );
}

function toEngine(fields: readonly Field[], from: JsonObject): JsonObject {
  return Object.fromEntries(
    fields
      .filter(([compose]) => (from[compose] ?? null) !== null)
      .map(([compose, engine, conversion]) => [engine, (conversion?.toEngine ?? same)(from[compose])]),
  );
}
