/** Chooses the etcd members to which this host connects, also after a recovery. */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import type { EtcdState } from '../state/etcd/etcd-state.js';
import { keys } from '../state/keys.js';
import type { MemberList } from '../state/members.js';
import { records } from '../state/records.js';
import type { State } from '../state/state.js';
import { type Membership, type SavedMembership, isLoopbackUrl } from './membership.js';

export interface ConnectionDeps {
  readonly etcd: Pick<EtcdState, 'moveTo'>;
  readonly state: State;
  readonly membership: SavedMembership;
  readonly connectTo: (clientUrl: string) => State;
  /** Client URLs of all hosts that this host has ever known. */
  readonly knownUrls: () => readonly string[];
}

/** What an etcd says of itself. */
export type Incarnation = Pick<Membership, 'incarnation' | 'recovery'>;

/** Lower than that of any etcd which this host may use. */
const UNUSABLE: Incarnation = { incarnation: -1 };

/**
 * After this number of attempts without a majority, this host also tries all hosts that it has ever known.
 */
const SEARCH_AFTER = 3;
const RECORD_MS = 5000;

/**
 * Chooses the etcd members to which this host sends its requests. After a recovery, members of the old etcd
 * may still form a majority and answer. This host recognizes them by the incarnation that etcd stores, and
 * never goes back to a lower one. Nor does it go over to the etcd of another recovery with the same number.
 */
export class EtcdConnection {
  readonly #deps: ConnectionDeps;
  #failures = 0;

  constructor(deps: ConnectionDeps) {
    this.#deps = deps;
  }

  get incarnation(): number {
    return this.#deps.membership.current.incarnation;
  }

  async readIncarnation(ctx: Ctx, state = this.#deps.state): Promise<Incarnation> {
    const entry = await state.get(withDeadline(ctx, RECORD_MS), keys.cluster);
    if (entry === null) return { incarnation: 0 };
    const { incarnation = 0, recovery } = records.cluster.decode(entry.key, entry.value);
    const own = this.#deps.membership.current;
    const isRival = incarnation === own.incarnation && recovery !== (own.recovery ?? recovery);
    return isRival ? UNUSABLE : { incarnation, recovery };
  }

  /**
   * Switches to these members and saves them. From then on this host rejects an etcd with a lower
   * incarnation.
   */
  async follow(endpoints: readonly string[], { incarnation, recovery }: Incarnation): Promise<void> {
    this.#failures = 0;
    const { etcd, membership } = this.#deps;
    const now = membership.current;
    etcd.moveTo(endpoints);
    const isSameEtcd = incarnation === now.incarnation && recovery === now.recovery;
    if (isSameEtcd && endpoints.join() === now.endpoints.join()) return;
    await membership.save({ ...now, endpoints, incarnation, recovery });
  }

  /** Tries more endpoints, because no majority answers. */
  search(): void {
    this.#failures += 1;
    const { endpoints } = this.#deps.membership.current;
    const known = this.#failures < SEARCH_AFTER ? endpoints : [...endpoints, ...this.#deps.knownUrls()];
    this.#deps.etcd.moveTo([...new Set(known)].toSorted());
  }

  /**
   * Sends requests only to members with at least this incarnation.
   * @throws `unavailable` if none of them answers
   */
  async requireIncarnation(ctx: Ctx, incarnation: number): Promise<void> {
    const { connectTo, etcd, knownUrls, membership } = this.#deps;
    const urls = [...new Set([...membership.current.endpoints, ...knownUrls()])];
    const answers = await Promise.all(
      urls.map(async (url) => {
        const state = connectTo(url);
        const found = await this.readIncarnation(ctx, state).catch(() => UNUSABLE);
        await state.close();
        return found.incarnation >= incarnation ? [url] : [];
      }),
    );
    const endpoints = answers.flat().toSorted();
    if (endpoints.length === 0)
      throw new AppError(
        'unavailable',
        `the last recovery (number ${String(incarnation)}) gave the cluster a new etcd, but no host that runs the new etcd answers: start these hosts, first the one on which you ran "docker openebs cluster recover" or "restore"`,
      );
    etcd.moveTo(endpoints);
  }
}

/**
 * Returns the client URLs of all voters that have started. Null if there are none, for example right after
 * `cluster init`.
 */
export function voterUrlsOf({ members }: MemberList): readonly string[] | null {
  const urls = members
    .filter(({ learner, name }) => !learner && name !== '')
    .flatMap(({ clientUrls }) => clientUrls)
    .filter((url) => !isLoopbackUrl(url));
  return urls.length === 0 ? null : urls.toSorted();
}
