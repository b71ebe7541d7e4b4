/** The requests that users can send to the cluster, one function for each. */
import { hash, randomUUID } from 'node:crypto';
import { type Ctx, withDeadline } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { AppError } from '../../errors.js';
import { CLUSTER_CHANGE_MS } from '../../lib/cluster-change.js';
import { sleep } from '../../lib/sleep.js';
import { keys } from '../../state/keys.js';
import { type PeerRecord, records, type VoterCount } from '../../state/records.js';
import type { State } from '../../state/state.js';
import { unchanged } from '../../state/transaction.js';
import { BACKUP_SUFFIX, readBackup } from '../backup/backups.js';
import { fingerprintOf } from '../certificates/authority.js';
import type { Address } from '../../link/link.js';
import { askToJoin } from '../join/client.js';
import { createToken, type JoinToken, parseToken, type TokenOptions, viewToken } from '../join/tokens.js';
import type { Formation, FormationView } from '../members/formation.js';
import { hasMemberData } from '../members/member-identity.js';
import { checkAdvertised, isLoopbackUrl, urlOf, writeMembership } from '../members/membership.js';
import type { OwnCluster } from '../own-cluster.js';
import { rotateAuthority, viewAuthority } from '../rotation/rotation.js';
import { decideTeardown, type TeardownOptions } from '../teardown.js';
import { decideTransition } from '../transition.js';
import { forgetNode, listNames, rejectIfNodeInUse } from './nodes.js';

/** @param ctx of the plugin, because a request continues after its caller has disconnected */
export function createClusterRequests(ctx: Ctx, deps: MoveDeps) {
  const { own, state } = deps;
  const limited = () => withDeadline(ctx, CLUSTER_CHANGE_MS);
  return {
    init: (options: InitOptions) => init(limited(), deps, options),
    join: (options: JoinOptions) => join(limited(), deps, options),
    leave: (options: { force: boolean }) => leave(limited(), deps, options),
    recover: (options: RecoveryOptions) => decideRecovery(limited(), deps, options),
    teardown: (options: TeardownOptions) => decideTeardown(ctx, state, options),
    async makeBackup() {
      await own.backups.make(ctx);
    },
    backups: () => own.backups.list(),
    setVoters: (voters: VoterCount) => setVoters(ctx, deps, voters),
    createToken: (options: TokenOptions) => createToken(ctx, own, options),
    tokens: async () => (await own.tokens.list(ctx)).map(viewToken),
    revokeToken: (id: string) => own.tokens.revoke(ctx, id),
    authority: () => viewAuthority(ctx, deps),
    rotateAuthority: (options: { confirm: string }) => rotateAuthority(ctx, deps, options),
  };
}

export interface InitOptions {
  /** IP address at which the other hosts reach this one. */
  readonly advertise: string;
  readonly voters?: VoterCount | undefined;
}

export interface JoinOptions {
  readonly token: string;
  /** IP address at which other hosts reach this one. Default: the local address of the connection to them. */
  readonly advertise?: string | undefined;
  /** How to find hosts of the cluster. Default: the addresses in the token. */
  readonly discovery?: string | undefined;
}

const ETCD_MS = 5000;

async function init(ctx: Ctx, deps: MoveDeps, { advertise, voters }: InitOptions): Promise<ClusterChange> {
  const { own, paths, restart } = deps;
  checkAdvertised(advertise);
  const membership = own.membership();
  const { advertise: from } = membership;
  // Other hosts can join only if etcd answers. But if the address of this host has changed, its etcd may answer only after the
  // new address is set here.
  if (from === null || from === advertise) await own.members.list(withDeadline(ctx, ETCD_MS));
  else ctx.log.warn({ from, to: advertise }, 'the address of this host changes');
  if (voters !== undefined) await setVoters(ctx, deps, voters);
  const change = { cluster: deps.clusterId(), advertise };
  if (from === advertise) return change;
  const former = urlOf(from ?? '127.0.0.1', own.port);
  const others = membership.endpoints.filter((url) => !isLoopbackUrl(url) && url !== former);
  const endpoints = others.length > 0 ? others : [urlOf(advertise, own.port)];
  await writeMembership(paths, { ...membership, advertise, endpoints });
  restart(`the address at which hosts can join has changed to ${advertise}`);
  return change;
}

async function setVoters(ctx: Ctx, { state }: MoveDeps, voters: VoterCount): Promise<void> {
  const entry = await state.get(ctx, keys.formation);
  const { ok } = await state.transact(ctx, {
    if: [unchanged(keys.formation, entry)],
    then: [{ put: keys.formation, value: records.formation.encode({ schema: 1, voters }) }],
  });
  if (!ok)
    throw new AppError(
      'conflict',
      'another request has just changed the number of voters: check the new number, and try again',
    );
}

