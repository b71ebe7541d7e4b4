/**
 * A lease that reports when it may have expired.
 *
 * etcd counts the time to live from the moment when it handles a keepalive. This class counts from the moment
 * when it SENT the keepalive that was answered, by the monotonic clock, minus a margin for a late timer. So
 * `lost` never aborts later than the lease expires at the server, whatever delays the network causes. Clocks
 * of other machines do not matter.
 *
 * Answers on one stream arrive in the order of the requests, so a queue of sending times shows which request
 * was answered. If the oldest request has no answer when the next one is due, the stream counts as dead and
 * is replaced. This class chooses the ID of the lease: if the answer to a grant is lost, it sends the grant
 * again with the same ID, and "already exists" then means success.
 */
import type { Etcd3, IDuplexStream, ILeaseKeepAliveRequest, ILeaseKeepAliveResponse } from 'etcd3';
import { performance } from 'node:perf_hooks';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { sleep } from '../../../lib/sleep.js';
import type { Log } from '../../../log.js';
import type { CallOptions, EtcdClient } from './client.js';
import { randomLeaseId } from '../leases.js';
import type { Lease } from '../state.js';
import { etcdReports } from './errors.js';

type Stream = IDuplexStream<ILeaseKeepAliveRequest, ILeaseKeepAliveResponse>;

const RUNNING_OUT_MS = 250;

/** Grants a lease, or takes over the one with this ID, and keeps it alive. */
export async function grantLease(
  client: EtcdClient,
  ctx: Ctx,
  options: { ttlMs: number; id: string | undefined; log: Log; closed: AbortSignal },
): Promise<Lease> {
  const request = { ID: options.id ?? randomLeaseId(), TTL: Math.ceil(options.ttlMs / 1000) };
  const budget = client.budget(ctx);
  while (!budget.spent()) {
    const granted = await client.retry(budget, 'granting a lease', (etcd, callOptions) =>
      grantOrTakeOver(etcd, callOptions, request),
    );
    if (granted)
      return new EtcdLease(client, { ...granted, id: request.ID, log: options.log, closed: options.closed });
    await budget.pause(RUNNING_OUT_MS);
  }
  throw budget.failure('granting a lease');
}

interface Granted {
  readonly ttlMs: number;
  /** The lease is certainly valid until this time, by performance.now(). */
  readonly trustedUntil: number;
}

/** Grants the lease, or takes over the one with this ID. Undefined if that one is about to expire. */
async function grantOrTakeOver(
  etcd: Etcd3,
  callOptions: CallOptions,
  request: { ID: string; TTL: number },
): Promise<Granted | undefined> {
  const sentAt = performance.now();
  let refusal: unknown;
  try {
    const { TTL } = await etcd.leaseClient.leaseGrant(request, callOptions);
    return { ttlMs: Number(TTL) * 1000, trustedUntil: sentAt + Number(TTL) * 1000 };
  } catch (reason) {
    // An etcd without space answers "space exceeded" before it checks whether the lease exists.
    if (!etcdReports(reason, 'lease_exists') && !etcdReports(reason, 'no_space')) throw reason;
    refusal = reason;
  }
  // The lease may exist, from a grant whose answer was lost or from another process. Asks etcd how much time
  // it has left.
  const askedAt = performance.now();
  const left = await etcd.leaseClient.leaseTimeToLive({ ID: request.ID }, callOptions);
  if (Number(left.TTL) <= 0 && etcdReports(refusal, 'no_space')) throw refusal;
  if (Number(left.TTL) <= 0) return undefined;
  return { ttlMs: Number(left.grantedTTL) * 1000, trustedUntil: askedAt + Number(left.TTL) * 1000 };
}

class EtcdLease implements Lease {
  readonly id: string;
  readonly lost: AbortSignal;
  readonly #client: EtcdClient;
  readonly #log: Log;
  readonly #ttlMs: number;
  readonly #ending = new AbortController();
  readonly #closed: AbortSignal;
  #fence: NodeJS.Timeout | undefined;
  #trustedUntil = 0;

