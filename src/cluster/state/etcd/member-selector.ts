/**
 * Chooses the member for each call, and decides when to close the connections to a member. For each call,
 * etcd3 runs the `HostPolicy` of one member after the other, in random order. If a policy throws without
 * making the call, etcd3 tries the next member. If it throws after the call, the class of the error decides
 * whether etcd3 closes all connections to that member.
 *
 * - Members that serve requests come first. Members that reject requests, for example during an election, are
 *   second. Members that are late with an answer are third, not last, because this process may have been too
 *   busy to read the answer. Members whose last call failed without an answer are last, because a call to a
 *   host without power takes until its deadline. Within each of the last two groups, the order is
 *   round-robin.
 * - Connections are closed only if a call fails without an answer, and only once for all calls in progress.
 *   etcd3 would close them after every failed call, even if a member only reports that it has no leader. Then
 *   all other calls to that member would fail too, and a hundred of them would each open a new TLS
 *   connection.
 */
import type { IOptions } from 'etcd3';
import { Duplex, Stream } from 'node:stream';
import { etcdReports } from './errors.js';

/**
 * What etcd3 wraps around each call to one member. It comes from the package cockatiel, whose types etcd3
 * does not export.
 */
export type HostPolicy =
  NonNullable<IOptions['faultHandling']> extends { host?: (endpoint: string) => infer Policy }
    ? Policy
    : never;

/**
 * What the calls so far have shown about one member. Calls and answers get rising numbers, so that their
 * order is known.
 */
interface MemberHealth {
  /**
   * `serves` and `refuses` describe its last answer. `silent` means that a call has failed without an answer
   * since then.
   */
  state: 'serves' | 'refuses' | 'silent';
  /** When the first unanswered call was sent, in milliseconds; undefined: all calls are answered. */
  waitingSince: number | undefined;
  /** The sequence number of its last answer; 0: none. */
  lastAnswer: number;
  /** The sequence number of the last call to it; 0: none. */
  lastCall: number;
  /** The sequence number at which its connections were last closed; 0: never. */
  lastClose: number;
  /** Open streams to this member. */
  streams: readonly Stream[];
}

/** The members with the lowest rank get the next call. */
const RANKS: Readonly<Record<MemberHealth['state'] | 'late', number>> = {
  serves: 0,
  refuses: 1,
  late: 2,
  silent: 3,
};

/** A member that has kept a call waiting for this long is tried only after the members that answer. */
const LATE_MS = 300;
/** A member that has answered nothing for this long counts as hung. */
const HUNG_MS = 10_000;

/**
 * Makes etcd3 try the next member, without closing any connection. The text imitates gRPC's for a call that
 * was never sent, so that errors.ts allows a retry.
 */
class NotNextError extends Error {
  constructor() {
    super('Failed to connect: another member is tried first');
  }
}

const neverAborted = new AbortController().signal;

/** Runs the call and nothing else. */
export const plainPolicy: Omit<HostPolicy, '_altReturn'> = {
  onSuccess: () => ({ dispose: () => undefined }),
  onFailure: () => ({ dispose: () => undefined }),
  execute: async (call) => call({ signal: neverAborted }),
};

/** Tracks the health of the members, and gives etcd3 a policy for each of them. */
export class MemberSelector {
  /** By endpoint. */
  #members = new Map<string, MemberHealth>();
  readonly #now: () => number;
  #lastNumber = 0;

  constructor(now = () => performance.now()) {
    this.#now = now;
  }

