/** What Ceph says about itself, and what follows from that. Pure functions. */
import { z } from 'zod';
import { COPIES, COPIES_FOR_WRITE, type Member, memberShape, tagOf } from '../record.js';
import { FULL_SHARE } from './configuration.js';

export interface Monitor extends Member {
  readonly isInQuorum: boolean;
}

export interface Osd {
  readonly id: number;
  readonly uuid: string;
  readonly isUp: boolean;
  /** Ceph places data on it. It ends that for an OSD that has been down for ten minutes. */
  readonly isIn: boolean;
  /** Both 0 unless it has reported them. */
  readonly sizeBytes: number;
  readonly usedBytes: number;
  /** How long its disk has needed for a write in the last seconds. Missing if it has not reported that. */
  readonly writeMs?: number | undefined;
}

/** A placement group: the unit in which Ceph copies data. */
export interface Group {
  readonly id: string;
  /** Such as `active` and `clean`. */
  readonly states: readonly string[];
  /** The OSDs that are up and have all of its data. Null while its OSDs do not agree yet. */
  readonly holders: readonly number[] | null;
  /** What it still has to copy. */
  readonly bytesToCopy: number;
}

export interface CephState {
  readonly monitors: readonly Monitor[];
  readonly osds: readonly Osd[];
  /** Null while no manager answers. Empty before the RBD pool exists. */
  readonly groups: readonly Group[] | null;
  readonly hasManager: boolean;
  readonly isFull: boolean;
  /** How many copies a write needs. */
  readonly copiesForWrite: number;
  readonly healedBytesPerSecond: number;
  /** Ceph's health checks: their summaries by their codes. */
  readonly checks: Readonly<Record<string, string>>;
}

/** The answers to the commands with these names. The last three are null if no manager has answered. */
export interface CephAnswers {
  readonly status: unknown;
  readonly monDump: unknown;
  readonly osdDump: unknown;
  readonly osdDf: unknown;
  readonly osdPerf?: unknown;
  readonly pgLs: unknown;
}

const statusShape = z.object({
  health: z.object({
    checks: z.record(z.string(), z.object({ summary: z.object({ message: z.string() }) })),
  }),
  quorum_names: z.array(z.string()),
  pgmap: z.object({ recovering_bytes_per_sec: z.number().default(0) }),
  mgrmap: z.object({ available: z.boolean() }),
});
const monDumpShape = z.object({
  mons: z.array(
    z.object({
      name: z.string(),
      public_addrs: z.object({ addrvec: z.array(z.object({ addr: z.string() })) }),
    }),
  ),
});
const osdDumpShape = z.object({
  pools: z.array(z.object({ min_size: z.number(), flags_names: z.string() })),
  osds: z.array(
    z.object({ osd: z.number(), uuid: z.string(), up: z.number(), in: z.number(), up_from: z.number() }),
  ),
});
const osdDfShape = z.object({
  nodes: z.array(z.object({ id: z.number(), kb: z.number(), kb_used: z.number() })),
});
const osdPerfShape = z.object({
  osdstats: z.object({
    osd_perf_infos: z.array(
      z.object({ id: z.number(), perf_stats: z.object({ commit_latency_ms: z.number() }) }),
    ),
  }),
});
const groupShape = z.object({
  pgid: z.string(),
  state: z.string(),
  reported_epoch: z.coerce.number(),
  acting: z.array(z.number()),
  avail_no_missing: z.array(z.coerce.number()),
  stat_sum: z.object({
    num_bytes: z.number(),
    num_objects: z.number(),
    num_objects_degraded: z.number(),
    num_objects_misplaced: z.number(),
  }),
});
const pgLsShape = z.object({ pg_stats: z.array(groupShape).default([]) });

export function hasManager(status: unknown): boolean {
  return statusShape.parse(status).mgrmap.available;
}

/** Leaves out monitors that an expert has added. */
export function parseState(answers: CephAnswers): CephState {
  const status = statusShape.parse(answers.status);
  const { osds, pools } = osdDumpShape.parse(answers.osdDump);
  const upSince = new Map(osds.filter(({ up }) => up === 1).map((one) => [one.osd, one.up_from]));
  const groups = pgLsShape.safeParse(answers.pgLs).data?.pg_stats.map((group) => groupOf(group, upSince));
  return {
    monitors: monDumpShape.parse(answers.monDump).mons.flatMap(({ name, public_addrs: { addrvec } }) => {
      const address = addrvec[0]?.addr.replace(/^\[?(.*?)\]?:\d+$/, '$1');
      const { data: member } = memberShape.safeParse({ name, address });
      return member ? { ...member, isInQuorum: status.quorum_names.includes(name) } : [];
    }),
    osds: parseOsds(answers),
    // A manager that has just started knows no groups.
    groups: groups === undefined || (groups.length === 0 && pools.length > 0) ? null : groups,
    hasManager: status.mgrmap.available,
    isFull: pools.some(({ flags_names: flags }) => flags.split(',').includes('full')),
    copiesForWrite: Math.min(COPIES, ...pools.map((pool) => pool.min_size)),
    healedBytesPerSecond: status.pgmap.recovering_bytes_per_sec,
    checks: Object.fromEntries(
      Object.entries(status.health.checks).map(([code, { summary }]) => [code, summary.message]),
    ),
  };
}

