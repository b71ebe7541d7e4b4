/**
 * The requests `cluster join` and `cluster leave`. The next start of the plugin carries them out
 * (transition.ts).
 */
import { hash, randomUUID } from 'node:crypto';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { pollUntil } from '../../lib/poll.js';
import { keys } from '../state/keys.js';
import { type PeerRecord, records } from '../state/records.js';
import { rejectBlockedDeparture, removeDeparted } from '../carrying/departure.js';
import {
  carriedKindsOf,
  isCarriedBy,
  namesOf,
  selectCarried,
  type StoredRecord,
} from '../carrying/selection.js';
import { fingerprintOf } from '../certificates/authority.js';
import { askToJoin } from '../join/client.js';
import { parseToken } from '../join/token-text.js';
import type { FormationView } from '../members/formation-view.js';
import { checkAdvertised } from '../members/membership.js';
import { decideTransition } from '../transition.js';
import { forgetNode, listNames, rejectIfNodeInUse } from './nodes.js';
import { type RequestDeps, type ClusterChange, ETCD_MS } from './deps.js';

export interface JoinOptions {
  readonly token: string;
  /** IP address at which other hosts reach this one. Default: the local address of the connection to them. */
  readonly advertise?: string | undefined;
  /** How to find hosts of the cluster. Default: the addresses in the token. */
  readonly discovery?: string | undefined;
  /** Allows public addresses. */
  readonly isNetworkTrusted?: boolean | undefined;
}

export interface LeaveOptions {
  readonly force: boolean;
  /** This host takes the volumes that it stores along. `force` does that too, and checks nothing. */
  readonly keepsVolumes?: boolean | undefined;
  /** Only checks. */
  readonly isPreview?: boolean | undefined;
}

const LEAVE_MS = 60_000;
/** Time for creates and mounts in progress. Docker's default limit for such a call is 30 s. */
const PAUSE_MS = 30_000;
const POLL_MS = 500;

/** Asks a cluster to accept this host, and restarts the plugin as a part of it. */
export async function join(ctx: Ctx, deps: RequestDeps, options: JoinOptions): Promise<ClusterChange> {
  const { own, paths, restart } = deps;
  const token = parseToken(options.token);
  if (options.advertise !== undefined) checkAdvertised(options.advertise);
  const { authority, caKey } = own.certificates();
  const { advertise } = own.membership();
  // The same authority alone does not prove that this host is in the token's cluster: cloned virtual machines
  // share one.
  if (advertise !== null && fingerprintOf(authority) === token.authority)
    return { cluster: deps.clusterId(), advertise };
  rejectIfUnableToJoin(deps);
  const candidates = await deps.discover(ctx, options.discovery ?? 'token', token);
  const paused = deps.pause(withDeadline(ctx, PAUSE_MS), 'this host joins another cluster');
  return whilePaused(paused, async () => {
    rejectIfUnableToJoin(deps);
    const carried = carriedBy(deps);
    const brought =
      carried.length > 0 ? namesOf(carried, carriedKindsOf(deps.extensions, deps.node)) : undefined;
    // A host whose etcd is broken runs no operation, and must be able to join.
    await rejectDuringOperations(withDeadline(ctx, ETCD_MS), deps).catch((reason: unknown) => {
      if (hasCode(reason, 'in_use')) throw reason;
    });
    const { notes, ...joined } = await askToJoin(ctx, candidates, {
      token,
      node: deps.node,
      hostname: await deps.hostname(ctx).catch(() => ''),
      advertise: options.advertise ?? null,
      isNetworkTrusted: options.isNetworkTrusted === true,
      port: own.port,
      attempt: hash('sha256', `${token.id} ${caKey.toString()}`),
      brought,
    });
    if (brought && !notes)
      throw new AppError(
        'conflict',
        'this host has not joined, because the cluster runs a version of the plugin that cannot take its volumes and settings: upgrade the hosts of the cluster, and repeat the command',
      );
    await decideTransition(paths, { kind: 'join', ...joined, carried: carriedBy(deps) });
    restart(`this host joins cluster ${joined.cluster}`);
    return { cluster: joined.cluster, advertise: joined.advertise, ...(notes && { notes }) };
  });
}

