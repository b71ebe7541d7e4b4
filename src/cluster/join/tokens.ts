/**
 * Join tokens in shared state: the hash of the secret, the time of expiry, and the number of hosts that may
 * join.
 */
import { hash, timingSafeEqual } from 'node:crypto';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { newSecret } from '../../lib/secrets.js';
import { keys } from '../state/keys.js';
import { type JoinTokenRecord, records } from '../state/records.js';
import type { State } from '../state/state.js';
import { unchanged } from '../state/transaction.js';
import { newTokenId } from './token-text.js';

export interface TokenOptions {
  /** 1 minute to 7 days; default: 1 hour. */
  readonly ttlMs?: number | undefined;
  /** How many hosts may join with it; default: 1. */
  readonly hosts?: number | undefined;
}

const NEW_TOKEN = 'create a new one with "docker openebs cluster token create"';
const MAX_HOSTS = 100;
const MAX_TRIES = 20;
const HOUR_MS = 60 * 60_000;
const DAY_MS = 24 * HOUR_MS;

/** Creates, checks, counts and revokes join tokens. */
export class Tokens {
  readonly #state: State;
  readonly #now: () => number;

  constructor(state: State, now = Date.now) {
    this.#state = state;
    this.#now = now;
  }

  async create(
    ctx: Ctx,
    { ttlMs = HOUR_MS, hosts = 1 }: TokenOptions = {},
  ): Promise<{ record: JoinTokenRecord; secret: string }> {
    if (!(ttlMs >= 60_000 && ttlMs <= 7 * DAY_MS))
      throw new AppError('invalid_argument', 'a join token can be valid for 1m to 7d');
    if (!(Number.isInteger(hosts) && hosts >= 1 && hosts <= MAX_HOSTS))
      throw new AppError('invalid_argument', `a join token can be valid for 1 to ${String(MAX_HOSTS)} hosts`);
    const secret = newSecret();
    const now = this.#now();
    const record: JoinTokenRecord = {
      schema: 1,
      id: newTokenId(),
      secretSum: hash('sha256', secret),
      createdAt: new Date(now).toISOString(),
      expiresAt: new Date(now + ttlMs).toISOString(),
      joined: 0,
      hosts,
    };
    const key = keys.joinToken(record.id);
    await this.#state.transact(ctx, {
      if: [{ key, absent: true }],
      then: [{ put: key, value: records.joinToken.encode(record) }],
    });
    return { record, secret };
  }

  /**
   * The newest first. Deletes tokens that expired more than a day ago; until then users can see why one was
   * rejected.
   */
  async list(ctx: Ctx): Promise<JoinTokenRecord[]> {
    const { entries } = await this.#state.range(ctx, keys.joinTokens);
    const found = records.joinToken.decodeAll(entries);
    const old = found.filter(({ expiresAt }) => Date.parse(expiresAt) + DAY_MS < this.#now());
    for (const { id } of old)
      await this.#state.transact(ctx, { if: [], then: [{ delete: keys.joinToken(id) }] });
    return found
      .filter((record) => !old.includes(record))
      .toSorted((one, other) => other.createdAt.localeCompare(one.createdAt));
  }

  async revoke(ctx: Ctx, id: string): Promise<void> {
    const entry = await this.#state.get(ctx, keys.joinToken(id));
    if (!entry) throw new AppError('not_found', `there is no join token ${id}`);
    await this.#state.transact(ctx, { if: [], then: [{ delete: entry.key }] });
  }

  /** The ID of each token that has not expired, with the hash of its secret. */
  async secretSums(ctx: Ctx): Promise<ReadonlyMap<string, string>> {
    const { entries } = await this.#state.range(ctx, keys.joinTokens);
    const valid = records.joinToken
      .decodeAll(entries)
      .filter(({ expiresAt }) => Date.parse(expiresAt) > this.#now());
    return new Map(valid.map(({ id, secretSum }) => [id, secretSum]));
  }

  /**
   * Checks that a token is valid.
   * @throws `invalid_argument`, with the same message for a wrong and a revoked token
   */
  async check(ctx: Ctx, id: string, secret: string): Promise<void> {
    const entry = await this.#state.get(ctx, keys.joinToken(id));
    const record = entry && records.joinToken.decode(entry.key, entry.value);
    if (!record || !isSame(hash('sha256', secret), record.secretSum)) throw unknownToken();
    const now = this.#now();
    if (Date.parse(record.expiresAt) <= now)
      throw new AppError(
        'invalid_argument',
        `the join token expired at ${record.expiresAt} (time on the host that checked the token: ${new Date(now).toISOString()}): ${NEW_TOKEN}`,
      );
  }

  /**
   * Counts a joining host, once for each `attempt`.
   * @throws `conflict` if the token has reached its number of hosts
   */
  async use(ctx: Ctx, id: string, attempt: string): Promise<void> {
    const sum = hash('sha256', attempt);
    for (let left = MAX_TRIES; left > 0; left--) {
      const entry = await this.#state.get(ctx, keys.joinToken(id));
      if (!entry) throw unknownToken();
      const record = records.joinToken.decode(entry.key, entry.value);
      const { joined, hosts, attempts = [] } = record;
      if (attempts.includes(sum)) return;
      if (joined >= hosts) {
        const limit =
          hosts === 1 ? 'one host, which has joined' : `${String(hosts)} hosts, which have joined`;
        throw new AppError('conflict', `the join token is valid for ${limit}: ${NEW_TOKEN}`);
      }
      const value = records.joinToken.encode({ ...record, joined: joined + 1, attempts: [...attempts, sum] });
      const { ok } = await this.#state.transact(ctx, {
        if: [unchanged(entry.key, entry)],
        then: [{ put: entry.key, value }],
      });
      if (ok) return;
    }
    throw new AppError('unavailable', 'too many hosts are joining at the same time: try again');
  }
}

function unknownToken(): AppError {
  return new AppError(
    'invalid_argument',
    'unknown join token: it was revoked, expired more than a day ago, or belongs to another cluster. Create a new one with ' +
      '"docker openebs cluster token create"',
  );
}

function isSame(one: string, other: string): boolean {
  return one.length === other.length && timingSafeEqual(Buffer.from(one), Buffer.from(other));
}
