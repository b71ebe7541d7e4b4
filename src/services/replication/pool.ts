/** Reads and writes the record of the replicated pool, and asks its Ceph and its hosts. */
import { changeRecord } from '../../cluster/state/change-record.js';
import type { Ctx } from '../../context.js';
import type { CephPool } from '../../dataplane/pools/ceph/client/ceph.js';
import { AppError } from '../../errors.js';
import { decodeAll } from '../../volumes/records/known-volumes.js';
import type { Core } from '../core.js';
import { adminLogin, type CephAdmin } from './ceph/admin.js';
import type { CephState } from './ceph/state.js';
import type { MemberFile } from './member/member-file.js';
import type { CallHost } from './member/routes.js';
import { isOfNode, type Member, POOL_KEY, type PoolRecord, poolRecord } from './record.js';
import { membersOf, type PoolObservation, type ObservedMember } from './observation.js';

export interface PoolDeps extends Pick<Core, 'cache' | 'ownState'> {
  readonly records: Pick<Core['records'], 'nodeName' | 'nodeRecords'>;
  readonly call: CallHost;
  readonly connect: (login: CephPool) => CephAdmin;
  /** Reads the file of this host's copy. */
  readonly ownFile: () => Promise<MemberFile | null>;
}

export class ReplicatedPool {
  readonly #deps: PoolDeps;

  constructor(deps: PoolDeps) {
    this.#deps = deps;
  }

  /** Answers from memory. Null if the cluster has no replicated pool. */
  known(): PoolRecord | null {
    return decodeAll(poolRecord, this.#deps.cache.list(POOL_KEY))[0] ?? null;
  }

  /** Like `known`, but asks shared state. */
  async fetch(ctx: Ctx): Promise<PoolRecord | null> {
    return poolRecord.decodeToReplace(await this.#deps.cache.refresh(ctx, POOL_KEY));
  }

  /** @throws `not_found` unless the cluster's pool has this ID */
  async require(ctx: Ctx, fsid: string): Promise<PoolRecord> {
    const record = await this.fetch(ctx);
    if (record?.fsid === fsid) return record;
    throw new AppError('not_found', 'the replicated pool was removed meanwhile');
  }

  /** @param change returns the new record, or null to delete it. It can be called several times */
  change(ctx: Ctx, change: (now: PoolRecord | null) => PoolRecord | null): Promise<PoolRecord | null> {
    const { cache, ownState: state } = this.#deps;
    return changeRecord(ctx, { state, cache, key: POOL_KEY, codec: poolRecord }, (now) => {
      const after = change(now);
      return after && { schema: 1, ...after };
    });
  }

  /** Copies Ceph's list of the members into the record. */
  async noteMembers(ctx: Ctx, fsid: string, ceph: CephState): Promise<void> {
    await this.change(ctx, (now) =>
      now?.fsid === fsid ? { ...now, members: membersOf(ceph, now.members) } : now,
    );
  }

  /** Also tries the monitors that this host knows: a restored record may have only former ones. */
  async admin(record: PoolRecord): Promise<CephAdmin> {
    const own = await this.#deps.ownFile().catch(() => null);
    const members = [...record.members, ...(own?.pool.fsid === record.fsid ? [own, ...own.members] : [])];
    const addresses = members.map(({ address }) => address);
    return this.#deps.connect(adminLogin(record, addresses));
  }

  /** Asks Ceph and the hosts at the same time. What does not answer is null. */
  async observe(ctx: Ctx, record: PoolRecord): Promise<PoolObservation> {
    const asked = new Map(record.members.map((member) => [member.name, this.#ask(ctx, record, member)]));
    const ceph = await (await this.admin(record)).observe(ctx).catch(() => null);
    ctx.signal.throwIfAborted();
    const known = [...record.members, ...(ceph === null ? await this.#findUnrecorded(ctx, record) : [])];
    const members = membersOf(ceph, known).map(async (member) => {
      return { ...(await (asked.get(member.name) ?? this.#ask(ctx, record, member))), ...member };
    });
    return { record, ceph, members: await Promise.all(members) };
  }

  /** Returns null if the member's host is not in this cluster. */
  nodeOf(member: Member): string | null {
    return this.#deps.records.nodeRecords().find(({ id }) => isOfNode(member, id))?.id ?? null;
  }

  /** A restored record lacks the hosts that were added after its backup. They may have the newest data. */
  async #findUnrecorded(ctx: Ctx, { fsid, members }: PoolRecord): Promise<Member[]> {
    const { call, records } = this.#deps;
    const others = records.nodeRecords().filter(({ id }) => !members.some((one) => isOfNode(one, id)));
    const found = others.map(async ({ id }) => {
      const { copy } = await call(ctx, id, 'report', null).catch(() => ({ copy: null }));
      return copy?.fsid === fsid && copy.daemons.mon && isOfNode(copy, id) ? [copy] : [];
    });
    return (await Promise.all(found)).flat();
  }

  async #ask(ctx: Ctx, { fsid }: PoolRecord, member: Member): Promise<ObservedMember> {
    const { call, records } = this.#deps;
    const node = this.nodeOf(member);
    const report = node === null ? null : await call(ctx, node, 'report', null).catch(() => null);
    const host = node === null ? member.name.replace(/-\w+$/, '') : records.nodeName(node);
    return { ...member, node, host, report, copy: report?.copy?.fsid === fsid ? report.copy : null };
  }
}

/** Returns the record that a host's copy stands for. */
export function recordOfFile({ members, pool }: MemberFile): PoolRecord {
  return { ...pool, members };
}
