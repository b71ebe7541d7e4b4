/** Begins, lists and cancels operations, from any host. It only records them: runner.ts of their host does the work. */
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { failPoint } from '../lib/fail-points.js';
import { InterruptiblePause } from '../lib/sleep.js';
import { quote } from '../lib/text.js';
import { keys } from '../cluster/state/keys.js';
import { newOperationRecord } from '../cluster/state/operation-record.js';
import { type OperationRecord, records } from '../cluster/state/records.js';
import { type Entry, putEntries, type State } from '../cluster/state/state.js';
import { unchanged, maxOperations } from '../cluster/state/transaction.js';
import type { VolumeRecords, VolumeKey } from '../volumes/records/volume-records.js';
import type { LocalRequests } from './local-requests.js';
import type { OperationKind, OperationRequest } from './operation.js';

/** Where the records of operations and volumes are. */
export interface OperationsDeps {
  readonly state: State;
  readonly records: VolumeRecords;
  readonly localRequests: Pick<LocalRequests, 'add'>;
}

/** Names a step of an operation. */
export interface AwaitedStep {
  readonly id: string;
  /** Without it, only the end of the operation counts. */
  readonly step?: string | undefined;
}

/** This many ended operations stay in shared state. */
const KEPT = 50;
/** A watch reports each change. This only limits the wait if the watch is broken. */
const RECHECK_MS = 5000;

/** Reads and changes the records of operations in shared state. */
export class Operations {
  readonly #deps: OperationsDeps;
  /** The record that this process has read or written last. A change tries it first, and its transaction finds out if it is outdated. */
  #last: Entry | null = null;

  constructor(deps: OperationsDeps) {
    this.#deps = deps;
  }

