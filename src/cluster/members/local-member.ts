/**
 * Applies the etcd member list to this host, and reports the result to the cluster.
 *
 * INVARIANTS
 * - Only a list from a majority of the members counts. While this host can read none, it changes nothing. It
 *   never moves the data of a listed member aside, and never runs a member that is not listed.
 * - A member whose data is missing or unusable is only reported. The manager removes it if a majority remains
 *   (plan.ts).
 * - The plugin saves the ID of a newly assigned member to disk before it starts the member.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { failPoint } from '../../lib/fail-points.js';
import { keys } from '../state/keys.js';
import type { Member, MemberList, Members } from '../state/members.js';
import { type PeerRecord, records } from '../state/records.js';
import type { State } from '../state/state.js';
import { unchanged } from '../state/transaction.js';
import type { MemberFailure } from './member-failure.js';
import {
  copiedDataError,
  hasMemberData,
  type MemberIdentity,
  readMemberIdentity,
  rejectDuplicateMember,
  rejectUnknownData,
  writeMemberIdentity,
} from './member-identity.js';
import { urlOf, urlsOf } from './membership.js';
import type { MemberContainer } from './member-container.js';

export interface LocalMemberDeps {
  readonly node: string;
  readonly advertise: string;
  readonly port: number;
  readonly paths: HostPaths;
  readonly state: State;
  readonly members: Members;
  readonly hostname: (ctx: Ctx) => Promise<string>;
  readonly member: MemberContainer;
  readonly isLeaving: () => boolean;
  /** True if other hosts can use the Docker engine of this one. */
  readonly sharesEngine: boolean;
  /** Called when this host has given up its member, because another host has recovered the cluster. */
  readonly onReplaced?: (() => void) | undefined;
}

/** Starts, moves or retires the etcd member of this host, as the member list says. */
export class LocalMember {
  readonly #deps: LocalMemberDeps;
  /**
   * ID of this host's member, even if its data is lost; null if the host has none, or if its ID is not known
   * yet.
   */
  memberId: string | null = null;
  /** The data of that member is missing or unusable. */
  lost = false;

  constructor(deps: LocalMemberDeps) {
    this.#deps = deps;
  }

