/** The requests that users can send to the cluster, one function for each. */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { CLUSTER_CHANGE_MS } from './change-timeout.js';
import { requirePrivate } from '../private-network.js';
import { keys } from '../state/keys.js';
import type { VoterCount } from '../state/cluster-records.js';
import { records } from '../state/records.js';
import { unchanged } from '../state/transaction.js';
import { readStateBackup, type StateBackupFile } from '../state-backup/state-backups.js';
import type { TokenOptions } from '../join/tokens.js';
import { createToken, viewToken, type NewToken, type TokenView } from './tokens.js';
import { checkAdvertised, isLoopbackUrl, urlOf, writeMembership } from '../members/membership.js';
import { rotateAuthority, viewAuthority, type AuthorityView, type RotationOptions } from './authority.js';
import { decideTeardown, type TeardownOptions, type Teardown } from '../teardown-decision.js';
import { type RequestDeps, type ClusterChange, ETCD_MS } from './deps.js';
import { type RecoveryOptions, type RecoverySource, decideRecovery, findOwnRecords } from './recovery.js';
import { type JoinOptions, join, leave, type LeaveOptions } from './join-leave.js';

/** The requests about the cluster. They work only if the plugin runs its own etcd. */
export interface ClusterRequests {
  init(options: InitOptions): Promise<ClusterChange>;
  join(options: JoinOptions): Promise<ClusterChange>;
  leave(options: LeaveOptions): Promise<ClusterChange>;
  recover(options: RecoveryOptions): Promise<ClusterChange>;
  recoverySource(): Promise<RecoverySource>;
  teardown(options: TeardownOptions): Promise<Teardown>;
  makeStateBackup(): Promise<void>;
  stateBackups(): Promise<StateBackupFile[]>;
  /** Checks a file of this host, and returns the ID of the cluster whose records it has. */
  clusterOfStateBackup(file: string): Promise<string>;
  setVoters(voters: VoterCount): Promise<void>;
  createToken(options: TokenOptions): Promise<NewToken>;
  tokens(): Promise<TokenView[]>;
  revokeToken(id: string): Promise<void>;
  authority(): Promise<AuthorityView>;
  rotateAuthority(options: RotationOptions): Promise<AuthorityView>;
}

/**
 * Creates the requests about the cluster.
 * @param ctx of the plugin, because a request continues after its caller has disconnected
 */
export function createClusterRequests(ctx: Ctx, deps: RequestDeps): ClusterRequests {
  const { own, state } = deps;
  const limited = () => withDeadline(ctx, CLUSTER_CHANGE_MS);
  return {
    init: (options: InitOptions) => init(limited(), deps, options),
    join: (options: JoinOptions) => join(limited(), deps, options),
    leave: (options: LeaveOptions) => leave(limited(), deps, options),
    recover: (options: RecoveryOptions) => decideRecovery(limited(), deps, options),
    recoverySource: () => findOwnRecords(deps),
    teardown: (options: TeardownOptions) => decideTeardown(ctx, state, options),
    async makeStateBackup() {
      await own.stateBackups.make(ctx);
    },
    stateBackups: () => own.stateBackups.list(),
    clusterOfStateBackup: async (file) => (await readStateBackup(deps.paths, file)).head.cluster,
    setVoters: (voters: VoterCount) => setVoters(ctx, deps, voters),
    createToken: (options: TokenOptions) => createToken(ctx, own, options),
    tokens: async () => (await own.tokens.list(ctx)).map(viewToken),
    revokeToken: (id: string) => own.tokens.revoke(ctx, id),
    authority: () => viewAuthority(ctx, deps),
    rotateAuthority: (options: RotationOptions) => rotateAuthority(ctx, deps, options),
  };
}

export interface InitOptions {
  /** IP address at which the other hosts reach this one. */
  readonly advertise: string;
  readonly voters?: VoterCount | undefined;
  /** Allows a public address. */
  readonly isNetworkTrusted?: boolean | undefined;
}

async function init(ctx: Ctx, deps: RequestDeps, options: InitOptions): Promise<ClusterChange> {
  const { advertise, isNetworkTrusted = false, voters } = options;
  const { own, paths, restart } = deps;
  checkAdvertised(advertise);
  const membership = own.membership();
  const { advertise: from } = membership;
  if (from !== advertise && !isNetworkTrusted) requirePrivate([advertise]);
  // Other hosts can join only if etcd answers. But if the address of this host has changed, its etcd may
  // answer only after the new address is set here.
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

async function setVoters(ctx: Ctx, { state }: RequestDeps, voters: VoterCount): Promise<void> {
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