  /**
   * Records a new operation, and returns before it has run.
   * @throws `not_found` if a volume does not exist; `conflict` if one is not ready, or if another operation has it and this kind
   * does not queue
   */
  async begin<Parameters>(
    ctx: Ctx,
    kind: OperationKind<Parameters>,
    request: OperationRequest<Parameters>,
  ): Promise<OperationRecord> {
    const operation = newOperationRecord({
      kind: kind.name,
      subject: request.subject,
      volumes: await Promise.all(request.volumes.map((name) => this.#freeVolume(ctx, name, kind))),
      node: request.node,
      parameters: request.parameters,
    });
    if (!kind.isForAnyHost) await this.#deps.localRequests.add(operation);
    if (await this.#write(ctx, operation, null)) return operation;
    return this.begin(ctx, kind, request);
  }

  /** Returns the operations of all hosts, the oldest first. */
  async list(ctx: Ctx): Promise<OperationRecord[]> {
    const { entries } = await this.#deps.state.range(ctx, keys.operations);
    return records.operation.decodeAll(
      entries.toSorted((one, other) => one.createRevision - other.createRevision),
    );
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
  awaitEnd(ctx: Ctx, id: string, onChange?: (now: OperationRecord) => void): Promise<OperationRecord> {
    return this.awaitStep(ctx, { id }, onChange);
  }

  /** Like `awaitEnd`, but also returns while the operation is in that step, unless it is cleaning up. */
  async awaitStep(
    ctx: Ctx,
    { id, step }: AwaitedStep,
    onChange?: (now: OperationRecord) => void,
  ): Promise<OperationRecord> {
    const key = keys.operation(id);
    const change = new InterruptiblePause();
    const reported: Entry[] = [];
    const watch = this.#deps.state.watch(key, (event) => {
      reported.push(...putEntries(event).filter((entry) => entry.key === key));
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
   * Asks the host of the operation to stop it and to clean up. If that host was removed from the cluster, ends the operation at once.
   * @throws `not_found`; `conflict` if it has ended, or has passed its point of no return
   */
  async cancel(ctx: Ctx, id: string): Promise<OperationRecord> {
    // An operation without a record cannot free its volumes itself after a restart.
    if ((await this.#deps.state.get(ctx, keys.operation(id))) === null) await this.freeVolumes(ctx, id);
    const operation = await this.get(ctx, id);
    if (operation.state === 'running' && !this.#deps.records.isOfCluster(operation.node))
      return this.end(ctx, operation, 'canceled');
    return this.change(ctx, id, (now) => {
      rejectUnlessCancelable(now);
      return { ...now, ending: now.ending ?? 'canceled' };
    });
  }

  /** Ends the operations of a lost host that has just been removed from the cluster. Nobody else would end them. */
  async endAllOf(ctx: Ctx, node: string): Promise<void> {
    for (const operation of await this.list(ctx))
      if (operation.state === 'running' && operation.node === node)
        await this.end(ctx, operation, 'canceled');
  }

  /** Cancels an operation without its host, which is lost. `ending` stays set until that host has returned, and has cleaned up. */
  async abandon(ctx: Ctx, { id, volumes }: OperationRecord): Promise<void> {
    for (const { name } of volumes) await this.#deps.records.unreserve(ctx, name, id);
    const endedAt = new Date().toISOString();
    await this.change(ctx, id, (now) => {
      if (now.state !== 'running') return now;
      const state = now.ending ?? 'canceled';
      return { ...now, state, ending: state, endedAt, error: state === 'failed' ? now.error : '' };
    });
  }

  /** Ends all reservations of an operation whose record is missing. */
  async freeVolumes(ctx: Ctx, id: string): Promise<void> {
    const { entries } = await this.#deps.state.range(ctx, keys.volumes);
    const reserved = records.volume
      .decodeAll(entries)
      .filter(({ reservation }) => reservation?.operation === id);
    for (const { name } of reserved) await this.#deps.records.unreserve(ctx, name, id);
  }

  /** For the runner: frees the volumes of the operation, and then records its end. */
  async end(
    ctx: Ctx,
    { id, volumes }: OperationRecord,
    state: Exclude<OperationRecord['state'], 'running'>,
  ): Promise<OperationRecord> {
    for (const { name } of volumes) await this.#deps.records.unreserve(ctx, name, id);
    await failPoint('before operation end');
    const endedAt = new Date().toISOString();
    const ended = await this.change(ctx, id, (now) => {
      if (now.state !== 'running') return { ...now, ending: null };
      return { ...now, state, ending: null, endedAt, error: state === 'failed' ? now.error : '' };
    });
    // The end of the next operation makes up for a failure.
    await this.#forgetOld(ctx, id).catch(() => undefined);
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

  /** The runner checks this again in a transaction. Here it only spares users an operation that fails at once. */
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

  async #entry(ctx: Ctx, id: string): Promise<Entry> {
    const entry = await this.#deps.state.get(ctx, keys.operation(id));
    this.#last = entry;
    if (entry) return entry;
    throw new AppError(
      'not_found',
      `operation ${quote(id)} does not exist: "docker openebs operation ls" lists all`,
    );
  }

  async #write(ctx: Ctx, operation: OperationRecord, before: Entry | null): Promise<boolean> {
    const key = keys.operation(operation.id);
    const value = records.operation.encode(operation);
    this.#last = null;
    const result = await this.#deps.state.transact(ctx, {
      if: [unchanged(key, before)],
      then: [{ put: key, value }],
    });
    if (!result.ok) return false;
    const { revision } = result;
    this.#last = { key, value, createRevision: before?.createRevision ?? revision, modRevision: revision };
    return true;
  }

  /** Spares the operation that has just ended, whatever the clock of its host says: somebody may be waiting for its result. */
  async #forgetOld(ctx: Ctx, newest: string): Promise<void> {
    const ended = (await this.list(ctx)).filter(({ id, state }) => state !== 'running' && id !== newest);
    const old = ended
      .toSorted((one, other) => ((one.endedAt ?? '') < (other.endedAt ?? '') ? -1 : 1))
      .slice(0, -KEPT);
    const then = old.slice(0, maxOperations).map(({ id }) => ({ delete: keys.operation(id) }));
    if (then.length > 0) await this.#deps.state.transact(ctx, { if: [], then });
  }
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
