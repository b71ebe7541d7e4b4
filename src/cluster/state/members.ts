/** The members of an etcd cluster. */
import type { IMember } from 'etcd3';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { EtcdClient, type EtcdOptions, type Send } from './etcd/client.js';
import { endOf } from './etcd/codec.js';
import { etcdReports, serverTextOf } from './etcd/errors.js';

export interface MemberList {
  /** ID of the cluster in etcd, decimal. */
  readonly clusterId: string;
  /** Sorted by ID. */
  readonly members: readonly Member[];
}

export interface Member {
  /** Decimal, 1 to 2^64 - 1. */
  readonly id: string;
  /** Empty until its first start. */
  readonly name: string;
  readonly peerUrls: readonly string[];
  /** Empty until its first start. */
  readonly clientUrls: readonly string[];
  readonly learner: boolean;
}

/** What a member says about itself. */
export interface MemberStatus {
  readonly id: string;
  readonly clusterId: string;
  /** Version of etcd, like 3.5.16. */
  readonly version: string;
  /** ID of the leader that it follows; null: none. */
  readonly leader: string | null;
  /** Index of the newest Raft log entry that this member has applied. */
  readonly appliedIndex: number;
  readonly learner: boolean;
  readonly dbBytes: number;
  readonly dbBytesInUse: number;
}

/** An alarm that a member has raised. etcd rejects writes until it is cleared. */
export interface Alarm {
  readonly member: string;
  readonly kind: 'NOSPACE' | 'CORRUPT';
}

const STATUS_TIMEOUT_MS = 2_000;
/**
 * For compaction and defragmentation, e.g. of 2 GiB on a slow disk. One try gets 40 % of this time: four
 * minutes.
 */
const SLOW_TIMEOUT_MS = 600_000;
const MAX_CLIENTS = 32;

/** The calls that are needed to change which members etcd has. */
export type Members = Pick<
  EtcdMembers,
  'list' | 'addLearner' | 'promote' | 'remove' | 'setPeerUrl' | 'status'
>;
/** Maintenance that keeps the members' databases small and writable. */
export type EtcdMaintenance = Omit<Pick<EtcdMembers, keyof EtcdMembers>, keyof Members>;

/**
 * Lists, changes and maintains the members of an etcd cluster. Each change is sent only once.
 * @throws `conflict` when a member has this URL already; `unavailable` when etcd refuses the change at the
 * moment (too few members are connected). After any other error, the result is unknown: list again.
 */
export class EtcdMembers {
  readonly #client: EtcdClient;
  #options: EtcdOptions;
  /** Keeps the connections to single members, because each member is called every few seconds. */
  readonly #clients = new Map<string, EtcdClient>();

  constructor(client: EtcdClient, options: EtcdOptions) {
    this.#client = client;
    this.#options = options;
  }

