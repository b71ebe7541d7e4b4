/**
 * Registers the keys of one owner in etcd, and keeps them registered.
 *
 * A key is due when its wanted value or its state in etcd changes. One transaction writes many keys. If it
 * fails because one of them has changed, each key is read and written alone.
 */
import { type Ctx, withDeadline } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { forEachConcurrently } from '../../../lib/concurrently.js';
import { backoffMs } from '../../../lib/retry.js';
import { sleep } from '../../../lib/sleep.js';
import { few } from '../../../lib/text.js';
import { type Lease, type State, type Transaction, AccessDeniedError } from '../../../cluster/state/state.js';
import type { KeyProblem } from '../../problems.js';
import type { BackendStats, CloseMode } from '../backend.js';
import { isConflict, mergedValue, ProblemKeys, type WantedValue } from '../common.js';
import { StoreBackend, type StoreBackendOptions } from '../store-backend.js';
import { isAbandoned, type KeyState, type KeyUpdate, planKeyUpdate } from './proposals.js';
import { readKeyState, RegistryView } from './view.js';
import { type KeyWrite, groupWrites } from './write-groups.js';

export interface EtcdBackendOptions extends StoreBackendOptions {
  readonly state: State;
  /** Identifies this registrator. Unique in the cluster, and the same after a restart. */
  readonly owner: string;
  /** How long proposals stay after the process was killed. */
  readonly leaseMs?: number;
}

const LEASE_MS = 30_000;
const CALL_MS = 5_000;
/** How many keys share one time limit of `CALL_MS`. */
const BATCH_KEYS = 120;
/** How many keys are written at the same time after their common transaction has failed. */
const CONCURRENT_WRITES = 8;
/** How often a single key is read and written while others keep changing it. */
const ATTEMPTS = 5;
const CONFLICT_BACKOFF = { minMs: 40, maxMs: Infinity };

/**
 * The backend for etcd. proposals.ts decides what to write for a key; this class groups the writes, and
 * renews the leases.
 */
export class EtcdBackend extends StoreBackend {
  readonly #options: EtcdBackendOptions;
  readonly #view: RegistryView;
  /** By ID: the leases of this owner's proposals, and those of shared keys. */
  readonly #leases = new Map<string, Lease>();
  readonly #conflicts: ProblemKeys;

