/**
 * The metrics for Prometheus. Totals and gauges are read at each scrape from existing statistics (`groups`).
 * Only histograms, and counters that no statistics contain, are updated here with each event and policy call.
 *
 * Process metrics are few, and have the names that dashboards know. prom-client's collectDefaultMetrics would
 * add forty series, a timer that wakes an idle process a hundred times a second, and an observer of each
 * garbage collection.
 */
import { setImmediate as yieldToEventLoop } from 'node:timers/promises';
import { Counter, Gauge, Histogram, Registry } from 'prom-client';
import type { PoolSpace } from '../dataplane/pools/pool-space.js';
import { actionName, type StreamItem } from '../docker/docker-event.js';
import type { EventStreamStats } from '../docker/event-stream.js';
import type { Use } from '../volumes/space/volume-use.js';
import { type ClusterFacts, clusterGroups } from './cluster-metrics.js';
import type { PolicyCall } from './evaluation.js';
import type { JournalStats } from './journal.js';
import { mapped, type MetricGroup } from './metric-group.js';
import type { RegistratorStats } from './registrator.js';

/** Counts what happens, and formats all metrics. */
export interface Metrics {
  /** Counts an item of the event stream that has arrived at `now`, in milliseconds since 1970. */
  readonly event: (item: StreamItem, now: number) => void;
  /** Counts a call of a policy. */
  readonly evaluated: (call: PolicyCall) => void;
  /** All metrics in the text format of Prometheus. Only the plugin has a cluster. */
  text(cluster?: ClusterFacts): Promise<string>;
  /** The content type of `text`. */
  readonly contentType: string;
}

/**
 * Creates the metrics in a registry of their own.
 * @param read called once per scrape
 */
export function createMetrics(
  read: () => MetricsSource,
  ofServices: readonly MetricGroup<unknown>[] = [],
): Metrics {
  const registry = new Registry();
  const contentType: string = registry.contentType;
  const event = createEventMetrics(registry);
  const evaluated = createEvaluationMetrics(registry);
  const updates = [...groups, ...ofServices].flatMap((group) => createUpdates(registry, group));
  return {
    event,
    evaluated,
    async text(cluster) {
      const before = performance.now();
      await yieldToEventLoop();
      const source = { ...read(), ...(cluster && { cluster }), eventLoopLagMs: performance.now() - before };
      for (const update of updates) update(source);
      return registry.metrics();
    },
    contentType,
  };
}

/** In seconds. A lag above the last value means that Docker or this process hangs. */
const LAG_BUCKETS = [0.005, 0.025, 0.1, 0.5, 2.5, 10, 60];
/** In seconds. A policy call is stopped after 100 ms. */
const EVALUATION_BUCKETS = [0.0002, 0.001, 0.005, 0.02, 0.1, 0.5];

function createEventMetrics(registry: Registry) {
  const registers = [registry];
  const events = new Counter({
    name: 'openebs_events_total',
    help: 'Docker events, and those of snapshots, backups, projects, pools and failed operations, by type and action.',
    labelNames: ['type', 'action'],
    registers,
  });
  const dropouts = new Counter({
    name: 'openebs_event_dropouts_total',
    help: 'How often events may have been missed, by reason. The plugin then lists all objects again.',
    labelNames: ['reason'],
    registers,
  });
  const lag = new Histogram({
    name: 'openebs_event_lag_seconds',
    help: 'Time from a Docker event until the plugin receives it. Some seconds are normal after a reconnect. At other times, they mean that the host needs more CPU.',
    buckets: LAG_BUCKETS,
    registers,
  });
  return (item: StreamItem, now: number): void => {
    if (item.kind === 'dropout') {
      dropouts.inc({ reason: item.dropout.reason });
      return;
    }
    const { event } = item;
    events.inc({ type: event.type, action: actionName(event) });
    // Swarm events have the time of another host. The lag may be negative after a clock was corrected.
    if (event.scope !== 'swarm') lag.observe(Math.max(0, now / 1e3 - Number(event.timeNano) / 1e9));
  };
}

function createEvaluationMetrics(registry: Registry) {
  const registers = [registry];
  const seconds = new Histogram({
    name: 'openebs_policy_evaluation_seconds',
    help: 'Duration of a policy call. A call is stopped after 0.1 s. After five such calls the policy skips the object.',
    labelNames: ['policy'],
    buckets: EVALUATION_BUCKETS,
    registers,
  });
  const errors = new Counter({
    name: 'openebs_policy_errors_total',
    help: 'Failed policy calls by kind of object; earlier registrations stay. The log has the reason.',
    labelNames: ['policy', 'kind'],
    registers,
  });
  return ({ policy, kind, tookMs, failed }: PolicyCall): void => {
    seconds.observe({ policy }, tookMs / 1e3);
    if (failed) errors.inc({ policy, kind });
  };
}

