import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';

export interface Row {
  readonly name: string;
  readonly value: number;
  readonly unit: string;
  readonly bar: number;
  /** How the limit `bar` is calculated, with figures of the same run. */
  readonly yardstick: string;
  readonly verdict: 'ok' | 'MISSED' | 'EMPTY';
}

interface Expected extends Pick<Row, 'bar' | 'unit' | 'yardstick'> {
  /** How many items were measured or checked. If there were none, the value means nothing, and the verdict is EMPTY. */
  readonly of?: number;
}

/** BENCH=short measures everything, but so few times that the figures mean nothing. */
export const isShort = process.env['BENCH'] === 'short';
/** For yardsticks that take long, and are no limit. */
export const unlessShort = <T>(measure: () => Promise<T>): Promise<T | null> =>
  isShort ? Promise.resolve(null) : measure();
export const sized = (many: number, few: number): number => (isShort ? few : many);

/** All figures of `make bench`. A bench fails if it measures other figures. */
const rowsOf = {
  main: [
    'plugin process start -> socket listening',
    'docker openebs --help, script',
    'docker openebs --help, single executable',
    'create, ready to mount',
    'first mount',
    'later mount',
    'unmount',
    'remove',
    'plugin memory, idle',
    '4k randwrite, depth 1',
    '4k randwrite, depth 32',
    '4k randread, depth 1',
    '4k randread, depth 32',
    '1 MiB write, depth 4',
    '1 MiB read, depth 4',
    'buffered writes by iSCSI, 300 MiB and fsync',
    'Get, 1,000 volumes, etcd stopped, p99',
    'List, 1,000 volumes, etcd stopped, p99',
    'Capabilities, 1,000 volumes, etcd stopped, p99',
    'plugin memory, 1,000 volumes',
  ],
  disk: [
    'own host: 4k randwrite, depth 1',
    'own host: 4k randwrite, depth 32',
    'own host: 4k randread, depth 1',
    'own host: 4k randread, depth 32',
    'own host: 1M write, depth 4',
    'own host: 1M read, depth 4',
    'eight volumes: start of the container',
    'eight volumes: restart of the container',
  ],
  idle: [
    'no volumes: processor, plugin and etcd',
    '100 idle volumes: processor',
    '100 idle volumes: memory',
    '100 mounted idle volumes: processor',
    '100 mounted idle volumes: memory',
    'plugin memory after these volumes and their events',
    '100 mounted idle volumes: memory, beyond the same host after their removal',
    'mount on another host -> its VSM is awake',
    'mount over iSCSI, VSM awake',
    'eight volumes of another host, VSMs asleep',
    'eight volumes of another host, VSMs awake',
    'host of a cluster: processor, plugin and etcd',
  ],
  ceph: [
    'Ceph: first mount, with mkfs',
    'Ceph: later mount',
    'Ceph: 4k randwrite, depth 1',
    'Ceph: 4k randwrite, depth 32',
    'Ceph: 4k randread, depth 1',
    'Ceph: 4k randread, depth 32',
    'Ceph: 1M write, depth 4',
    'Ceph: 1M read, depth 4',
    'Ceph: containers and images of a host without a Ceph pool',
    'Ceph is unreachable: life of a volume in another pool',
    'Ceph is unreachable: start of the plugin -> first mount in another pool',
    'Ceph: memory of the client and of one mounted volume',
  ],
  copy: ['sparse copy: until its source is free', 'sparse copy: until it is on the disk'],
  transfer: ['move: first pass over the link', 'move: last pass over 2 GiB without changes'],
  placement: ['choice of a host, 1,000 volumes on 30 hosts'],
  postgres: [
    'PostgreSQL, 1 client',
    'PostgreSQL, 8 clients',
    'writers held after ten snapshots with pgbench between them',
  ],
  snapshots: [
    'rollback of a project of three services',
    'snapshot of a mounted 10 GiB volume',
    'writers held, fresh volume',
    'clone of a snapshot of 10 GiB, ready to mount',
    'first backup of a volume in use',
    'second backup of an unchanged volume: added',
  ],
  cluster: [
    'end of the second join -> three healthy voters',
    'move of a quiet 2 GiB volume: its container is stopped',
    "leader's etcd killed -> first write, the worst",
    "leader's host without power -> first write, the worst",
    'end of the grace time -> a spare votes, three healthy',
    'power for all four hosts -> first mount by a container',
    'acknowledged writes that are lost',
    'writes in doubt that were not resolved',
    'writes refused',
  ],
  failover: ['power loss -> first answer from the standby, the worst', 'the same, beyond FAILOVER_AFTER'],
  clusterApi: [
    'docker ps, 1,000 containers on 10 hosts',
    'memory after 2,000 more calls and 20,000 events',
    'docker exec -i, 200 MB to another host',
    'docker cp, 200 MB from another host',
  ],
  registrator: [
    'registrations in bulk, 10,000 keys',
    '1,000 containers: start to all registered',
    '1,000 containers: memory',
    '1,000 containers: resync, writes',
    'evaluations per event, 1,000 objects',
    '1,000 containers: start to all in the file for Traefik',
    '1,000 containers: event to the file for Traefik, slowest',
    'memory after 100,000 more events',
    'the last event of these to all registered',
    'a policy in the sandbox, one container, median',
    'event to etcd beyond the debounce, 100/s, p50',
    'event to etcd beyond the debounce, 100/s, p99',
    'containers made and removed, 8 callers, etcd paused, of the rate alone',
    'volumes made and removed, 8 callers, etcd paused, of the rate alone',
  ],
} as const;