export function parseOsds({ osdDf, osdDump, osdPerf }: Partial<CephAnswers>): Osd[] {
  const spaces = osdDfShape.safeParse(osdDf).data?.nodes ?? [];
  const speeds = osdPerfShape.safeParse(osdPerf).data?.osdstats.osd_perf_infos ?? [];
  return osdDumpShape.parse(osdDump).osds.map((one) => {
    const { kb = 0, kb_used: used = 0 } = spaces.find(({ id }) => id === one.osd) ?? {};
    const space = { sizeBytes: kb * 1024, usedBytes: used * 1024 };
    const writeMs = speeds.find(({ id }) => id === one.osd)?.perf_stats.commit_latency_ms;
    return { id: one.osd, uuid: one.uuid, isUp: one.up === 1, isIn: one.in === 1, ...space, writeMs };
  });
}

/** @param upSince the epoch in which each OSD that is up has started */
function groupOf(group: z.infer<typeof groupShape>, upSince: ReadonlyMap<number, number>): Group {
  const states = group.state.split('+');
  const has = (...some: string[]) => some.some((state) => states.includes(state));
  const { num_bytes: bytes, num_objects: objects, ...counts } = group.stat_sum;
  // A report is some seconds old. An OSD that has restarted since may have missed writes.
  const isCurrent = (osd: number) => (upSince.get(osd) ?? Infinity) <= group.reported_epoch;
  const reported = has('clean') ? group.acting : group.avail_no_missing;
  const holders = has('down', 'incomplete')
    ? []
    : has('active', 'peered')
      ? reported.filter(isCurrent)
      : null;
  const copies = counts.num_objects_degraded + counts.num_objects_misplaced;
  return { id: group.pgid, states, holders, bytesToCopy: objects === 0 ? 0 : (bytes / objects) * copies };
}

export function osdOf({ osds }: Pick<CephState, 'osds'>, member: Pick<Member, 'name'>): Osd | undefined {
  return osds.find(({ uuid }) => uuid.startsWith(tagOf(member)));
}

/**
 * Returns how many complete copies each block has at least, without those of the given OSDs. Null while Ceph
 * does not know that.
 */
export function copiesOf({ groups }: CephState, without: readonly number[] = []): number | null {
  if (groups === null || groups.some(({ holders }) => holders === null)) return null;
  const counts = groups.map(({ holders }) => (holders ?? []).filter((id) => !without.includes(id)).length);
  return Math.min(COPIES, ...counts);
}

export function bytesToCopy({ groups }: CephState): number {
  return Math.round((groups ?? []).reduce((sum, group) => sum + group.bytesToCopy, 0));
}

export function hasGroupThatIs({ groups }: CephState, ...some: readonly string[]): boolean {
  return (groups ?? []).some(({ states }) => some.some((state) => states.includes(state)));
}

/** True if the monitors would have a majority after this one has left their list. */
export function keepsQuorumWithout({ monitors }: CephState, { name }: Member): boolean {
  const others = monitors.filter((one) => one.name !== name);
  return others.filter(({ isInQuorum }) => isInQuorum).length > others.length / 2;
}

/** True if writers go on when any one host stops. */
export function survivesOneMore(state: CephState): boolean {
  const voting = state.monitors.filter(({ isInQuorum }) => isInQuorum).length;
  return copiesOf(state) === COPIES && voting - 1 > state.monitors.length / 2;
}

/** True if writers go on when this host stops. */
export function worksWithout(state: CephState, member: Member): boolean {
  const voting = state.monitors.filter(({ isInQuorum, name }) => isInQuorum && name !== member.name).length;
  const copies = copiesOf(state, [osdOf(state, member)?.id ?? -1]) ?? 0;
  return copies >= COPIES_FOR_WRITE && voting > state.monitors.length / 2;
}

export interface Space {
  /** What volumes can write, in one copy. 0 if it is not known. */
  readonly sizeBytes: number;
  /** Of the fullest OSD, which stops all writers at 1. */
  readonly usedShare: number;
}

export function spaceOf({ osds }: CephState): Space {
  const known = osds.filter(({ sizeBytes }) => sizeBytes > 0);
  if (known.length === 0) return { sizeBytes: 0, usedShare: 0 };
  const sizes = known.map(({ sizeBytes }) => sizeBytes);
  const total = sizes.reduce((sum, size) => sum + size, 0);
  return {
    sizeBytes: Math.floor(FULL_SHARE * (known.length > COPIES ? total / COPIES : Math.min(...sizes))),
    usedShare: Math.max(...known.map(({ sizeBytes, usedBytes }) => usedBytes / sizeBytes / FULL_SHARE)),
  };
}