/** The statistics that each scrape reads. */
export interface MetricsSource {
  /** Missing while the registrator is off or starting. Then its metrics are absent. */
  readonly registrator?: RegistratorStats;
  readonly stream: EventStreamStats;
  /** Missing if the registrator runs without the plugin. It then writes no journal. */
  readonly journal?: JournalStats;
  /** As in `GET /v1/health`. */
  readonly healthy: boolean;
  /** Volumes that are mounted on this host. Missing without the plugin, like `pools`. */
  readonly volumes?: readonly Use[];
  readonly pools?: Readonly<Record<string, PoolSpace>>;
  readonly unmountedPools?: readonly string[];
}

interface Scrape extends MetricsSource {
  readonly cluster?: ClusterFacts;
  readonly eventLoopLagMs: number;
}

function createUpdates(registry: Registry, group: MetricGroup<Scrape>) {
  const { label, metrics, prefix } = group;
  return Object.entries(metrics).map(([name, help]) => {
    const labelNames = label === undefined ? [] : [label];
    const options = { name: `${prefix}${name}`, help, labelNames, registers: [registry] };
    const metric = name.endsWith('_total') ? new Counter(options) : new Gauge(options);
    return (source: Scrape) => {
      metric.reset();
      // reset() sets a metric without labels to 0. If there is no value, the metric has to be absent instead.
      if (label === undefined) metric.remove();
      for (const [part, values] of Object.entries(group.read(source))) {
        const value = values?.[name.replace(/_total$/, '')];
        if (value !== undefined) metric.inc(label === undefined ? {} : { [label]: part }, Number(value));
      }
    };
  });
}