  /**
   * Sets the members. Keeps the state of known members, because their streams stay open when the client
   * reconnects.
   */
  use(endpoints: readonly string[]): void {
    this.#members = new Map(
      endpoints.map((endpoint) => [endpoint, this.#members.get(endpoint) ?? unknownHealth()]),
    );
  }

  /**
   * Returns the policy that lets a call through if this member is next, and records the result.
   * @param endpoint one of those given to `use`
   */
  policy(endpoint: string): HostPolicy {
    const member = this.#members.get(endpoint) ?? unknownHealth();
    return {
      ...plainPolicy,
      execute: (call) => this.#execute(member, () => plainPolicy.execute(call)),
    } as HostPolicy;
  }

  async #execute<T>(member: MemberHealth, call: () => Promise<T>): Promise<T> {
    if (!this.#isNext(member)) throw new NotNextError();
    const callNumber = this.#nextNumber();
    const { waitingSince } = member;
    member.lastCall = callNumber;
    member.waitingSince ??= this.#now();
    try {
      const answer = await call();
      // An open stream does not prove that the member answers.
      if (answer instanceof Stream) {
        member.waitingSince = waitingSince;
        member.streams = [...member.streams.filter(isOpen), answer];
      } else this.#recordAnswer(member, 'serves');
      return answer;
    } catch (reason) {
      throw this.#errorAfter(member, callNumber, reason);
    }
  }

  /**
   * True if no other member ranks better. Members that are late or silent are tried round-robin, so that each
   * can prove that it is back.
   */
  #isNext(member: MemberHealth): boolean {
    const members = [...this.#members.values()];
    const best = Math.min(...members.map((one) => this.#rank(one)));
    if (this.#rank(member) > best) return false;
    const equal = members.filter((one) => this.#rank(one) === best);
    return best < RANKS.late || member.lastCall === Math.min(...equal.map(({ lastCall }) => lastCall));
  }

  #rank({ state, waitingSince }: MemberHealth): number {
    const isLate = waitingSince !== undefined && this.#now() - waitingSince >= LATE_MS;
    return isLate ? Math.max(RANKS[state], RANKS.late) : RANKS[state];
  }

  /**
   * The error to throw after a failed call. The original error makes etcd3 close the connections to the
   * member; a plain `Error` does not.
   */
  #errorAfter(member: MemberHealth, callNumber: number, reason: unknown): unknown {
    const text = reason instanceof Error ? reason.message : String(reason);
    const isUnavailable = etcdReports(reason, 'unavailable_status');
    const isAnswer = etcdReports(reason, 'from_server') || !isUnavailable;
    const keepsConnections = new Error(text, { cause: reason });
    if (isAnswer) {
      this.#recordAnswer(member, isUnavailable ? 'refuses' : 'serves');
      return keepsConnections;
    }
    // The member has answered another call since this one began, so it is not silent.
    if (member.lastAnswer > callNumber) return keepsConnections;
    member.state = 'silent';
    // The failure of another call has closed the connection that this one used.
    if (member.lastClose > callNumber) return keepsConnections;
    member.lastClose = this.#nextNumber();
    cancelStreamsIfHung(member);
    return reason;
  }

  #recordAnswer(member: MemberHealth, state: MemberHealth['state']): void {
    member.state = state;
    member.waitingSince = undefined;
    member.lastAnswer = this.#nextNumber();
  }

  #nextNumber(): number {
    this.#lastNumber += 1;
    return this.#lastNumber;
  }
}

function unknownHealth(): MemberHealth {
  return {
    state: 'serves',
    waitingSince: undefined,
    lastAnswer: 0,
    lastCall: 0,
    lastClose: 0,
    streams: [],
  };
}

function isCancelable(stream: Stream): stream is Stream & { readonly cancel: () => void } {
  return 'cancel' in stream && typeof stream.cancel === 'function';
}

function isOpen(stream: Stream): boolean {
  return !(stream instanceof Duplex && (stream.destroyed || stream.readableEnded));
}

/**
 * gRPC lets streams continue on the connections that it closes. A member whose disk hangs never ends these
 * streams, and a watch on them would report no more changes. So this function cancels them, but only if the
 * member answers nothing for HUNG_MS, because each new watch restarts the measurement of how long other hosts
 * are unavailable.
 */
function cancelStreamsIfHung(member: MemberHealth): void {
  const { lastAnswer } = member;
  setTimeout(() => {
    if (member.lastAnswer !== lastAnswer) return;
    const streams = member.streams.filter(isOpen);
    member.streams = [];
    for (const stream of streams.filter(isCancelable)) stream.cancel();
  }, HUNG_MS).unref();
}
