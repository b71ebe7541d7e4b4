/**
 * Begins, lists and cancels operations, from any host. It only records them: runner.ts of their host does the
 * work.
 */
import type { Ctx } from '../context.js';
import { AppError, hasCode } from '../errors.js';
import { failPoint } from '../lib/fail-points.js';
import { InterruptiblePause } from '../lib/sleep.js';
import { quote } from '../lib/text.js';
import { keys } from '../cluster/state/keys.js';
import { newOperationRecord } from '../cluster/state/operation-record.js';
import { type OperationRecord, records, type VolumeRecord } from '../cluster/state/records.js';
import { changesOf, type Comparison, type Entry, type State } from '../cluster/state/state.js';
import { unchanged } from '../cluster/state/transaction.js';
import type { VolumeKey } from '../volumes/records/known-volumes.js';
import type { VolumeRecords } from '../volumes/records/volume-records.js';
import { type LocalRequests, UnrequestedError } from './local-requests.js';
import {
  isAdvancing,
  isUnfinished,
  type OnChange,
  type OperationKind,
  type OperationRequest,
} from './operation.js';
import { ResultExpiry } from './results.js';
import { canceledInPlaceOf, type UnreadableOperation } from './unreadable.js';

export interface OperationsDeps {
  /** This host. */
  readonly node: string;
  readonly state: State;
  readonly records: VolumeRecords;
  readonly localRequests: LocalRequests;
}

/** Names a step of an operation. */
export interface AwaitedStep {
  readonly id: string;
  /** Without it, only the end of the operation counts. */
  readonly step?: string | undefined;
}

/** The record of an operation whose kind is known. */
export type OperationWith<Parameters> = OperationRecord & { readonly parameters: Parameters };

/** The watch reports each change. This interval matters only if the watch is broken. */
const RECHECK_MS = 5000;

/** Reads and changes the records of operations in shared state. */
export class Operations {
  readonly #deps: OperationsDeps;
  /**
   * The record that this process has read or written last. A change tries it first, and its transaction finds
   * out if it is outdated.
   */
  #last: Entry | null = null;
  readonly #expiry: ResultExpiry;

  constructor(deps: OperationsDeps) {
    this.#deps = deps;
    this.#expiry = new ResultExpiry(deps.state);
  }