export interface MoveDeps {
  readonly own: OwnCluster;
  /** Null on a host that no other host can join. */
  readonly formation: Formation | null;
  readonly paths: HostPaths;
  readonly node: string;
  readonly hostname: (ctx: Ctx) => Promise<string>;
  readonly state: State;
  /** ID of the cluster that this host belongs to; null if this host has never read the cluster's record. */
  readonly clusterId: () => string | null;
  readonly volumes: () => readonly string[];
  /** Rejects new creates and mounts until the returned function is called. Resolves when the running ones have ended. */
  readonly pause: (ctx: Ctx, why: string) => Promise<() => void>;
  readonly discover: (ctx: Ctx, specification: string, token: JoinToken) => Promise<readonly Address[]>;
  /** Ends this process a moment later; the engine starts the next one. */
  readonly restart: (why: string) => void;
}

/** Answer to a request that changes this host's cluster. The next start of the plugin carries the change out. */
export interface ClusterChange {
  /** ID of the cluster that this host will belong to. Null: a new cluster of its own, which does not exist yet. */
  readonly cluster: string | null;
  /** Address at which other hosts will reach this host; null if no host can join it. */
  readonly advertise: string | null;
  /** ID of a recovery. `/v1/cluster` shows it when the recovery is complete. */
  readonly change?: string;
}

const LEAVE_MS = 60_000;
/** Time for creates and mounts in progress. Docker's default limit for such a call is 30 s. */
const PAUSE_MS = 30_000;
const POLL_MS = 500;

async function join(ctx: Ctx, deps: MoveDeps, options: JoinOptions): Promise<ClusterChange> {
  const { own, paths, restart } = deps;
  const token = parseToken(options.token);
  if (options.advertise !== undefined) checkAdvertised(options.advertise);
  const { authority, caKey } = own.certificates();
  const { advertise } = own.membership();
  // The same authority alone does not prove that this host is in the token's cluster: cloned virtual machines share one.
  if (advertise !== null && fingerprintOf(authority) === token.authority)
    return { cluster: deps.clusterId(), advertise };
  rejectIfUnableToJoin(deps, deps.volumes());
  const candidates = await deps.discover(ctx, options.discovery ?? 'token', token);
  const paused = deps.pause(withDeadline(ctx, PAUSE_MS), 'this host joins another cluster');
  return whilePaused(paused, async () => {
    rejectIfUnableToJoin(deps, await readVolumes(ctx, deps));
    const joined = await askToJoin(ctx, candidates, {
      token,
      node: deps.node,
      hostname: await deps.hostname(ctx).catch(() => ''),
      advertise: options.advertise ?? null,
      port: own.port,
      attempt: hash('sha256', `${token.id} ${caKey.toString()}`),
    });
    await decideTransition(paths, { kind: 'join', ...joined });
    restart(`this host joins cluster ${joined.cluster}`);
    return { cluster: joined.cluster, advertise: joined.advertise };
  });
}

/** Creates and mounts stay paused until this process ends or the operation fails: the host would lose access to the volumes. */
async function whilePaused<T>(paused: Promise<() => void>, operation: () => Promise<T>): Promise<T> {
  const resume = await paused;
  try {
    return await operation();
  } catch (reason) {
    resume();
    throw reason;
  }
}

/** Reads from etcd, because the cache may be behind. Without etcd the cache is enough: nobody can create a volume then. */
async function readVolumes(ctx: Ctx, { state, volumes }: MoveDeps): Promise<readonly string[]> {
  const found = await state.range(withDeadline(ctx, ETCD_MS), keys.volumes).catch(() => null);
  return found ? found.entries.map(({ key }) => key.slice(keys.volumes.length)) : volumes();
}

function rejectIfUnableToJoin({ own }: MoveDeps, names: readonly string[]): void {
  if (names.length > 0)
    throw new AppError(
      'conflict',
      `this host has ${String(names.length)} volume(s) (${listNames(names, 5)}), and would lose them by joining: remove them, or run ` +
        '"docker openebs cluster init" here and let the other hosts join this one',
    );
  if (own.membership().advertise !== null)
    throw new AppError(
      'conflict',
      'this host already belongs to a cluster that others can join: run "docker openebs cluster leave" first',
    );
}

async function leave(ctx: Ctx, deps: MoveDeps, options: { force: boolean }): Promise<ClusterChange> {
  if (deps.own.membership().advertise === null)
    throw new AppError('conflict', 'this host is not in a cluster with others: there is nothing to leave');
  const paused = deps.pause(withDeadline(ctx, PAUSE_MS), 'this host leaves its cluster');
  const tolerated = paused.catch((err: unknown) => {
    if (!options.force) throw err;
    ctx.log.warn({ err }, 'leaving while volumes are being created or mounted');
    return () => undefined;
  });
  return whilePaused(tolerated, () => leaveNow(ctx, deps, options));
}

async function leaveNow(ctx: Ctx, deps: MoveDeps, { force }: { force: boolean }): Promise<ClusterChange> {
  const { formation, node, own, paths, restart, state } = deps;
  let hasLeftEtcd = false;
  try {
    if (!force) await rejectIfNodeInUse(ctx, state, { node, isLost: false });
    await removeMember(ctx, deps);
    hasLeftEtcd = true;
    await formation?.stop();
    await forgetNode(ctx, state, node);
  } catch (reason) {
    own.isLeaving = false;
    if (!force) {
      // This host stays in the cluster, but its tasks there start again only in a new process.
      if (hasLeftEtcd) restart('this host could not leave its cluster, and stays in it');
      throw reason;
    }
    ctx.log.warn({ err: reason }, 'leaving although the cluster could not be informed');
  }
  await decideTransition(paths, { kind: 'leave', cluster: randomUUID() });
  restart('this host leaves its cluster');
  return { cluster: null, advertise: null };
}

