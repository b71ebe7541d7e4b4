import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import type { Log } from '../../../log.js';
import { EtcdClient, type EtcdOptions, mostInformative } from './client.js';
import { endOf, toEntry, toCompare, toRequest } from './codec.js';
import { JointReads } from './joint-reads.js';
import { grantLease } from './lease.js';
import { EtcdWatches } from './watch.js';
import { EtcdMembers } from '../members.js';
import type { Entry, KeySelection, StateSnapshot, State, Transaction, TransactResult } from '../state.js';
import { checkTransaction, holds, operationKey, mayBeSentTwice } from '../transaction.js';
import { createBackoff } from '../../../lib/retry.js';
import type { Budget } from '../budget.js';

export interface EtcdStateOptions extends EtcdOptions {
  readonly log: Log;
  /** Time limit for one call, including retries and read-backs. The caller's signal can only shorten it. */
  readonly callTimeoutMs?: number;
}

/** Shared state in etcd, with access to the members of that etcd. */
export interface EtcdState extends State {
  readonly members: EtcdMembers;
  /**
   * Lists the entries below a prefix, except those below another one, as they were at one moment. Unlike
   * `range`, it has no limit for their size, because it reads them in pages.
   */
  rangeInPages(ctx: Ctx, prefix: string, except: string): Promise<StateSnapshot>;
  /** Connects to these endpoints from now on. */
  moveTo(endpoints: readonly string[]): void;
  /** Connects with these certificates from now on. */
  renew(tls: NonNullable<EtcdOptions['tls']>): void;
}

const CALL_TIMEOUT_MS = 5_000;
/** Few records have more than 10 KB, so a page arrives within one try. */
const PAGE_ENTRIES = 500;

/**
 * Shared state in etcd. Creating it neither connects nor throws. If the settings are wrong or etcd does not
 * answer, the first call throws an AppError that names the endpoints.
 */
export function createEtcdState(options: EtcdStateOptions): EtcdState {
  const { log, callTimeoutMs = CALL_TIMEOUT_MS } = options;
  const client = new EtcdClient(options, callTimeoutMs);
  const members = new EtcdMembers(client, options);
  const joint = new JointReads();
  const closing = new AbortController();
  const closed = closing.signal;
  const watches = new EtcdWatches({
    client,
    log,
    closed,
    confirmTimeoutMs: callTimeoutMs,
    list: (prefix, signal) => range(client, { log, signal, requestId: 'watch' }, prefix),
  });
  return {
    get: async (ctx, key) => (await readKey(client, client.budget(ctx), key)) ?? null,
    range: (ctx, prefix) => range(client, ctx, prefix),
    readAll: (ctx, selections) => readAll(client, joint, ctx, selections),
    rangeInPages: (ctx, prefix, except) => rangeInPages(client, ctx, prefix, except),
    async transact(ctx, transaction) {
      checkTransaction(transaction);
      return transact(client, ctx, transaction);
    },
    watch: (prefix, listener) => watches.watch(prefix, listener),
    lease: (ctx, ttlMs, id) => grantLease(client, ctx, { ttlMs, id, log, closed }),
    members,
    renew(tls) {
      client.useCertificates(tls);
      members.useCertificates(tls);
    },
    moveTo: (endpoints) => {
      client.moveTo(endpoints);
    },
    close() {
      closing.abort(new AppError('canceled', 'this process closed its connection to etcd'));
      client.close();
      members.close();
      return Promise.resolve();
    },
  };
}

async function range(client: EtcdClient, ctx: Ctx, prefix: string): Promise<StateSnapshot> {
  const request = { key: Buffer.from(prefix), range_end: endOf(prefix) };
  const answer = await client.query(ctx, `listing ${prefix}`, (etcd, options) =>
    etcd.kv.range(request, options),
  );
  return { entries: answer.kvs.map(toEntry), revision: Number(answer.header.revision) };
}

/** A transaction without writes is as cheap as a read: it does not go through etcd's log. */
async function readAll(
  client: EtcdClient,
  joint: JointReads,
  ctx: Ctx,
  selections: readonly KeySelection[],
): Promise<StateSnapshot[]> {
  const [first = { key: 'nothing' }] = selections;
  const doing = 'key' in first ? `reading ${first.key}` : `listing ${first.prefix}`;
  const keys = selections.flatMap((one) => ('key' in one ? one.key : []));
  // A listing can be long, and must not delay the reads of others.
  if (keys.length === selections.length)
    return client.query(ctx, doing, (etcd, options) => joint.read(etcd, options, keys));
  const success = selections.map((one) => ({
    request_range:
      'key' in one
        ? { key: Buffer.from(one.key) }
        : { key: Buffer.from(one.prefix), range_end: endOf(one.prefix) },
  }));
  const { header, responses } = await client.query(ctx, doing, (etcd, options) =>
    etcd.kv.txn({ success }, options),
  );
  const revision = Number(header.revision);
  return responses.map(({ response_range }) => ({ entries: response_range.kvs.map(toEntry), revision }));
}