  /**
   * The list that the majority agrees on, never the copy of a single member.
   * @throws `unavailable`, `no_leader` or `deadline_exceeded` without a majority: then the members are
   * unknown.
   */
  async list(ctx: Ctx): Promise<MemberList> {
    const answer = await this.#client.query(ctx, 'listing the members', (etcd, options) =>
      etcd.cluster.memberList({ linearizable: true }, options),
    );
    const members = answer.members.map(toMember);
    return { clusterId: answer.header.cluster_id, members: members.toSorted(byId) };
  }

  /** Adds a member without a vote. */
  async addLearner(ctx: Ctx, peerUrl: string): Promise<Member> {
    const answer = await this.#change(ctx, 'adding a member', (etcd, options) =>
      etcd.cluster.memberAdd({ peerURLs: [peerUrl], isLearner: true }, options),
    );
    return toMember(answer.member);
  }

  /** Gives a learner its vote. False: it has not caught up yet. Succeeds if it has a vote already. */
  promote(ctx: Ctx, id: string): Promise<boolean> {
    return this.#change(ctx, 'promoting a member', async (etcd, options) => {
      try {
        await etcd.cluster.memberPromote({ ID: id }, options);
        return true;
      } catch (reason) {
        if (etcdReports(reason, 'learner_behind')) return false;
        if (etcdReports(reason, 'not_learner')) return true;
        throw reason;
      }
    });
  }

  /** Succeeds if the member is gone already. */
  remove(ctx: Ctx, id: string): Promise<void> {
    return this.#change(ctx, 'removing a member', async (etcd, options) => {
      try {
        await etcd.cluster.memberRemove({ ID: id }, options);
      } catch (reason) {
        if (!etcdReports(reason, 'member_missing')) throw reason;
      }
    });
  }

  /** Changes the URL at which the other members reach this member. */
  async setPeerUrl(ctx: Ctx, id: string, peerUrl: string): Promise<void> {
    await this.#change(ctx, 'changing the address of a member', (etcd, options) =>
      etcd.cluster.memberUpdate({ ID: id, peerURLs: [peerUrl] }, options),
    );
  }

  /**
   * Asks one member about itself, with or without a majority.
   * @throws when it does not answer
   */
  async status(ctx: Ctx, clientUrl: string): Promise<MemberStatus> {
    const status = await this.#clientOfMember(clientUrl).once(ctx, (etcd, options) =>
      etcd.maintenance.status(options),
    );
    return {
      id: status.header.member_id,
      clusterId: status.header.cluster_id,
      version: status.version,
      leader: status.leader === '0' ? null : status.leader,
      appliedIndex: Number(status.raftAppliedIndex),
      learner: status.isLearner,
      dbBytes: Number(status.dbSize),
      dbBytesInUse: Number(status.dbSizeInUse),
    };
  }

  /** All alarms of the cluster: NOSPACE, CORRUPT. */
  async alarms(ctx: Ctx): Promise<readonly Alarm[]> {
    const { alarms } = await this.#client.query(ctx, 'reading the alarms', (etcd, options) =>
      etcd.maintenance.alarm({ action: 'Get' }, options),
    );
    return alarms.flatMap(({ memberID: member, alarm }) => {
      const kind = alarm.toUpperCase();
      return kind === 'NOSPACE' || kind === 'CORRUPT' ? [{ member, kind }] : [];
    });
  }

  /** Clears the alarm NOSPACE, and no other. A person must decide about a corrupt member. */
  async disarmNoSpace(ctx: Ctx): Promise<void> {
    for (const { member, kind } of await this.alarms(ctx)) {
      if (kind !== 'NOSPACE') continue;
      // One by one: etcd has no request that covers all members.
      const request = { action: 'Deactivate', memberID: member, alarm: 'Nospace' } as const;
      await this.#client.query(ctx, 'disarming NOSPACE', (etcd, options) =>
        etcd.maintenance.alarm(request, options),
      );
    }
  }

  /** Deletes all old revisions of the keys. Resolves when they are gone from the database of this member. */
  compact(ctx: Ctx, clientUrl: string): Promise<void> {
    return this.#clientOfMember(clientUrl, SLOW_TIMEOUT_MS).once(ctx, async (etcd, options) => {
      const { header } = await etcd.kv.range({ key: Buffer.from('/') }, options);
      const request = { revision: header.revision, physical: true };
      await etcd.kv.compact(request, options).catch((reason: unknown) => {
        if (!etcdReports(reason, 'compacted')) throw reason;
      });
    });
  }

  /** Blocks the member until it finishes, so defragment only one member at a time. */
  async defragment(ctx: Ctx, clientUrl: string): Promise<void> {
    await this.#clientOfMember(clientUrl, SLOW_TIMEOUT_MS).once(ctx, (etcd, options) =>
      etcd.maintenance.defragment(options),
    );
  }

  /** Number of keys with this prefix; with an empty prefix, of all keys. */
  async count(ctx: Ctx, prefix: string): Promise<number> {
    // A zero byte is the first key of all.
    const key = Buffer.from(prefix === '' ? [0] : prefix);
    const { count } = await this.#client.query(ctx, `counting ${prefix}`, (etcd, options) =>
      etcd.kv.range({ key, range_end: endOf(prefix), count_only: true }, options),
    );
    return Number(count);
  }

  /** Makes the member `to` the leader. `clientUrl` is that of the present leader. */
  async moveLeader(ctx: Ctx, clientUrl: string, to: string): Promise<void> {
    await this.#clientOfMember(clientUrl).once(ctx, (etcd, options) =>
      etcd.maintenance.moveLeader({ targetID: to }, options),
    );
  }

  /** Connects to single members with these certificates from now on. */
  useCertificates(tls: NonNullable<EtcdOptions['tls']>): void {
    this.#options = { ...this.#options, tls };
    this.close();
  }

  close(): void {
    for (const client of this.#clients.values()) client.close();
    this.#clients.clear();
  }

  /** A client for one member alone. It also calls a member that follows no leader. */
  #clientOfMember(url: string, timeoutMs = STATUS_TIMEOUT_MS): EtcdClient {
    const key = `${String(timeoutMs)} ${url}`;
    const found = this.#clients.get(key);
    if (found) return found;
    // Members change. Connections to removed members must not stay for ever.
    if (this.#clients.size >= MAX_CLIENTS) this.close();
    const created = new EtcdClient({ ...this.#options, endpoints: [url], leaderless: true }, timeoutMs);
    this.#clients.set(key, created);
    return created;
  }

  /**
   * Sends the change only once. If the answer is lost, the list of members shows whether etcd made the
   * change.
   */
  #change<T>(ctx: Ctx, doing: string, send: Send<T>): Promise<T> {
    return this.#client.once(ctx, async (etcd, options) => {
      try {
        return await send(etcd, options);
      } catch (cause) {
        if (etcdReports(cause, 'member_exists'))
          throw new AppError('conflict', `${doing}: another member already has this address`, { cause });
        if (!etcdReports(cause, 'change_postponed')) throw cause;
        const why = serverTextOf(cause);
        throw new AppError('unavailable', `${doing}: etcd refuses this at the moment (${why})`, { cause });
      }
    });
  }
}

function toMember({ ID, name, peerURLs, clientURLs, isLearner }: IMember): Member {
  return { id: ID, name, peerUrls: peerURLs, clientUrls: clientURLs, learner: isLearner };
}

function byId({ id: one }: Member, { id: other }: Member): number {
  return Number(BigInt(one) > BigInt(other)) - Number(BigInt(one) < BigInt(other));
}