/** Waits until the manager has removed the etcd member of this host, and replaced it if necessary. */
async function removeMember(ctx: Ctx, { formation, own, state }: MoveDeps): Promise<void> {
  const { entries } = await state.range(withDeadline(ctx, ETCD_MS), keys.peers);
  if (entries.length <= 1)
    throw new AppError(
      'conflict',
      'this is the last host of the cluster: if it leaves, all records of the cluster are lost. To leave anyway, use --force',
    );
  own.isLeaving = true;
  const limited = withDeadline(ctx, LEAVE_MS);
  while (formation !== null && formation.local.memberId !== null) {
    if (limited.signal.aborted) {
      const view = await formation.view(ctx);
      throw new AppError(
        'unavailable',
        `this host cannot leave yet, because the cluster did not remove the host's etcd member within ${String(LEAVE_MS / 1000)} s: ` +
          explainWait(view, records.peer.decodeAll(entries)),
      );
    }
    await sleep(POLL_MS, limited.signal);
  }
}

/** The manager changes nothing while a member is down, so users have to deal with that one first. */
function explainWait({ doing, members, problem }: FormationView, peers: readonly PeerRecord[]): string {
  const down = peers.find(({ node }) =>
    members.some((member) => member.node === node && !member.healthy && member.role === 'voter'),
  );
  if (!down) return doing ?? problem ?? 'no host can change the etcd members now';
  return (
    `the member on host ${down.hostname} does not answer. Bring it back ("docker openebs status" shows how), or if that host is ` +
    `lost, run "docker openebs node rm ${down.hostname}". Then run this command again`
  );
}

export interface RecoveryOptions {
  /** Path of a backup on this host. Without it, the data of this host's etcd member is used. */
  readonly backup?: string | undefined;
  readonly confirm: string;
}

export async function decideRecovery(
  ctx: Ctx,
  deps: MoveDeps,
  { backup, confirm }: RecoveryOptions,
): Promise<ClusterChange> {
  const { own, paths, clusterId, restart } = deps;
  const cluster = backup === undefined ? clusterId() : (await readBackup(paths, backup)).head.cluster;
  if (cluster === null)
    throw new AppError(
      'not_found',
      'this host does not know the ID of its cluster: run this command on another host, or restore a backup with "docker openebs cluster restore FILE"',
    );
  if (confirm !== cluster)
    throw new AppError(
      'invalid_argument',
      `a recovery replaces the etcd of cluster ${cluster} with a new one: to confirm, add --confirm ${cluster}`,
    );
  await rejectWhileUnsafe(ctx, deps, backup);
  rejectFormerAddress(deps);
  const change = `${new Date().toISOString().replace(/[:.]/g, '-')}-rescue${BACKUP_SUFFIX}`;
  await decideTransition(paths, { kind: 'recover', cluster, backup: backup ?? null, rescue: change });
  restart('the etcd of this cluster is replaced by a new one');
  return { cluster, advertise: own.membership().advertise, change };
}

/** Only a host with a member may replace an etcd that has a majority: the old members would continue beside the new one. */
async function rejectWhileUnsafe(
  ctx: Ctx,
  { own, paths }: MoveDeps,
  backup: string | undefined,
): Promise<void> {
  const hasData = await hasMemberData(paths);
  if (!hasData && backup === undefined)
    throw new AppError(
      'not_found',
      `this host has no data of an etcd member in ${paths.etcdData}: run this command on a host that has such data, or restore a backup with "docker openebs cluster restore FILE"`,
    );
  if (backup !== undefined && (hasData || own.membership().advertise === null)) return;
  // Null without a majority.
  const list = await own.members.list(withDeadline(ctx, ETCD_MS)).catch(() => null);
  if (list === null) return;
  if (backup !== undefined) {
    const where = list.members.flatMap(({ clientUrls }) => clientUrls).map((url) => new URL(url).hostname);
    throw new AppError(
      'conflict',
      `this host has no etcd member, and etcd has a majority: restore on a host with a member (${where.join(', ')})`,
    );
  }
  if (list.members.length > 1)
    throw new AppError(
      'conflict',
      'etcd has a majority, so there is nothing to recover. To return to an earlier state, run "docker openebs cluster restore FILE"',
    );
}

/** @throws `conflict` if the advertised address is no longer an address of this host: the new etcd could not listen there */
function rejectFormerAddress({ own }: MoveDeps): void {
  const { advertise } = own.membership();
  if (advertise === null) return;
  try {
    checkAdvertised(advertise);
  } catch (cause) {
    const text = `${AppError.from(cause).message}. Set the new address with "docker openebs cluster init --advertise ADDRESS", then run this command again`;
    throw new AppError('conflict', text, { cause });
  }
}