async function rangeInPages(
  client: EtcdClient,
  ctx: Ctx,
  prefix: string,
  except: string,
): Promise<StateSnapshot> {
  const readPage = (key: Buffer, end: Buffer, revision: number) =>
    client.query(ctx, `listing ${prefix}`, (etcd, options) =>
      etcd.kv.range({ key, range_end: end, limit: PAGE_ENTRIES, revision }, options),
    );
  const entries: Entry[] = [];
  let revision = 0;
  for (const [from, to] of [
    [Buffer.from(prefix), Buffer.from(except)],
    [endOf(except), endOf(prefix)],
  ] as const) {
    for (let next: Buffer | null = from; next !== null;) {
      const { header, kvs, more } = await readPage(next, to, revision);
      // Reads all other pages at the revision of the first one.
      if (revision === 0) revision = Number(header.revision);
      for (const kv of kvs) entries.push(toEntry(kv));
      const last = kvs.at(-1);
      next = more && last ? Buffer.concat([last.key, Buffer.from([0])]) : null;
    }
  }
  return { entries, revision };
}

/** Others can overwrite a key many times while this process waits for an answer. */
const versionsToSearch = 500;

/**
 * Sends a transaction, with retries. If an answer is lost, it reads the keys back to find out whether etcd
 * has carried it out.
 */
export async function transact(
  client: EtcdClient,
  ctx: Ctx,
  transaction: Transaction,
): Promise<TransactResult> {
  const budget = client.budget(ctx);
  const backoff = createBackoff({ minMs: 20, maxMs: 500 });
  const doing = describe(transaction);
  let last: AppError | undefined;
  /** `mayBeSaved` is true while etcd may still commit an earlier attempt. */
  const earlierAttempt = { mayBeSaved: false };
  const failure = (error: AppError) => (earlierAttempt.mayBeSaved ? unknownOutcome(error) : error);
  /**
   * Call it if the outcome of an attempt is unknown. Returns undefined if the transaction can be sent again.
   */
  const resolveOutcome = async (isFull: boolean, error: AppError): Promise<TransactResult | undefined> => {
    // No time is left to find out the outcome. A lookup would only hide this error behind a timeout of its
    // own.
    if (budget.spent()) throw unknownOutcome(error);
    const result = await lookUp(client, budget, transaction);
    if (result) return result;
    // etcd has answered this attempt, so it can no longer take effect. An earlier attempt still can, which
    // `failure` checks.
    if (isFull) throw failure(error);
    if (!mayBeSentTwice(transaction))
      throw withUnknownOutcome(error, 'etcd has not saved this write yet, but can still save it');
    earlierAttempt.mayBeSaved = true;
    return undefined;
  };
  while (!budget.spent()) {
    const tried = await send(client, budget, transaction).catch((reason: unknown) => client.failed(reason));
    if ('ok' in tried) {
      if (tried.ok || !earlierAttempt.mayBeSaved) return tried;
      // If etcd has committed an earlier attempt meanwhile, the comparisons of this attempt fail.
      return (await lookUp(client, budget, transaction)) ?? tried;
    }
    const { outcome: verdict, error } = tried;
    if (verdict === 'final') throw failure(error);
    last = mostInformative(last, new AppError(error.code, `${doing}: ${error.message}`, { cause: error }));
    if (verdict === 'unknown' || verdict === 'no_space') {
      const result = await resolveOutcome(verdict === 'no_space', last);
      if (result) return result;
    }
    await budget.pause(backoff.nextMs());
  }
  throw failure(budget.failure(doing, last));
}

async function send(client: EtcdClient, budget: Budget, transaction: Transaction): Promise<TransactResult> {
  const request = { compare: transaction.if.map(toCompare), success: transaction.then.map(toRequest) };
  const answer = await client.attempt(budget, (etcd, options) => etcd.kv.txn(request, options));
  if (!answer.succeeded) return { ok: false, reason: 'compare_failed' };
  return { ok: true, revision: Number(answer.header.revision) };
}

/** Finds out whether etcd has committed a transaction. Undefined: not yet, but it still may. */
async function lookUp(
  client: EtcdClient,
  budget: Budget,
  transaction: Transaction,
): Promise<TransactResult | undefined> {
  try {
    const stored = await readBack(client, budget, transaction);
    const current = carriedOutAt(transaction, stored);
    if (current === undefined && transaction.if.every((comparison) => holds(comparison, stored.entries)))
      return undefined;
    const revision = current ?? (await searchHistory(client, budget, transaction, stored));
    return revision === undefined ? { ok: false, reason: 'compare_failed' } : { ok: true, revision };
  } catch (reason) {
    throw unknownOutcome(AppError.from(reason));
  }
}

function unknownOutcome(error: AppError): AppError {
  return withUnknownOutcome(error, 'it is unknown whether etcd has saved this write');
}

