/**
 * Decides that a project belongs to this host from now on.
 *
 * INVARIANTS
 * - One transaction decides. It compares the record, and that the lost host has neither a heartbeat nor a
 *   pause. So nothing fails over while etcd has no majority, and a host that has written its heartbeat and
 *   then reads the record knows whether it has the project.
 * - A project returns to its old host only if the new host cannot start it, or is lost before it has another
 *   standby.
 */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { asText } from '../../../lib/json.js';
import type { FailoverRecord } from '../failover-record.js';
import { keys } from '../../../cluster/state/keys.js';
import type { Comparison } from '../../../cluster/state/state.js';
import { isLost, isUnavailable } from '../../../volumes/records/liveness.js';
import { isHeldExclusively, storingNode } from '../../../volumes/records/volume.js';
import { inspectContainersOf } from '../members.js';
import { titleOf } from '../records.js';
import type { FailoverDeps } from '../deps.js';
import { withAddresses } from '../standby/record-changes.js';
import { evictionFrom } from './evictions.js';
import { failoverKeys } from '../keys.js';

/**
 * True if this host is next, and the host of the project has been unavailable for long enough, or cannot
 * start it. It answers from memory.
 */
export function isTakeoverDue(deps: FailoverDeps, record: FailoverRecord): boolean {
  const { disks, liveness, node } = deps;
  if (successorOf(record) !== node || liveness.unavailableMs(node) !== 0 || disks.problem() !== null)
    return false;
  const isGone =
    record.isRequested === true
      ? isUnavailable(liveness, record.node)
      : isLost(deps, record.node) && !isPaused(deps, record.node);
  return (isGone || isOffered(record)) && areMountable(deps, record);
}

/** True if the host has stopped on purpose, less than FAILOVER_PAUSE ago. */
export function isPaused({ cache }: FailoverDeps, node: string): boolean {
  return cache.get(failoverKeys.failoverPause(node)) !== null;
}

function isOffered({ takeover }: FailoverRecord): boolean {
  return takeover?.mayReturn === true;
}

/** Returns the host that takes over if the host of the project is lost. */
export function successorOf({ takeover, running, standby, version }: FailoverRecord): string | null {
  return version === null || running.length === 0 ? null : (takeover?.from ?? standby);
}

/** A failover is useless without the volumes, and the project's host may return before they do. */
export function areMountable(deps: FailoverDeps, { volumes }: FailoverRecord): boolean {
  return volumes.every((name) => isMountable(deps, name));
}

export function isMountable({ liveness, records }: FailoverDeps, name: string): boolean {
  const volume = records.readableVolume(name);
  // A removed volume does not block the failover. Starting the project reports it.
  if (volume === null) return true;
  const host = storingNode(volume);
  return !isHeldExclusively(volume) && (host === null || !isUnavailable(liveness, host));
}

/** Takes the project, unless its record has changed or its host is back. */
export async function decide(ctx: Ctx, deps: FailoverDeps, known: FailoverRecord): Promise<void> {
  // Refuses a project that cannot run here. Taking it would also keep it from running when its own host
  // returns.
  if (!(await canRun(ctx, deps, known)))
    throw new AppError(
      'not_found',
      `this host has lost the configuration of ${titleOf(known.name)}, so it cannot take over`,
    );
  const pause = known.isRequested === true ? [] : [failoverKeys.failoverPause(known.node)];
  const absent = isOffered(known) ? [] : [keys.alive(known.node), ...pause];
  await transfer(ctx, deps, known, {
    to: deps.node,
    isDue: (now) => isOffered(now) === isOffered(known) && isTakeoverDue(deps, now),
    if: absent.map((key) => ({ key, absent: true })),
    cause: isOffered(known) ? 'cannot start it' : 'is unavailable',
  });
}

/** Where a project goes, and under which conditions. */
export interface Transfer {
  readonly to: string;
  readonly isDue: (now: FailoverRecord) => boolean;
  readonly if: readonly Comparison[];
  /** Completes a message that starts with "its host ". */
  readonly cause: string;
  /** The project stays there even if it cannot start. */
  readonly isFinal?: boolean;
}

/**
 * Gives the project to another host, and tells the old one, in one transaction. Does nothing if a condition
 * fails.
 */
export async function transfer(
  ctx: Ctx,
  deps: FailoverDeps,
  known: FailoverRecord,
  how: Transfer,
): Promise<void> {
  const { events, failovers, records } = deps;
  const { name, node: from, version } = known;
  const take = (now: FailoverRecord | null) =>
    now?.node === from && now.version === version && how.isDue(now) ? takenBy(how, now) : now;
  const attributes = { from: records.nodeName(from), to: records.nodeName(how.to) };
  const after = await failovers.change(ctx, name, take, {
    if: [...how.if, { key: keys.teardown, absent: true }],
    then: [evictionFrom(known, attributes.to), { delete: failoverKeys.projectEviction(how.to, name) }],
  });
  if (after?.node !== how.to) return;
  ctx.log.warn({ project: titleOf(name), ...attributes }, `a project fails over: its host ${how.cause}`);
  events.note({ type: 'project', action: 'failover', actorId: name, attributes });
  await failPoint('after failover is decided');
}

function takenBy({ to: node, isFinal = false }: Transfer, record: FailoverRecord): FailoverRecord {
  return {
    ...record,
    node,
    standby: null,
    sentAt: undefined,
    former: undefined,
    isRequested: undefined,
    stopped: undefined,
    ...withAddresses(record, []),
    differentFiles: undefined,
    separations: undefined,
    problems: [],
    number: record.number + 1,
    takeover: {
      from: record.node,
      state: 'starting',
      isFinal: isFinal || record.takeover !== undefined,
      // A user may ask days after the loss, when the Swarm has given the addresses to others.
      ...(record.addresses && !record.isRequested && { lostAddresses: record.addresses }),
    },
  };
}

/** True if this host has the bundle, or still has the containers that should run. */
async function canRun(ctx: Ctx, deps: FailoverDeps, record: FailoverRecord): Promise<boolean> {
  if (await hasBundle(deps, record)) return true;
  const names = (await inspectContainersOf(ctx, deps, record.name)).map(({ Name }) => asText(Name).slice(1));
  return record.running.every((name) => names.includes(name));
}

/** True if this host has received the version of the project that its record names. */
export async function hasBundle(
  { bundles }: FailoverDeps,
  { name, version }: FailoverRecord,
): Promise<boolean> {
  return version !== null && (await bundles.find({ name, version })) !== null;
}