  /**
   * Records a new operation, and returns before it has run.
   * @throws `not_found` if a volume does not exist; `conflict` if one is not ready, or if another operation
   * has it and this kind does not queue; `conflict` if its parent has failed or was canceled
   */
  async begin<Parameters>(
    ctx: Ctx,
    kind: OperationKind<Parameters>,
    request: OperationRequest<Parameters>,
  ): Promise<OperationRecord> {
    const { parameters, parent } = request;
    const operation = newOperationRecord({
      kind: kind.name,
      subject: request.subject,
      volumes: await Promise.all(request.volumes.map((name) => this.#freeVolume(ctx, name, kind))),
      node: request.node,
      parameters: kind.recordedParameters?.(parameters) ?? parameters,
      parent,
    });
    const conditions: Comparison[] = [{ key: keys.operationResult(operation.id), absent: true }];
    if (parent) conditions.push(await this.#whileAdvancing(ctx, parent.id));
    if (!kind.isForAnyHost) await this.#deps.localRequests.add({ ...operation, parameters });
    if (await this.#write(ctx, operation, null, conditions)) return operation;
    // An earlier attempt of the parent may have written the child just now.
    return (parent && (await this.find(ctx, operation.id))) ?? this.begin(ctx, kind, request);
  }

  /** Returns the operations that run on any host, the oldest first. */
  async running(ctx: Ctx): Promise<OperationRecord[]> {
    return (await this.#unfinished(ctx)).filter(({ state }) => state === 'running');
  }

  /**
   * Returns the running operations of one kind, so that a repeated command can follow the existing one. That
   * skips its questions. So an operation of this host counts only if the runner would run it, and has the
   * parameters that its steps get.
   */
  async runningOf<Parameters>(
    ctx: Ctx,
    kind: Pick<OperationKind<Parameters>, 'name' | 'parameters' | 'isForAnyHost'>,
  ): Promise<OperationWith<Parameters>[]> {
    const { localRequests, node } = this.#deps;
    const found: OperationWith<Parameters>[] = [];
    for (const operation of await this.running(ctx)) {
      if (operation.kind !== kind.name) continue;
      const needsRequest = operation.node === node && !kind.isForAnyHost;
      try {
        const parameters = needsRequest ? await localRequests.parametersOf(operation) : operation.parameters;
        const parsed = kind.parameters.safeParse(parameters);
        if (parsed.success) found.push({ ...operation, parameters: parsed.data });
      } catch (reason) {
        if (!(reason instanceof UnrequestedError)) throw reason;
      }
    }
    return found;
  }

  async runningChildren(ctx: Ctx, id: string): Promise<OperationRecord[]> {
    return (await this.running(ctx)).filter(({ parent }) => parent?.id === id);
  }

  /**
   * Returns the results in the order of their end, and then the unfinished operations in the order of their
   * start. It reads all results, so prefer `running`.
   * @param maxResults leaves the older ones out
   */
  async list(ctx: Ctx, maxResults = Infinity): Promise<OperationRecord[]> {
    const entries = oldestFirst((await this.#deps.state.range(ctx, keys.operations)).entries);
    const below = (prefix: string) => entries.filter(({ key }) => key.startsWith(prefix));
    return records.operation.decodeAll([
      ...below(keys.operationResults).slice(-maxResults),
      ...below(keys.unfinishedOperations),
    ]);
  }

  /** Like `get`, but returns null if the operation does not exist. */
  async find(ctx: Ctx, id: string): Promise<OperationRecord | null> {
    const entry = await this.#findEntry(ctx, id);
    return entry && records.operation.decode(entry.key, entry.value);
  }

  /**
   * Reads one operation from shared state.
   * @throws `not_found`
   */
  async get(ctx: Ctx, id: string): Promise<OperationRecord> {
    const { key, value } = await this.#entry(ctx, id);
    return records.operation.decode(key, value);
  }

  /**
   * Returns the operation when it has ended, in any way and on any host.
   * @param onChange gets the record while the operation runs
   * @throws `not_found`; the reason of the signal
   */
  awaitEnd(ctx: Ctx, id: string, onChange?: OnChange): Promise<OperationRecord> {
    return this.awaitStep(ctx, { id }, onChange);
  }

  /** Like `awaitEnd`, but also returns while the operation is in that step, unless it is cleaning up. */
  async awaitStep(ctx: Ctx, { id, step }: AwaitedStep, onChange?: OnChange): Promise<OperationRecord> {
    const key = keys.operation(id);
    const change = new InterruptiblePause();
    const reported: (Entry | null)[] = [];
    const watch = this.#deps.state.watch(key, (event) => {
      // The end of the operation deletes this key. The loop then reads the result.
      if (event.type === 'snapshot') reported.length = 0;
      for (const { name, entry } of changesOf(event)) if (name === key) reported.push(entry);
      change.request();
    });
    try {
      for (;;) {
        const { value } = reported.splice(0).at(-1) ?? (await this.#entry(ctx, id));
        const operation = records.operation.decode(key, value);
        if (operation.state !== 'running') return operation;
        if (operation.step === step && operation.ending === null) return operation;
        onChange?.(operation);
        await change.sleep(RECHECK_MS, ctx.signal);
        ctx.signal.throwIfAborted();
      }
    } finally {
      watch.close();
    }
  }

  /**
   * Asks the host of the operation to stop it and to clean up. If that host was removed from the cluster,
   * ends the operation at once. An operation whose record is missing or unreadable ends without its `undo`.
   * @throws `not_found`; `conflict` if it has ended, or has passed its point of no return
   */
  async cancel(ctx: Ctx, id: string): Promise<OperationRecord> {
    const entry = await this.#findEntry(ctx, id);
    if (entry?.key !== keys.operation(id) || records.operation.decodeOrNull(entry) === null) {
      const reserved = await this.#reservedBy(ctx, id);
      if (reserved.length > 0 || entry?.key === keys.operation(id))
        return this.#cancelUnreadable(ctx, { id, entry, reserved });
    }
    const operation = await this.get(ctx, id);
    if (operation.state === 'running' && !this.#deps.records.isOfCluster(operation.node))
      return this.#endWithoutHost(ctx, operation);
    return this.change(ctx, id, (now) => {
      rejectUnlessCancelable(now);
      return { ...now, ending: now.ending ?? 'canceled' };
    });
  }

  /** Cancels the children of an operation where that is still possible. It does not wait for their end. */
  async cancelChildren(ctx: Ctx, id: string): Promise<void> {
    for (const child of await this.runningChildren(ctx, id))
      await this.cancel(ctx, child.id).catch(unlessOver);
  }

  /**
   * Ends the operations of a lost host that has just been removed from the cluster. Nobody else would end
   * them.
   */
  async endAllOf(ctx: Ctx, node: string): Promise<void> {
    for (const operation of await this.#unfinished(ctx))
      if (operation.node === node) await this.#endWithoutHost(ctx, operation);
  }

  /**
   * Cancels an operation without its host, which is lost. `ending` stays set until that host has returned,
   * and has cleaned up.
   */
  async abandon(ctx: Ctx, { id, volumes }: OperationRecord): Promise<void> {
    await this.release(ctx, id, volumes);
    const endedAt = new Date().toISOString();
    await this.change(ctx, id, (now) => {
      if (now.state !== 'running') return now;
      const state = now.ending ?? 'canceled';
      return { ...now, state, ending: state, endedAt, error: state === 'failed' ? now.error : '' };
    });
  }

  /** Ends all reservations of an operation whose record is missing. */
  async freeVolumes(ctx: Ctx, id: string): Promise<void> {
    await this.release(ctx, id, await this.#reservedBy(ctx, id));
  }

  /** Ends the reservations of an operation for these volumes. */
  release(ctx: Ctx, id: string, volumes: readonly VolumeKey[]): Promise<void> {
    const names = volumes.map(({ name }) => name);
    return this.#deps.records.reservations.release(ctx, names, id);
  }

  /** For the runner: frees the volumes of the operation, and then records its end. */
  async end(
    ctx: Ctx,
    { id, volumes }: OperationRecord,
    state: Exclude<OperationRecord['state'], 'running'>,
  ): Promise<OperationRecord> {
    await this.release(ctx, id, volumes);
    await failPoint('before operation end');
    const endedAt = new Date().toISOString();
    const ended = await this.change(ctx, id, (now) => {
      if (now.state !== 'running') return { ...now, ending: null };
      return { ...now, state, ending: null, endedAt, error: state === 'failed' ? now.error : '' };
    });
    // If this fails, a later sweep catches up.
    await this.#expiry.sweep(ctx).catch(() => undefined);
    return ended;
  }

  /**
   * For the runner: changes the record, and calls `change` again if somebody else was faster.
   * @throws `not_found`
   */
  async change(
    ctx: Ctx,
    id: string,
    change: (now: OperationRecord) => OperationRecord,
  ): Promise<OperationRecord> {
    for (;;) {
      const entry = this.#last?.key === keys.operation(id) ? this.#last : await this.#entry(ctx, id);
      const changed = change(records.operation.decode(entry.key, entry.value));
      if (await this.#write(ctx, changed, entry)) return changed;
    }
  }

  /**
   * An early check, so that users do not get an operation that fails at once. The runner checks again in a
   * transaction.
   */
  async #freeVolume(
    ctx: Ctx,
    name: string,
    { queuesWhenBusy }: Pick<OperationKind, 'queuesWhenBusy'>,
  ): Promise<VolumeKey> {
    const volume = await this.#deps.records.fetchRecord(ctx, name);
    if (!volume) throw new AppError('not_found', `volume ${name} does not exist`);
    this.#deps.records.rejectIfBusy(queuesWhenBusy ? { ...volume, reservation: undefined } : volume);
    return { name, id: volume.id };
  }

  async #reservedBy(ctx: Ctx, id: string): Promise<VolumeRecord[]> {
    const { entries } = await this.#deps.state.range(ctx, keys.volumes);
    return records.volume.decodeAll(entries).filter(({ reservation }) => reservation?.operation === id);
  }

  /**
   * Replaces the record, and does not just free the volumes: a step may still be writing to them. The runner
   * of its host first ends that step.
   */
  async #cancelUnreadable(ctx: Ctx, unreadable: UnreadableOperation): Promise<OperationRecord> {
    const { entry, id } = unreadable;
    const operation = canceledInPlaceOf(this.#deps, unreadable);
    if (!(await this.#write(ctx, operation, entry))) return this.cancel(ctx, id);
    if (!this.#deps.records.isOfCluster(operation.node)) return this.#endWithoutHost(ctx, operation);
    await this.cancelChildren(ctx, id);
    return operation;
  }

  /** The end comes first, so that the operation can begin no further child. */
  async #endWithoutHost(ctx: Ctx, operation: OperationRecord): Promise<OperationRecord> {
    const ended = await this.end(ctx, operation, 'canceled');
    await this.cancelChildren(ctx, operation.id);
    return ended;
  }

  /**
   * Returns the condition that the parent is still advancing. A parent that cleans up must see all its
   * children, so none may be added late.
   */
  async #whileAdvancing(ctx: Ctx, parentId: string): Promise<Comparison> {
    const entry = await this.#entry(ctx, parentId);
    if (isAdvancing(records.operation.decode(entry.key, entry.value))) return unchanged(entry.key, entry);
    throw new AppError('conflict', `operation ${parentId} has ended, so it cannot begin another one`);
  }

  async #unfinished(ctx: Ctx): Promise<OperationRecord[]> {
    const { entries } = await this.#deps.state.range(ctx, keys.unfinishedOperations);
    return records.operation.decodeAll(oldestFirst(entries));
  }

  /** In this order, the two reads cannot miss an operation that ends between them. */
  async #findEntry(ctx: Ctx, id: string): Promise<Entry | null> {
    const { state } = this.#deps;
    const entry =
      (await state.get(ctx, keys.operation(id))) ?? (await state.get(ctx, keys.operationResult(id)));
    this.#last = entry;
    return entry;
  }

  async #entry(ctx: Ctx, id: string): Promise<Entry> {
    const entry = await this.#findEntry(ctx, id);
    if (entry) return entry;
    throw new AppError(
      'not_found',
      `operation ${quote(id)} does not exist: "docker openebs operation ls" lists all`,
    );
  }

  /** Moves the record to the results in the write that finishes the operation. */
  async #write(
    ctx: Ctx,
    operation: OperationRecord,
    before: Entry | null,
    conditions: readonly Comparison[] = [],
  ): Promise<boolean> {
    const key = isUnfinished(operation) ? keys.operation(operation.id) : keys.operationResult(operation.id);
    const formerKey = before?.key ?? key;
    const value = records.operation.encode(operation);
    this.#last = null;
    const result = await this.#deps.state.transact(ctx, {
      if: [unchanged(formerKey, before), ...conditions],
      then: [{ put: key, value }, ...(formerKey === key ? [] : [{ delete: formerKey }])],
    });
    if (!result.ok) return false;
    const { revision } = result;
    this.#last = { key, value, createRevision: before?.createRevision ?? revision, modRevision: revision };
    return true;
  }
}

/** Ignores that an operation has ended, no longer exists, or can no longer be canceled. */
export function unlessOver(reason: unknown): undefined {
  if (hasCode(reason, 'not_found', 'conflict')) return undefined;
  throw reason;
}

function oldestFirst(entries: readonly Entry[]): Entry[] {
  return entries.toSorted((one, other) => one.createRevision - other.createRevision);
}

function rejectUnlessCancelable({ kind, subject, state, canCancel }: OperationRecord): void {
  const what = `the ${kind} of ${subject}`;
  if (state !== 'running') throw new AppError('conflict', `${what} has already ended (${state})`);
  if (!canCancel)
    throw new AppError(
      'conflict',
      `${what} cannot be canceled, because its last steps cannot be undone: wait for its end`,
    );
}