/**
 * Says in the message that the outcome is unknown, and replaces error codes which say that nothing was
 * written.
 */
function withUnknownOutcome(error: AppError, what: string): AppError {
  const { code: original } = error;
  const code = original === 'deadline_exceeded' || original === 'canceled' ? original : 'unavailable';
  return new AppError(code, `${error.message} (${what})`, { cause: error });
}

interface Stored {
  readonly entries: ReadonlyMap<string, Entry>;
  readonly revision: number;
}

async function readBack(client: EtcdClient, budget: Budget, transaction: Transaction): Promise<Stored> {
  const keys = new Set([
    ...transaction.if.flatMap((comparison) => ('key' in comparison ? [comparison.key] : [])),
    ...transaction.then.map(operationKey),
  ]);
  const success = [
    ...[...keys].map((key) => ({ request_range: { key: Buffer.from(key) } })),
    ...transaction.if.flatMap((comparison) =>
      'prefix' in comparison
        ? [{ request_range: { key: Buffer.from(comparison.prefix), range_end: endOf(comparison.prefix) } }]
        : [],
    ),
  ];
  // A transaction can name 128 keys in comparisons and 128 in operations, but can only read 128.
  const halves = [success.slice(0, 128), success.slice(128)].filter((half) => half.length > 0);
  const entries = new Map<string, Entry>();
  let revision = 0;
  for (const half of halves) {
    const answer = await client.retry(budget, 'reading back a transaction', (etcd, options) =>
      etcd.kv.txn({ success: half }, options),
    );
    for (const { response_range } of answer.responses) {
      for (const kv of response_range.kvs) entries.set(kv.key.toString(), toEntry(kv));
    }
    revision = Number(answer.header.revision);
  }
  return { entries, revision };
}

function carriedOutAt(transaction: Transaction, { entries, revision }: Stored): number | undefined {
  for (const operation of transaction.then) {
    if ('delete' in operation || operation.common) continue;
    const entry = entries.get(operation.put);
    if (entry?.value === operation.value) return entry.modRevision;
  }
  return hasDeletedAllKeys(transaction, entries) ? revision : undefined;
}

/**
 * True if the transaction only deletes keys, all of them are absent, and its comparisons of other keys hold.
 */
function hasDeletedAllKeys(transaction: Transaction, entries: Stored['entries']): boolean {
  const deleted = new Set(transaction.then.map(operationKey));
  return (
    deleted.size > 0 &&
    transaction.then.every((operation) => 'delete' in operation && !entries.has(operation.delete)) &&
    transaction.if.every(
      (comparison) => ('key' in comparison && deleted.has(comparison.key)) || holds(comparison, entries),
    )
  );
}

/**
 * Searches the older versions of our keys for a value of ours that others have overwritten.
 * @throws AppError `conflict` when the older versions are compacted, or are too many
 */
async function searchHistory(
  client: EtcdClient,
  budget: Budget,
  transaction: Transaction,
  { entries }: Stored,
): Promise<number | undefined> {
  for (const operation of transaction.then) {
    if ('delete' in operation || operation.common) continue;
    const oldest = comparedRevision(transaction, operation.put);
    let entry = entries.get(operation.put);
    for (let step = 0; entry !== undefined; step++) {
      if (entry.value === operation.value) return entry.modRevision;
      if (entry.modRevision <= entry.createRevision || entry.modRevision <= oldest) break;
      if (step === versionsToSearch)
        throw new AppError(
          'conflict',
          `${operation.put} was overwritten more than ${String(step)} times since this write`,
        );
      entry = await readKey(client, budget, operation.put, entry.modRevision - 1);
    }
  }
  return undefined;
}

/**
 * The modRevision that the transaction compares for this key: our put can only be newer. 0: it compares none.
 */
function comparedRevision({ if: comparisons }: Transaction, key: string): number {
  const found = comparisons.find((comparison) => 'key' in comparison && comparison.key === key);
  return found !== undefined && 'modRevision' in found ? found.modRevision : 0;
}

/** Linearizable, unless a revision of the past is given. */
async function readKey(
  client: EtcdClient,
  budget: Budget,
  key: string,
  revision = 0,
): Promise<Entry | undefined> {
  const request = { key: Buffer.from(key), revision };
  const answer = await client.retry(budget, `reading ${key}`, (etcd, options) =>
    etcd.kv.range(request, options),
  );
  return answer.kvs.map(toEntry)[0];
}

function describe({ if: comparisons, then: operations }: Transaction): string {
  const [first] = operations;
  const [compared] = comparisons.flatMap((comparison) => ('key' in comparison ? [comparison.key] : []));
  const key = first === undefined ? (compared ?? 'nothing') : operationKey(first);
  const more = operations.length > 1 ? ` and ${String(operations.length - 1)} more` : '';
  return `writing ${key}${more}`;
}