  constructor(options: EtcdBackendOptions) {
    super('etcd', options);
    const { state, log } = options;
    this.#options = options;
    this.#conflicts = new ProblemKeys(
      log,
      'hosts or policies want different values for a key; the merge rule decides',
    );
    this.#view = new RegistryView(state, log, (changed) => {
      this.markDue(changed);
    });
  }

  override stats(): BackendStats {
    const ages = [...this.#leases.values()].filter(({ lost }) => !lost.aborted).map((lease) => lease.ageMs());
    return {
      ...super.stats(),
      conflicts: this.#conflicts.keys,
      ...(ages.length === 0 ? {} : { leaseAgeSeconds: Math.max(...ages) / 1000 }),
    };
  }

  override problems(): KeyProblem[] {
    const textOf = (key: string, owners: string) =>
      `${owners} and this host want different values for ${key}, so its merge rule decides: make the values equal, or use different keys`;
    return [...super.problems(), ...this.describe(this.#conflicts, textOf)];
  }

  protected override get pending(): number {
    return super.pending + this.#view.loading;
  }

  protected checkAll(): void {
    const all = [...this.wanted.keys(), ...this.#view.keysOf(this.#options.owner)];
    this.markDue(all);
    // There can be many prefixes, for example if a policy uses names of containers as prefixes.
    this.#view.watchOnly(all);
  }

  override async close(how: CloseMode): Promise<void> {
    await super.close(how);
    this.#view.close();
  }

  protected async update(ctx: Ctx, due: readonly string[]): Promise<void> {
    // A source whose key another owner has taken needs its fallback key. Tell it first, so that the removals
    // below do not delete a fallback that is still needed.
    for (const key of due) {
      const wanted = this.wanted.get(key);
      const seen = wanted?.onTaken && this.#view.stateOf(key);
      if (seen) this.#updateConflict(key, seen, wanted);
    }
    // A full store still accepts deletes, so removals come first.
    const isWanted = (key: string) => Boolean(this.wanted.get(key));
    const sorted = [...due.filter((key) => !isWanted(key)), ...due.filter(isWanted)];
    for (let from = 0; from < sorted.length; from += BATCH_KEYS)
      await this.#updateBatch(withDeadline(ctx, CALL_MS), sorted.slice(from, from + BATCH_KEYS));
  }

  async #updateBatch(ctx: Ctx, batch: readonly string[]): Promise<void> {
    const updates = batch.flatMap((key) => {
      const isOurs = this.wanted.has(key) || this.#view.concerns(key, this.#options.owner);
      // A key whose state is not loaded yet is due again when the view reports it.
      const seen = isOurs ? this.#view.stateOf(key) : null;
      return seen ? [{ key, ...this.#plan(key, seen) }] : [];
    });
    const writes = updates.flatMap(({ key, transaction }) => (transaction ? [{ key, transaction }] : []));
    const isRemoval = ({ transaction }: KeyWrite) => transaction.then.every((one) => 'delete' in one);
    for (const group of groupWrites(writes.filter(isRemoval))) await this.#write(ctx, group);
    // A full store grants no lease, so this comes after the removals.
    await this.#keepAlive(ctx, new Set(updates.flatMap(({ leases }) => leases)));
    for (const group of groupWrites(writes.filter((one) => !isRemoval(one)))) await this.#write(ctx, group);
  }

  /** Decides what to write for a key, and records its conflicts and problems. */
  #plan(key: string, seen: KeyState): KeyUpdate {
    const { owner } = this.#options;
    const own = seen.proposals.find((proposal) => proposal.owner === owner);
    const wanted = own && this.#keepsFormerProposal(key, own.source) ? own : (this.wanted.get(key) ?? null);
    // A shared key without proposals looks abandoned. But while this process starts, a policy may still want
    // it.
    if (!wanted && isAbandoned(seen) && !this.isComplete) return NOTHING_TO_DO;
    const update = planKeyUpdate(key, wanted, seen, owner);
    this.#updateProblems(key, seen, wanted, update);
    if (!wanted && !update.transaction) this.forgetRemoved(key);
    return update;
  }

  /** True if the proposal of an earlier process must be kept. */
  #keepsFormerProposal(key: string, source: string): boolean {
    return this.wanted.has(key) ? this.isTooEarly(key, source) : this.keeps(source);
  }

  /**
   * Records whether the owners want different values for the key, and tells a source with a fallback whether
   * another owner has the key.
   */
  #updateConflict(key: string, { proposals }: KeyState, wanted: WantedValue | null): void {
    const { owner } = this.#options;
    const others = proposals.filter((proposal) => proposal.owner !== owner);
    // A proposal that is not written yet will be the newest one.
    const { createRevision = Number.MAX_SAFE_INTEGER } =
      proposals.find((proposal) => proposal.owner === owner) ?? {};
    const all = wanted ? [...others, { ...wanted, owner, createRevision }] : [];
    const owners = others.map((proposal) => proposal.owner);
    if (isConflict(all) && !wanted?.onTaken) this.#conflicts.add(key, { owners }, few(owners));
    else this.#conflicts.delete(key);
    wanted?.onTaken?.(mergedValue(all) !== wanted.value);
  }

  #updateProblems(key: string, seen: KeyState, wanted: WantedValue | null, update: KeyUpdate): void {
    this.#updateConflict(key, seen, wanted);
    if (wanted && update.isForeign) this.foreign.add(key);
    else this.foreign.delete(key);
    if (!update.transaction) this.rejected.delete(key);
  }

  /**
   * Takes over these leases if they exist, and grants them otherwise. A full store still renews those that
   * exist.
   */
  async #keepAlive(ctx: Ctx, leases: Iterable<string>): Promise<void> {
    const { state, leaseMs = LEASE_MS } = this.#options;
    const missing = [...leases].filter((id) => this.#leases.get(id)?.lost.aborted !== false);
    const onLost = () => {
      this.checkAll();
    };
    const granting = missing.map(async (id) => {
      const lease = await state.lease(ctx, leaseMs, id);
      this.#leases.set(id, lease);
      lease.lost.addEventListener('abort', onLost, { once: true });
    });
    await Promise.all(granting);
  }

  /** Writes a group of keys in one transaction. If that fails, writes each of them alone. */
  async #write(ctx: Ctx, group: readonly KeyWrite[]): Promise<void> {
    const all = group.map(({ transaction }) => transaction);
    const transaction = { if: all.flatMap((one) => one.if), then: all.flatMap((one) => one.then) };
    const isWritten = await this.#transact(ctx, transaction).catch((reason: unknown) => {
      if (!isRefusal(reason)) throw reason;
      return false;
    });
    if (isWritten) for (const { key } of group) this.rejected.delete(key);
    else await forEachConcurrently(group, CONCURRENT_WRITES, ({ key }) => this.#writeAlone(ctx, key));
  }

  /**
   * Reads and writes one key. If etcd rejects it, records that and returns, so that it does not delay the
   * other keys.
   */
  async #writeAlone(ctx: Ctx, key: string): Promise<void> {
    try {
      for (let tries = 0; tries < ATTEMPTS; tries += 1) {
        if (tries > 0) await sleep(Math.random() * backoffMs(CONFLICT_BACKOFF, tries), ctx.signal);
        const { transaction, leases } = this.#plan(key, await readKeyState(ctx, this.#options.state, key));
        await this.#keepAlive(ctx, leases);
        if (transaction && !(await this.#transact(ctx, transaction))) continue;
        this.rejected.delete(key);
        return;
      }
    } catch (reason) {
      if (!isRefusal(reason)) throw reason;
      const err = AppError.from(reason);
      this.rejections += 1;
      this.rejected.add(key, { err }, err.message);
      return;
    }
    throw new AppError(
      'conflict',
      `key ${key} was not written: other hosts or programs changed it during each of ${String(ATTEMPTS)} attempts`,
    );
  }

  /**
   * Sends the transaction, and waits until the view shows it. Returns false if the keys have changed since
   * they were read.
   */
  async #transact(ctx: Ctx, transaction: Transaction): Promise<boolean> {
    const result = await this.#options.state.transact(ctx, transaction);
    if (!result.ok) return false;
    this.writes += 1;
    await this.#view.receive(transaction, result.revision, ctx.signal);
    return true;
  }
}

const NOTHING_TO_DO: KeyUpdate = { transaction: null, isForeign: false, leases: [] };

/** True if a retry would fail again, for example because the etcd user has no permission to write the key. */
function isRefusal(reason: unknown): boolean {
  return hasCode(reason, 'invalid_argument', 'internal') || reason instanceof AccessDeniedError;
}