  constructor(
    client: EtcdClient,
    { id, ttlMs, trustedUntil, log, closed }: Granted & { id: string; log: Log; closed: AbortSignal },
  ) {
    this.id = id;
    this.lost = AbortSignal.any([this.#ending.signal, closed]);
    this.#client = client;
    this.#log = log;
    this.#ttlMs = ttlMs;
    this.#closed = closed;
    this.#trust(trustedUntil);
    void this.#keepAlive();
  }

  /** The lease counts as lost this long before it expires at the server. */
  get #marginMs(): number {
    return Math.min(500, this.#ttlMs / 10);
  }

  ageMs(): number {
    return Math.max(0, performance.now() - (this.#trustedUntil + this.#marginMs - this.#ttlMs));
  }

  async revoke(ctx: Ctx): Promise<void> {
    this.#markLost(new AppError('conflict', `the lease ${this.id} was revoked`));
    try {
      await this.#client.query(ctx, 'revoking a lease', (etcd, options) =>
        etcd.leaseClient.leaseRevoke({ ID: this.id }, options),
      );
    } catch (reason) {
      // The lease is already gone: it expired, or an earlier attempt of this call revoked it.
      if (!hasCode(reason, 'conflict')) throw reason;
    }
  }

  /**
   * @param until the server keeps the lease at least until then, because it has confirmed a grant or a
   * keepalive
   */
  #trust(until: number): void {
    if (this.lost.aborted) return;
    this.#trustedUntil = Math.max(this.#trustedUntil, until - this.#marginMs);
    clearTimeout(this.#fence);
    const remainingMs = this.#trustedUntil - performance.now();
    const expire = () => {
      this.#markLost(
        new AppError(
          'unavailable',
          `the lease ${this.id} may have expired: etcd confirmed no renewal in time`,
        ),
      );
    };
    if (remainingMs <= 0) expire();
    else this.#fence = setTimeout(expire, remainingMs).unref();
  }

  #markLost(reason: AppError): void {
    clearTimeout(this.#fence);
    if (this.lost.aborted) return;
    if (reason.code === 'unavailable')
      this.#log.warn(
        { lease: this.id, err: reason },
        'lost a lease in etcd: the keys of this lease can be absent until this host writes them again',
      );
    this.#ending.abort(reason);
  }

  /** Opens one stream after the other until the lease is lost. */
  async #keepAlive(): Promise<void> {
    while (!this.lost.aborted) {
      try {
        const stream = await this.#client.stream((etcd) => etcd.leaseClient.leaseKeepAlive());
        await this.#sendKeepalives(stream);
      } catch (reason) {
        const { error } = this.#client.failed(reason);
        this.#log.debug({ lease: this.id, err: error }, 'keepalive interrupted');
      }
      await sleep(this.#ttlMs / 20, this.lost);
    }
  }

  /**
   * Sends a keepalive every third of the TTL. Ends when the stream ends, the lease is lost, or a keepalive
   * has no answer when the next one is due.
   */
  async #sendKeepalives(stream: Stream): Promise<void> {
    const unanswered: number[] = [];
    const ended = new AbortController();
    const over = AbortSignal.any([ended.signal, this.lost]);
    let failure: unknown;
    stream.on('error', (reason) => {
      failure ??= reason;
      ended.abort();
    });
    stream.on('end', () => {
      ended.abort();
    });
    stream.on('data', (answer) => {
      const sentAt = unanswered.shift();
      if (Number(answer.TTL) <= 0) {
        this.#markLost(new AppError('unavailable', `etcd reports that the lease ${this.id} has expired`));
      } else if (sentAt !== undefined) this.#trust(sentAt + this.#ttlMs);
    });
    while (!over.aborted && unanswered.length === 0) {
      unanswered.push(performance.now());
      stream.write({ ID: this.id });
      await sleep(this.#ttlMs / 3, over);
    }
    // etcd3 closes its connections when a stream is cancelled, which is only right for a dead connection.
    if (this.lost.aborted && !this.#closed.aborted) stream.end();
    else stream.cancel();
    if (failure !== undefined) throw AppError.from(failure, 'unavailable');
  }
}
