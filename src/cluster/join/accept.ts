/**
 * The cluster's side of a join: a public route of the link. It gives the same answer for every wrong token.
 */
import { isIP } from 'node:net';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { quote } from '../../lib/text.js';
import { canConflict, readCluster, reviewJoin } from '../carrying/conflicts.js';
import { carriedKindsOf } from '../carrying/selection.js';
import type { CarriedKind, ClusterExtension } from '../extension.js';
import type { LinkRoutes } from '../link/link.js';
import { keys } from '../state/keys.js';
import { records } from '../state/records.js';
import type { State } from '../state/state.js';
import type { Certificates } from '../certificates/certificates.js';
import { type Membership, urlsOf } from '../members/membership.js';
import { recordPendingJoin, rejectOtherJoins } from '../rotation/pending-joins.js';
import {
  BODY_LIMIT_BYTES,
  JOIN_PATH,
  type JoinAnswer,
  joinRequest,
  type JoinRequestBody,
} from './protocol.js';
import type { Tokens } from './tokens.js';

export interface JoinDeps {
  readonly state: State;
  readonly tokens: Tokens;
  readonly extensions?: readonly ClusterExtension[];
  /** Returns the current certificates, which change while the plugin runs. */
  readonly certificates: () => Certificates;
  readonly membership: () => Pick<Membership, 'endpoints'>;
}

const ANSWER_MS = 15_000;
const MAX_CONFLICTS = 10;

/** Accepts new hosts until the signal aborts. */
export function acceptJoins(ctx: Ctx, link: LinkRoutes, deps: JoinDeps): void {
  link.servePublic(ctx, {
    path: JOIN_PATH,
    maxBytes: BODY_LIMIT_BYTES,
    answer: (caller, body) => accept(withDeadline(caller, ANSWER_MS), deps, body),
    passKeys: (caller) => deps.tokens.secretSums(caller),
  });
}

async function accept(ctx: Ctx, deps: JoinDeps, body: unknown): Promise<JoinAnswer> {
  const parsed = joinRequest.safeParse(body);
  if (!parsed.success)
    throw new AppError(
      'invalid_argument',
      'invalid join request: check that both hosts run the same version of the plugin',
    );
  const { id, secret, attempt, brought, node, hostname } = parsed.data;
  // The number of attempts is not limited: 192 bits cannot be guessed, and a limit would also block valid
  // tokens.
  await deps.tokens.check(ctx, id, secret);
  await rejectDuplicates(ctx, deps, parsed.data);
  const kinds = carriedKindsOf(deps.extensions ?? [], node);
  const alone =
    brought && canConflict(brought, kinds) ? await rejectOtherJoins(ctx, deps.state, node) : undefined;
  const notes = await rejectConflicts(ctx, deps.state, kinds, parsed.data);
  await deps.tokens.use(ctx, id, attempt);
  await recordPendingJoin(ctx, deps.state, parsed.data, alone);
  ctx.log.info({ node, hostname }, 'a host joins the cluster');
  return { ...(await describeCluster(ctx, deps)), ...(notes && { notes }) };
}

/** Returns the notes for the joining host, or null if it brings nothing. */
async function rejectConflicts(
  ctx: Ctx,
  state: State,
  kinds: readonly CarriedKind[],
  { brought, node }: JoinRequestBody,
): Promise<readonly string[] | null> {
  if (brought === undefined) return null;
  const { conflicts, notes } = reviewJoin(brought, node, kinds, await readCluster(ctx, state, kinds));
  if (conflicts.length === 0) return notes;
  const more = conflicts.length - MAX_CONFLICTS;
  const listed = [
    ...conflicts.slice(0, MAX_CONFLICTS),
    ...(more > 0 ? [`there are ${String(more)} more conflicts`] : []),
  ];
  throw new AppError(
    'conflict',
    `this host has not joined, and nothing was changed, because ${listed.join('. Also, ')}`,
  );
}

async function describeCluster(ctx: Ctx, deps: JoinDeps): Promise<JoinAnswer> {
  const entry = await deps.state.get(ctx, keys.cluster);
  if (!entry)
    throw new AppError('unavailable', 'the cluster has no record in etcd yet: try again in a moment');
  const { id, incarnation = 0 } = records.cluster.decode(entry.key, entry.value);
  const { authority, caKey } = deps.certificates();
  return {
    cluster: id,
    incarnation,
    authority: authority.toString(),
    authorityKey: caKey.toString(),
    endpoints: deps.membership().endpoints,
  };
}

/** Cloned machines have the same node ID, and copied settings contain the same address. */
async function rejectDuplicates(ctx: Ctx, { state }: JoinDeps, newHost: JoinRequestBody): Promise<void> {
  if (isIP(newHost.advertise) === 0)
    throw new AppError(
      'invalid_argument',
      `${quote(newHost.advertise)} cannot be advertised: give an IP address`,
    );
  const { peerUrl } = urlsOf(newHost.advertise, newHost.port);
  const { entries } = await state.range(ctx, keys.peers);
  const peers = records.peer.decodeAll(entries);
  const duplicate = peers.find(({ node }) => node === newHost.node);
  const isAlive = async (node: string) => (await state.get(ctx, keys.alive(node))) !== null;
  if (duplicate && duplicate.peerUrl !== peerUrl && (await isAlive(newHost.node)))
    throw new AppError(
      'conflict',
      `host ${duplicate.hostname} of the cluster is alive and has the same node ID ${newHost.node} as the new host. Cloned machines have the same ` +
        'engine ID, from which the node ID comes. On the new host, run: docker plugin disable -f openebs; rm /var/lib/openebs/node.json; ' +
        'docker plugin set openebs NODE_ID=NAME; docker plugin enable openebs. Then join again',
    );
  const neighbour = peers.find((peer) => peer.peerUrl === peerUrl && peer.node !== newHost.node);
  if (neighbour && (await isAlive(neighbour.node)))
    throw new AppError(
      'conflict',
      `host ${neighbour.hostname} of the cluster already uses the address ${newHost.advertise} and is alive: give the new host its ` +
        'own address with --advertise',
    );
}