const rows: Row[] = [];

function add(name: string, value: number, { of = 1, ...expected }: Expected, isWithin: boolean): void {
  const isEmpty = !Number.isFinite(value) || !Number.isFinite(expected.bar) || of === 0;
  rows.push({ name, value, ...expected, verdict: isEmpty ? 'EMPTY' : isWithin ? 'ok' : 'MISSED' });
}

/** Adds a figure that must not be above its limit. */
export function atMost(name: string, value: number, expected: Expected): void {
  add(name, value, expected, value <= expected.bar);
}

/**
 * Adds a figure that must not be below its limit. A figure with a limit of 0 counts as empty, because any value would reach it.
 */
export function atLeast(name: string, value: number, expected: Expected): void {
  add(name, value, expected.bar === 0 ? { ...expected, of: 0 } : expected, value >= expected.bar);
}

const FILE = isShort ? 'build/bench-short.json' : 'build/bench.json';

/**
 * Prints the table, and replaces the earlier figures of this bench in build/bench.json.
 * @throws if a figure is missing, unknown or empty, but not if it misses its limit
 */
export function report(bench: keyof typeof rowsOf): void {
  const round = (value: number) => (value >= 100 ? value.toFixed(0) : value.toPrecision(3));
  const cells = rows.map((row) => [
    row.name,
    `${round(row.value)} ${row.unit}`,
    `${round(row.bar)} ${row.unit}`,
    row.verdict,
    row.yardstick,
  ]);
  const table = [['figure', 'measured', 'limit', '', 'yardstick of the same run'], ...cells];
  const widths = [0, 1, 2, 3].map((column) => Math.max(...table.map((row) => row[column]?.length ?? 0)));
  const lines = table.map((row) => row.map((cell, column) => cell.padEnd(widths[column] ?? 0)).join('  '));
  console.log(lines.join('\n'));
  mkdirSync('build', { recursive: true });
  const all = [...rowsOfOthers(bench), ...rows.map((row) => ({ bench, ...row }))];
  writeFileSync(FILE, `${JSON.stringify(all, null, 2)}\n`);
  const names: readonly string[] = rows.map(({ name }) => name);
  const wrong = [
    ...rowsOf[bench].filter((name) => !names.includes(name)).map((name) => `missing: ${name}`),
    ...names
      .filter((name) => !(rowsOf[bench] as readonly string[]).includes(name))
      .map((name) => `unknown: ${name}`),
    ...rows.filter(({ verdict }) => verdict === 'EMPTY').map(({ name }) => `empty: ${name}`),
  ];
  if (wrong.length > 0)
    throw new Error(`the bench ${bench} has missing, unknown or empty figures:\n${wrong.join('\n')}`);
}

function rowsOfOthers(bench: string): unknown[] {
  try {
    const before = JSON.parse(readFileSync(FILE, 'utf8')) as { bench?: string }[];
    return before.filter((row) => row.bench !== undefined && row.bench !== bench);
  } catch {
    return [];
  }
}

export function median(values: readonly number[]): number {
  return values.toSorted((one, other) => one - other)[Math.floor(values.length / 2)] ?? NaN;
}

export function percentile(values: readonly number[], share: number): number {
  return values.toSorted((one, other) => one - other)[Math.ceil(values.length * share) - 1] ?? NaN;
}

export async function timedMs(operation: () => Promise<unknown>): Promise<number> {
  const start = performance.now();
  await operation();
  return performance.now() - start;
}