  /** Reads from disk which member this host had before the plugin started. Call it before anything else. */
  async recall(): Promise<void> {
    this.memberId = (await readMemberIdentity(this.#deps.paths))?.member ?? null;
  }

  async follow(ctx: Ctx, list: MemberList): Promise<void> {
    const { member, paths } = this.#deps;
    let mine = await readMemberIdentity(paths);
    mine = mine && (await this.#addId(ctx, mine));
    if (mine && !isListed(list, mine)) {
      await this.#retire(ctx, mine);
      mine = null;
    }
    if (mine) await this.#updateAddress(ctx, list, mine);
    else mine = await this.#startAssignedMember(ctx, list);
    this.memberId = mine?.member ?? this.memberId;
    const failure = mine && (await member.findFailure(ctx));
    if (mine) this.lost = await isLost(paths, mine, failure);
    await this.#report(ctx, failure);
  }

  /**
   * Removes this host's member if it belongs to the old etcd from before a recovery. The list must be from
   * the new etcd.
   */
  async retireIfReplaced(ctx: Ctx, { clusterId }: MemberList): Promise<void> {
    const mine = await readMemberIdentity(this.#deps.paths);
    if (!mine || mine.clusterId === clusterId) return;
    await this.#retire(ctx, mine);
    this.#deps.onReplaced?.();
  }

  /**
   * The first member of a cluster gets its ID when it starts. So this asks the running member for the ID, and
   * saves it.
   */
  async #addId(ctx: Ctx, mine: MemberIdentity): Promise<MemberIdentity> {
    if (mine.member !== undefined || !mine.formed) return mine;
    const { members, paths, port } = this.#deps;
    const { id, clusterId } = await members.status(ctx, urlOf('127.0.0.1', port));
    const complete = { ...mine, member: id, clusterId };
    await writeMemberIdentity(paths, complete);
    return complete;
  }

  /** etcd never accepts the ID of a removed member again, so its data is of no use. */
  async #retire(ctx: Ctx, { member }: MemberIdentity): Promise<void> {
    ctx.log.warn(
      { member },
      'this host is no longer an etcd member: moving its etcd data to /var/lib/openebs/etcd/former',
    );
    await this.#deps.member.retire(ctx);
    this.memberId = null;
    this.lost = false;
  }

  async #updateAddress(ctx: Ctx, { members }: MemberList, mine: MemberIdentity): Promise<void> {
    const { clientUrl, peerUrl } = urlsOf(this.#deps.advertise, this.#deps.port);
    const found = members.find(({ id }) => id === mine.member);
    if (!found || found.peerUrls.includes(peerUrl)) return;
    // Check the records first: the direct check below can miss a busy member that does not answer in time.
    const owner = await this.#findOtherOwner(ctx, found);
    if (owner) throw copiedDataError(this.#deps.paths, `host ${owner.hostname}`);
    // The member list may already contain the new client URL of this host. A member that answers there is
    // this host's own, not a duplicate.
    await rejectDuplicateMember(ctx, this.#deps, {
      member: found.id,
      own: clientUrl,
      known: found.clientUrls,
    });
    await this.#deps.members.setPeerUrl(ctx, found.id, peerUrl);
    ctx.log.info(
      { from: found.peerUrls, to: peerUrl },
      'updated the address of this host in the etcd member list',
    );
  }

  /** Another host that is alive, has the address of this member, and reports it as its own. */
  async #findOtherOwner(ctx: Ctx, { id, peerUrls }: Member): Promise<PeerRecord | null> {
    const { node, state } = this.#deps;
    const peers = records.peer.decodeAll((await state.range(ctx, keys.peers)).entries);
    const owner = peers.find(
      (peer) => peer.node !== node && peer.member === id && peerUrls.includes(peer.peerUrl),
    );
    return owner && (await state.get(ctx, keys.alive(owner.node))) !== null ? owner : null;
  }

  /**
   * Finds a member that ran on this host before, but whose data is gone, or whose host has left the cluster
   * and joined again. A member that has started once has a name. It must not start again: without its data it
   * could vote twice, and acknowledged writes could be lost.
   */
  async #findFormerMember(ctx: Ctx, { members }: MemberList, assigned?: string): Promise<Member | null> {
    const { node, state } = this.#deps;
    const peer = await state.get(ctx, keys.peer(node));
    const reported = peer && records.peer.decodeOrNull(peer)?.member;
    const former = members.find(({ id, name }) => name !== '' && (id === assigned || id === reported));
    // This host may have reported another host's member as its own, while it had a copy of that member's
    // data.
    return former && (await this.#findOtherOwner(ctx, former)) === null ? former : null;
  }

  async #startAssignedMember(ctx: Ctx, list: MemberList): Promise<MemberIdentity | null> {
    const { node, paths, state } = this.#deps;
    const entry = await state.get(ctx, keys.duty(node));
    const duty = entry && records.duty.decode(entry.key, entry.value);
    const former = await this.#findFormerMember(ctx, list, duty?.member);
    this.memberId = former?.id ?? null;
    this.lost = former !== null;
    if (former || duty?.clusterId !== list.clusterId || list.members.every(({ id }) => id !== duty.member))
      return null;
    await rejectUnknownData(paths);
    const { member, name, initialCluster, clusterId } = duty;
    const ids = { member, clusterId, token: `openebs-${clusterId}` };
    const mine: MemberIdentity = { ...ids, formed: false, name, initialCluster };
    await failPoint('before member join');
    await writeMemberIdentity(paths, mine);
    await failPoint('after member join');
    ctx.log.info({ member, initialCluster }, 'starting a new etcd member on this host');
    await this.#deps.member.run(ctx, mine);
    return mine;
  }

  async #report(ctx: Ctx, failure: MemberFailure | null): Promise<void> {
    const { advertise, hostname, isLeaving, node, port, sharesEngine, state } = this.#deps;
    const key = keys.peer(node);
    const entry = await state.get(ctx, key);
    const before = records.peer.decodeToReplace(entry);
    const now: PeerRecord = {
      ...before,
      schema: 1,
      node,
      hostname: await hostname(ctx),
      ...urlsOf(advertise, port),
      member: this.memberId,
      lost: this.lost,
      failure,
      leaving: isLeaving(),
      sharesEngine,
    };
    if (isDeepStrictEqual(now, before)) return;
    await state.transact(ctx, {
      if: [unchanged(key, entry)],
      then: [{ put: key, value: records.peer.encode(now) }],
    });
  }
}

async function isLost(
  paths: HostPaths,
  { formed }: MemberIdentity,
  failure: MemberFailure | null,
): Promise<boolean> {
  return failure?.isDamaged === true || (formed && !(await hasMemberData(paths)));
}

/**
 * Returns false only if the member is certainly missing. The list cannot tell if the member has no ID yet, or
 * if it is from another etcd cluster.
 */
function isListed({ clusterId, members }: MemberList, mine: MemberIdentity): boolean {
  if (mine.member === undefined || (mine.clusterId !== undefined && mine.clusterId !== clusterId))
    return true;
  return members.some(({ id }) => id === mine.member);
}