/**
 * Keeps creates and mounts paused until this process ends or the operation fails. Otherwise the host could
 * create or mount a volume to which it then loses access.
 */
async function whilePaused<T>(paused: Promise<() => void>, operation: () => Promise<T>): Promise<T> {
  const resume = await paused;
  try {
    return await operation();
  } catch (reason) {
    resume();
    throw reason;
  }
}

/** Reads the cache, which has all that this host has written, also if etcd does not answer. */
function carriedBy({ cache, extensions, node }: RequestDeps): StoredRecord[] {
  return selectCarried((prefix) => cache.list(prefix), node, carriedKindsOf(extensions, node));
}

/** Checks that each volume of this host can go along. */
function rejectIfUnableToJoin({ cache, node, own }: RequestDeps): void {
  if (own.membership().advertise !== null)
    throw new AppError(
      'conflict',
      'this host already belongs to a cluster that others can join: run "docker openebs cluster leave" first',
    );
  const left = cache.list(keys.volumes).filter((entry) => {
    const volume = records.volume.decodeOrNull(entry);
    return volume === null || !isCarriedBy(volume, node) || volume.reservation !== undefined;
  });
  if (left.length === 0) return;
  const names = left.map(({ key }) => key.slice(keys.volumes.length));
  throw new AppError(
    'conflict',
    `this host cannot take ${String(names.length)} volume(s) along (${listNames(names, 5)}): they are being changed, or their data is not in a pool of this host. ` +
      'Wait for the end of their operations, and move those in Ceph with "docker openebs volume move NAME --pool default". Or run ' +
      '"docker openebs cluster init" here, and let the other hosts join this one',
  );
}

/** Takes this host out of its cluster, and restarts the plugin on its own. */
export async function leave(ctx: Ctx, deps: RequestDeps, options: LeaveOptions): Promise<ClusterChange> {
  if (deps.own.membership().advertise === null)
    throw new AppError('conflict', 'this host is not in a cluster with others: there is nothing to leave');
  if (options.isPreview === true) {
    if (!options.force) {
      await rejectIfNeeded(ctx, deps, options);
      await readPeersUnlessLast(ctx, deps);
    }
    return { cluster: deps.clusterId(), advertise: deps.own.membership().advertise };
  }
  const paused = deps.pause(withDeadline(ctx, PAUSE_MS), 'this host leaves its cluster');
  const tolerated = paused.catch((err: unknown) => {
    if (!options.force) throw err;
    ctx.log.warn({ err }, 'leaving while volumes are being created or mounted');
    return () => undefined;
  });
  return whilePaused(tolerated, () => leaveNow(ctx, deps, options));
}

/**
 * Rejects while this host runs an operation. A host can be changing a volume in a shared pool without storing
 * or using it.
 */
async function rejectDuringOperations(ctx: Ctx, { node, state }: RequestDeps): Promise<void> {
  const { entries } = await state.range(ctx, keys.unfinishedOperations);
  const running = records.operation
    .decodeAll(entries)
    .find((one) => one.node === node && one.state === 'running');
  if (running === undefined) return;
  const { id, kind, subject } = running;
  throw new AppError(
    'in_use',
    `this host still runs an operation (${kind} of ${subject}): wait for its end, or run "docker openebs operation cancel ${id}"`,
  );
}

async function rejectIfServiceNeedsHost(ctx: Ctx, { extensions, node, state }: RequestDeps): Promise<void> {
  for (const extension of extensions) {
    const blocker = await extension.leaveBlocker?.(ctx, state, node);
    if (blocker) throw new AppError('in_use', `this host is still needed: ${blocker}`);
  }
}

async function rejectIfNeeded(ctx: Ctx, deps: RequestDeps, { keepsVolumes }: LeaveOptions): Promise<void> {
  if (keepsVolumes === true) await rejectBlockedDeparture(ctx, deps.state, deps.node);
  else await rejectIfNodeInUse(ctx, deps.state, { node: deps.node, isLost: false });
  await rejectDuringOperations(ctx, deps);
  await rejectIfServiceNeedsHost(ctx, deps);
}