const groups: readonly MetricGroup<Scrape>[] = [
  {
    prefix: 'openebs_',
    metrics: { healthy: '1 if all background tasks succeed. If 0, GET /v1/health names the problem.' },
    read: ({ healthy }) => ({ all: { healthy } }),
  },
  ...clusterGroups,
  {
    prefix: 'openebs_volume_',
    label: 'volume',
    metrics: {
      size_bytes: 'Size of each volume that is mounted on this host.',
      used_bytes: 'Used space in the volume.',
      free_bytes: 'Free space in the volume. Near 0, delete files, or resize the volume.',
      stalled_seconds:
        'How long reads and writes have waited for an answer. Above 10, check the host that stores the data, and the network.',
      files: 'Files and directories in the volume.',
      free_files:
        'Files that can still be created. Near 0, delete files, or copy the data to a volume with a higher maximum (option mkfs).',
    },
    read: ({ volumes = [] }) =>
      Object.fromEntries(
        volumes.map(({ volume, sizeBytes, used, free, stalledMs, files }) => [
          volume,
          {
            size_bytes: sizeBytes,
            used_bytes: used,
            free_bytes: free,
            stalled_seconds: stalledMs / 1e3,
            files: files.used,
            free_files: files.free,
          },
        ]),
      ),
  },
  {
    prefix: 'openebs_pool_',
    label: 'pool',
    metrics: {
      size_bytes: 'Size of the disk of each pool on this host.',
      free_bytes:
        'Free space on the disk of each pool, without reserved space. Below 5 % of the disk (at least 128 MiB, at most 1 GiB), the volumes of the pool get no more space.',
      reserved_bytes: 'Space that volumes need to overwrite data which they share with snapshots and clones.',
      free_files: 'Files that can still be created on the disk of each pool.',
    },
    read: ({ pools }) =>
      mapped(pools, ({ sizeBytes, freeBytes, claimedBytes = 0, freeFiles }) => ({
        size_bytes: sizeBytes,
        free_bytes: freeBytes,
        reserved_bytes: claimedBytes,
        free_files: freeFiles,
      })),
  },
  {
    prefix: 'openebs_pools_',
    metrics: {
      unmounted:
        'Pools of this host whose image or device is not mounted. `docker openebs pool ls` says why.',
    },
    read: ({ unmountedPools }) => ({ all: { unmounted: unmountedPools?.length } }),
  },
  {
    prefix: 'openebs_event_stream_',
    metrics: {
      connected: '1 while the plugin receives Docker events. If 0 for minutes, check Docker.',
      reconnects_total: 'Reconnects to the event stream. Some after a Docker restart are normal.',
      events_total: 'Events received, without duplicates.',
      duplicates_total: 'Events received again after a reconnect and skipped.',
      malformed_total: 'Invalid lines in the event stream.',
    },
    read: ({ stream }) => ({ all: { ...stream, reconnects: Math.max(0, stream.connects - 1) } }),
  },
  {
    prefix: 'openebs_journal_',
    metrics: {
      records: 'Events of this host stored in etcd.',
      queued: 'Events not stored yet. If it grows, etcd is unavailable or slow.',
      written_total: 'Events stored.',
      duplicates_total: 'Events skipped, because they were already stored.',
      filtered_total: 'Routine events left out, because EVENTS_NOISE is false.',
      lost_total:
        'Events lost because the queue was full. `docker openebs events --type journal` shows when.',
      trimmed_total: 'Events deleted by EVENTS_MAX_AGE and EVENTS_MAX_COUNT.',
      failures_total: 'Failed writes; the log has the reason.',
    },
    read: ({ journal }) => ({ all: journal && { ...journal } }),
  },
  {
    prefix: 'openebs_',
    label: 'kind',
    metrics: { objects: 'Docker objects by kind.' },
    read: ({ registrator }) => mapped(registrator?.objects.known, (count) => ({ objects: count })),
  },
  {
    prefix: 'openebs_objects_',
    metrics: {
      pending: 'Objects waiting for inspection. If it stays above 0, Docker is slow.',
      inspections_total: 'Inspected objects.',
      changes_total: 'Changes passed to policies.',
      reconciles_total: 'Full comparisons with Docker: at the start, after missed events, every few minutes.',
      failures_total: 'Failed Docker queries and policy calls, which are retried; the log has the reason.',
    },
    read: ({ registrator }) => ({ all: registrator && { ...registrator.objects, known: undefined } }),
  },
  {
    prefix: 'openebs_policy_',
    label: 'policy',
    metrics: {
      running: '1 if the policy runs. If 0, GET /v1/registry has the reason.',
      problem: '1 if the policy has a problem; GET /v1/registry shows it.',
    },
    read: ({ registrator }) =>
      Object.fromEntries(
        (registrator?.policies ?? []).map(({ name, running, problem }) => [
          name,
          { running, problem: problem !== null },
        ]),
      ),
  },
  {
    prefix: 'openebs_registrator_',
    metrics: { ready: '1 after the first complete registration.' },
    read: ({ registrator }) => ({ all: { ready: registrator?.ready } }),
  },
  {
    prefix: 'openebs_registrations_',
    label: 'backend',
    metrics: {
      wanted: 'Keys that this host registers.',
      pending: 'Keys waiting to be written. If above 0 for minutes, the registry is unavailable.',
      writes_total: 'Successful writes.',
      failures_total: 'Failed writes, which are retried.',
      conflicts: 'Keys that hosts or policies want to set to different values; GET /v1/registry lists them.',
      foreign: 'Keys not registered because another program has written them; GET /v1/registry lists them.',
      lease_age_seconds:
        'Time since the last successful renewal of the oldest lease. Registrations expire when it reaches the lease time.',
    },
    read: ({ registrator }) =>
      mapped(
        registrator?.backends,
        ({ conflicts, foreign, leaseAgeSeconds, wanted, pending, writes, failures }) => ({
          wanted,
          pending,
          writes,
          failures,
          conflicts: conflicts.length,
          foreign: foreign.length,
          lease_age_seconds: leaseAgeSeconds,
        }),
      ),
  },
  {
    prefix: '',
    metrics: {
      process_resident_memory_bytes: 'Memory of the plugin, without its containers.',
      nodejs_heap_size_used_bytes: 'JavaScript heap in use. If it grows for days, report a memory leak.',
      process_start_time_seconds: 'Start of the process, in seconds since 1970.',
      process_cpu_seconds_total: 'CPU time, user and system.',
      openebs_event_loop_active_seconds_total:
        'Time that the event loop was busy. A rate near 1 means that the plugin is overloaded.',
      openebs_event_loop_lag_seconds: 'Delay of the event loop at the time of the scrape.',
    },
    read: ({ eventLoopLagMs }) => {
      const { user, system } = process.cpuUsage();
      const { rss, heapUsed } = process.memoryUsage();
      return {
        all: {
          process_resident_memory_bytes: rss,
          nodejs_heap_size_used_bytes: heapUsed,
          process_start_time_seconds: Math.round(performance.timeOrigin) / 1e3,
          process_cpu_seconds: (user + system) / 1e6,
          openebs_event_loop_active_seconds: performance.eventLoopUtilization().active / 1e3,
          openebs_event_loop_lag_seconds: eventLoopLagMs / 1e3,
        },
      };
    },
  },
];