async function leaveNow(ctx: Ctx, deps: RequestDeps, options: LeaveOptions): Promise<ClusterChange> {
  const { force } = options;
  const { extensions, formation, node, own, paths, restart, state } = deps;
  const tasks = extensions.flatMap(({ beforeLeave }) => beforeLeave ?? []);
  let hasLeftEtcd = false;
  try {
    if (!force) await rejectIfNeeded(ctx, deps, options);
    await removeMember(ctx, deps);
    hasLeftEtcd = true;
    // Other hosts have gone on meanwhile.
    if (!force) await rejectIfNeeded(ctx, deps, options);
    await formation?.stop();
    for (const task of tasks) await task.run(ctx, state, node);
    await forgetNode(ctx, state, node, extensions);
  } catch (reason) {
    own.isLeaving = false;
    if (!force) {
      // This host stays in the cluster, but only a new process restarts its cluster tasks.
      if (hasLeftEtcd) restart('this host could not leave its cluster, and stays in it');
      throw reason;
    }
    ctx.log.warn({ err: reason }, 'leaving although the cluster could not be informed');
    for (const task of tasks)
      await task.run(withDeadline(ctx, ETCD_MS), state, node).catch((err: unknown) => {
        ctx.log.warn({ err }, task.ifFailed);
      });
  }
  const carried = force ? carriedBy(deps) : carriedBy(deps).map(withoutSharedCheck);
  await decideTransition(paths, { kind: 'leave', cluster: randomUUID(), carried });
  if (!force) await freeNames(ctx, deps, carried);
  restart('this host leaves its cluster');
  return { cluster: null, advertise: null };
}

/** The pings of this host would hide the death of the cluster. `status` asks for a new URL. */
function withoutSharedCheck(stored: StoredRecord): StoredRecord {
  if (stored.key !== keys.notification('healthchecks')) return stored;
  const value = records.notification.encode({ schema: 1, kind: 'healthchecks', isForFailuresOnly: false });
  return { ...stored, value };
}

/** Never rejects, because the host has left. */
async function freeNames(ctx: Ctx, deps: RequestDeps, carried: readonly StoredRecord[]): Promise<void> {
  const ids = namesOf(carried, []).volumes.map(({ id }) => id);
  if (ids.length === 0) return;
  try {
    // Docker would forget volumes that vanish from the cache of this process.
    await deps.cache.close();
    await removeDeparted(ctx, deps.state, deps.node, ids);
  } catch (err) {
    ctx.log.warn(
      { err },
      'the cluster still lists volumes that this host has taken along: "docker volume rm" there frees their names',
    );
  }
}

async function readPeersUnlessLast(ctx: Ctx, { state }: RequestDeps): Promise<PeerRecord[]> {
  const { entries } = await state.range(withDeadline(ctx, ETCD_MS), keys.peers);
  if (entries.length <= 1)
    throw new AppError(
      'conflict',
      'this is the last host of the cluster: if it leaves, all records of the cluster are lost. To leave anyway, use --force',
    );
  return records.peer.decodeAll(entries);
}

/** Waits until the manager has removed the etcd member of this host, and replaced it if necessary. */
async function removeMember(ctx: Ctx, deps: RequestDeps): Promise<void> {
  const { formation, own } = deps;
  const peers = await readPeersUnlessLast(ctx, deps);
  own.isLeaving = true;
  if (formation === null) return;
  const isRemoved = () => formation.local.memberId === null;
  if (await pollUntil(withDeadline(ctx, LEAVE_MS), { everyMs: POLL_MS }, isRemoved)) return;
  const view = await formation.view(ctx);
  throw new AppError(
    'unavailable',
    `this host cannot leave yet, because the cluster did not remove the host's etcd member within ${String(LEAVE_MS / 1000)} s: ` +
      explainWait(view, peers),
  );
}

/** The manager changes nothing while a member is down, so users have to deal with that one first. */
function explainWait({ doing, members, problem }: FormationView, peers: readonly PeerRecord[]): string {
  const down = peers.find(({ node }) =>
    members.some((member) => member.node === node && !member.healthy && member.role === 'voter'),
  );
  if (!down) return doing ?? problem ?? 'no host can change the etcd members now';
  return (
    `the member on host ${down.hostname} does not answer. Bring it back ("docker openebs status" shows how), or if that host is ` +
    `lost, run "docker openebs host rm ${down.hostname}". Then run this command again`
  );
}
