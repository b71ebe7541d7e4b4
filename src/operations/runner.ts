/**
 * Runs the operations of this host, side by side.
 *
 * INVARIANTS
 * - The record names a step before that step runs, so a new process continues with it.
 * - Only the host that the record names runs a step. The transaction that enters a step can name another
 *   host.
 * - Unless its kind `isForAnyHost`, neither a step nor the `undo` runs without the request that this host has
 *   saved.
 * - An operation reserves its volumes before its first step, unless it `reservesItself`. It frees them before
 *   its record says that it has ended.
 * - Its record says how it ends before it frees them. So no step runs again when others may already use the
 *   volumes.
 * - The transaction that enters a step also finds a cancellation. So nothing is canceled after its point of
 *   no return.
 * - An operation that fails or is canceled first cancels its children. Its `undo` runs after their end,
 *   unless it `awaitsChildrenItself`.
 * - No operation ends before the containers that it has suspended run again, or its result says why they do
 *   not.
 * - The runner holds the lock of a volume only to mount or unmount it. Containers start and stop while an
 *   operation runs.
 */
import type { Ctx } from '../context.js';
import { hasCode, AppError, isTemporary } from '../errors.js';
import { failPoint } from '../lib/fail-points.js';
import { backoffMs, createBackoff } from '../lib/retry.js';
import { sleep } from '../lib/sleep.js';
import { quote, withoutRepeats } from '../lib/text.js';
import { keys } from '../cluster/state/keys.js';
import { records, type OperationRecord, type Reservation } from '../cluster/state/records.js';
import { type Entry, type State, putEntries } from '../cluster/state/state.js';
import { isHeldByOperation } from '../volumes/records/volume.js';
import type { VolumeKey } from '../volumes/records/known-volumes.js';
import type { VolumeRecords } from '../volumes/records/volume-records.js';
import { ReservedError } from '../volumes/volume-errors.js';
import { awaitParent, ChildOperations, follow } from './children.js';
import { type LocalRequests, UnrequestedError } from './local-requests.js';
import {
  checkpointOf,
  hasReached,
  isAdvancing,
  isUnfinished,
  type OperationKind,
  type OperationStep,
  type RunningOperation,
} from './operation.js';
import type { Operations } from './operations.js';
import { Attempts, defaultDecision, type RetryDecision } from './retries.js';
import { OperationContainers } from './suspension/operation-containers.js';
import type { Suspensions } from './suspension/suspensions.js';
import type { LinkCalls } from '../cluster/link/link.js';
import type { OwnEvents } from '../docker/own-events.js';

export interface RunnerDeps {
  /** This host. */
  readonly node: string;
  readonly state: State;
  readonly records: VolumeRecords;
  readonly operations: Operations;
  readonly localRequests: LocalRequests;
  readonly suspensions: Suspensions;
  readonly link: LinkCalls;
  readonly events: OwnEvents;
  readonly kinds: readonly OperationKind[];
  /** Brings the volume with this name to its requested state on this host. */
  readonly converge: (ctx: Ctx, volume: string) => Promise<void>;
  /** Shortens the pauses between attempts, for tests. */
  readonly longestPauseMs?: number;
}

const PROGRESS_MS = 1000;
/** The pauses of a queued operation. */
const QUEUE_POLL = { minMs: 25, maxMs: 1000 };
const RETRY = { minMs: 500, maxMs: 30_000 };

/**
 * Runs what the records ask of this host, until `ctx.signal` aborts. An operation that is interrupted then
 * stays `running`.
 */
export function startRunner(ctx: Ctx, deps: RunnerDeps): void {
  const runs = new Map<string, Run>();
  const watch = deps.state.watch(keys.operations, (event) => {
    // A result is relevant only if this host is still running the operation. Then another host has ended it.
    const isRelevant = ({ key }: Entry) =>
      !key.startsWith(keys.operationResults) || runs.has(key.slice(keys.operationResults.length));
    const changed = records.operation.decodeAll(putEntries(event).filter(isRelevant));
    if (event.type === 'snapshot') {
      // By their keys: a newer version of the plugin needs the request of a record that this one cannot read.
      const unfinished = putEntries(event)
        .filter(({ key }) => key.startsWith(keys.unfinishedOperations))
        .map(({ key }) => key.slice(keys.unfinishedOperations.length));
      deps.localRequests.removeAllExcept(unfinished).catch((err: unknown) => {
        ctx.log.warn({ err }, 'cannot remove the requests of operations that have ended');
      });
    }
    for (const operation of changed) {
      const { id, node, state, ending } = operation;
      runs.get(id)?.noteChange();
      if (node !== deps.node) continue;
      if (state !== 'running' || ending === 'canceled') runs.get(id)?.interrupt();
      if (!isUnfinished(operation) || runs.has(id)) continue;
      const run = new Run(deps, operation);
      runs.set(id, run);
      void run.untilEnded(ctx).finally(() => runs.delete(id));
    }
  });
  ctx.signal.addEventListener('abort', () => {
    watch.close();
  });
}

/**
 * Ends an attempt whose failure is already recorded. It hides the error code, because `not_found` would be
 * mistaken for a missing record.
 */
class RetryLater extends Error {
  readonly pauseMs: number | undefined;

  constructor({ message, pauseMs }: Omit<RetryDecision, 'isFinal'>) {
    super(message);
    this.pauseMs = pauseMs;
  }
}

/** Runs one operation from the step in its record to its end. */
class Run {
  readonly #deps: RunnerDeps;
  readonly #begun: OperationRecord;
  readonly #children: ChildOperations;
  readonly #interruption = new AbortController();
  /** What the current step has reported, and the record does not have yet. */
  #progress: OperationRecord['progress'] = null;
  /** Those of the current step. */
  #attempts: Attempts | null = null;
  #containers: OperationContainers;
  #nextChange = Promise.withResolvers<undefined>();

  constructor(deps: RunnerDeps, operation: OperationRecord) {
    this.#deps = deps;
    this.#begun = operation;
    this.#containers = new OperationContainers(deps, operation);
    this.#children = new ChildOperations(deps, operation.id, this.#reportProgress);
  }

  /** Ends the current step. */
  interrupt(): void {
    this.#interruption.abort();
  }

  /** Call it when the record has changed. */
  noteChange(): void {
    this.#nextChange.resolve(undefined);
  }

  /** Never rejects. */
  async untilEnded(ctx: Ctx): Promise<void> {
    const { id, kind, subject } = this.#begun;
    const backoff = createBackoff(RETRY);
    while (!ctx.signal.aborted) {
      let pauseMs = backoff.nextMs();
      try {
        const { state, error } = await this.#follow(ctx);
        // Removes the request here too, because another host may have ended the operation. Not awaited: until
        // this method returns, a restored record cannot start a new run.
        this.#deps.localRequests.remove(id).catch((err: unknown) => {
          ctx.log.warn({ operation: id, err }, 'cannot remove the request of the operation');
        });
        ctx.log.info({ operation: id, kind, subject, state, error }, 'operation ended');
        return;
      } catch (err) {
        if (hasCode(err, 'not_found') && (await this.#endWithoutRecord(ctx))) return;
        if (err instanceof RetryLater) pauseMs = err.pauseMs ?? pauseMs;
        ctx.log.debug({ operation: id, err }, 'the operation cannot continue yet: retrying');
      }
      // A cancellation cuts the current pause short, but not later ones.
      const { signal } = this.#interruption;
      await sleep(
        Math.min(pauseMs, this.#deps.longestPauseMs ?? Infinity),
        signal.aborted ? ctx.signal : AbortSignal.any([ctx.signal, signal]),
      );
    }
  }

  /**
   * For an operation whose record somebody has deleted, or has replaced with older records. Returns false if
   * that fails.
   */
  #endWithoutRecord(ctx: Ctx): Promise<boolean> {
    const { localRequests, operations } = this.#deps;
    const { id } = this.#begun;
    return Promise.all([localRequests.remove(id), operations.freeVolumes(ctx, id)]).then(
      () => true,
      () => false,
    );
  }

  /** Returns the record of the ended operation. Waits while another host has it, because it may come back. */
  async #follow(ctx: Ctx): Promise<OperationRecord> {
    for (;;) {
      this.#nextChange = Promise.withResolvers<undefined>();
      const operation = await this.#continue(ctx);
      if (operation.state !== 'running') return operation;
      await this.#nextChange.promise;
    }
  }

  /**
   * Returns the record when the operation has ended, or is on another host. Rejects if it has to be called
   * again.
   */
  async #continue(ctx: Ctx): Promise<OperationRecord> {
    const { node, operations } = this.#deps;
    let operation = await operations.get(ctx, this.#begun.id);
    // Another host may have suspended containers since this one last had the operation.
    this.#containers = new OperationContainers(this.#deps, operation);
    if (isAdvancing(operation) && operation.node === node) operation = await this.#advance(ctx, operation);
    const { ending } = operation;
    if (ending === null || operation.node !== node) return operation;
    if (ending !== 'succeeded') await this.#undo(ctx, operation);
    const hasProblems = await this.#settleContainers(ctx, operation);
    await this.#deps.localRequests.remove(operation.id);
    const held = operation.volumes.filter(({ name }) => {
      const volume = this.#deps.records.readableVolume(name);
      return volume !== null && isHeldByOperation(volume, node);
    });
    const ended = await operations.end(
      ctx,
      operation,
      hasProblems && ending === 'succeeded' ? 'failed' : ending,
    );
    const { kind, subject, error } = ended;
    if (ended.state === 'failed')
      this.#deps.events.note({
        type: 'operation',
        action: 'fail',
        actorId: subject,
        attributes: { kind, error },
      });
    await this.#letGo(ctx, held);
    return ended;
  }

  /** Unmounts the volumes that only the operation has kept mounted: another host may wait for them. */
  async #letGo(ctx: Ctx, volumes: readonly VolumeKey[]): Promise<void> {
    for (const { name } of volumes)
      await this.#deps.converge(ctx, name).catch((err: unknown) => {
        ctx.log.info({ volume: name, err }, 'cannot unmount the volume after its operation yet: retrying');
      });
  }

  /**
   * Runs the remaining steps. Returns the record after the last one of this host, or after a failure or a
   * cancellation.
   */
  async #advance(life: Ctx, operation: OperationRecord): Promise<OperationRecord> {
    const ctx = { ...life, signal: AbortSignal.any([life.signal, this.#interruption.signal]) };
    let decision: RetryDecision | null = null;
    try {
      const { kind, running } = await this.#prepare(operation);
      if (operation.step === '' && !kind.reservesItself) await this.#reserveWhenFree(ctx, kind);
      for (const step of remainingSteps(kind, operation)) {
        const entered = await this.#change(life, (now) => enter(now, step, running));
        if (!isAdvancing(entered) || entered.node !== this.#deps.node) return entered;
        if (this.#attempts?.step !== step.name) this.#attempts = new Attempts(step.name, step.retry);
        const attempts = this.#attempts;
        attempts.begin(kind.name, entered.attempts);
        await failPoint(`before ${kind.name}: ${step.name}`);
        decision = await this.#withProgress(life, () => step.run(ctx, running)).then(
          () => null,
          (reason: unknown) => attempts.judge(AppError.from(reason), running),
        );
        if (decision) break;
        await failPoint(`after ${kind.name}: ${step.name}`);
      }
    } catch (reason) {
      life.signal.throwIfAborted();
      decision = defaultDecision(reason);
    }
    if (decision) return this.#recordFailure(life, decision);
    return this.#change(life, (now) =>
      isAdvancing(now) ? { ...now, ending: 'succeeded', canCancel: false } : now,
    );
  }

  /** Rejects if the step is to be retried. */
  async #recordFailure(ctx: Ctx, decision: RetryDecision): Promise<OperationRecord> {
    ctx.signal.throwIfAborted();
    const { message: error, isFinal } = decision;
    const operation = await this.#change(ctx, (now) =>
      isAdvancing(now) ? { ...now, error, ending: isFinal ? 'failed' : null } : now,
    );
    if (isAdvancing(operation)) throw new RetryLater(decision);
    return operation;
  }

  /** An `undo` that cannot succeed must not keep the volumes reserved for ever. */
  async #undo(ctx: Ctx, operation: OperationRecord): Promise<void> {
    if (operation.step === '') return;
    await this.#endChildren(ctx);
    let prepared: Prepared | undefined;
    try {
      prepared = await this.#prepare(operation);
      await prepared.kind.undo?.(ctx, prepared.running);
    } catch (reason) {
      ctx.signal.throwIfAborted();
      // No step has run, or an earlier attempt has cleaned up.
      if (reason instanceof UnrequestedError) return;
      const error = AppError.from(reason);
      await this.#change(ctx, (now) => ({ ...now, remarks: [`cannot clean up: ${error.message}`] }));
      const isRetried = prepared?.kind.undoRetry?.on?.(error, prepared.running) ?? isTemporary(error);
      if (await isRetried) throw new RetryLater(error);
    }
  }

  /**
   * Resumes the containers unless a step has done that, and adds their state to the result.
   * @returns true if a container does not run
   */
  async #settleContainers(ctx: Ctx, { ending, volumes }: OperationRecord): Promise<boolean> {
    const containers = this.#containers;
    if (!containers.isSettled) await this.#release(ctx, volumes);
    const problems = containers.isSettled ? [] : await containers.settle(ctx);
    const [errors, remarks] =
      ending === 'succeeded' ? [problems, containers.notes] : [[], [...problems, ...containers.notes]];
    if (errors.length + remarks.length > 0)
      await this.#change(ctx, (now) => ({
        ...now,
        error: errors.length > 0 ? errors.join('. Also, ') : now.error,
        remarks: withoutRepeats([...now.remarks, ...remarks]),
      }));
    return problems.length > 0;
  }

  async #endChildren(ctx: Ctx): Promise<void> {
    const { id, kind } = this.#begun;
    await this.#deps.operations.cancelChildren(ctx, id);
    if (this.#deps.kinds.find(({ name }) => name === kind)?.awaitsChildrenItself !== true)
      await this.#children.awaitEnd(ctx);
  }

  async #prepare(operation: OperationRecord): Promise<Prepared> {
    const { id, kind: name, volumes, parent, ending, error } = operation;
    const kind = this.#deps.kinds.find((one) => one.name === name);
    if (!kind)
      throw new AppError('conflict', `the plugin on its host cannot run a ${name}: upgrade it there`);
    const parameters = kind.isForAnyHost
      ? operation.parameters
      : await this.#deps.localRequests.parametersOf(operation);
    let saved = checkpointOf(kind, operation);
    const running: RunningOperation<unknown> = {
      id,
      volumes,
      parameters: kind.parameters.parse(parameters),
      failure: ending === 'failed' ? error : null,
      parent,
      children: this.#children,
      containers: this.#containers,
      awaitParent: (ctx) => awaitParent(ctx, this.#deps, operation),
      awaitOther: (ctx, other, onChange) => follow(ctx, this.#deps, { id: other }, onChange),
      hasReached: (step) => hasReached(kind, operation.step, step),
      isLastAttempt: () => this.#attempts?.isLast ?? false,
      hold: (ctx, hold) => this.#hold(ctx, hold),
      reserve: (ctx) => this.#reserveWhenFree(ctx, kind),
      release: (ctx) => this.#release(ctx, volumes),
      reportProgress: this.#reportProgress,
      checkpoint: () => saved,
      saveCheckpoint: async (ctx, changes) => {
        const changed = await this.#change(ctx, (now) => ({
          ...now,
          checkpoint: Object.assign({}, now.checkpoint, changes),
        }));
        saved = checkpointOf(kind, changed);
      },
      remark: async (ctx, ...remarks) => {
        await this.#change(ctx, (now) => ({ ...now, remarks }));
      },
    };
    return { kind, running };
  }

  async #hold(ctx: Ctx, hold: Reservation['hold']): Promise<void> {
    await this.#reserve(ctx, hold);
    if (hold === 'exclusive') return;
    for (const { name } of this.#begun.volumes) await this.#deps.converge(ctx, name);
  }

  /**
   * Waits until all volumes can be reserved, and records what it waits for. It holds none meanwhile, to avoid
   * a deadlock with a project move, which holds each volume until it has all.
   */
  async #reserveWhenFree(ctx: Ctx, { queuesWhenBusy }: OperationKind): Promise<void> {
    let recorded = '';
    for (let polls = 1; ; polls += 1) {
      try {
        await this.#reserve(ctx, 'none');
        if (recorded !== '') await this.#change(ctx, (now) => ({ ...now, error: '' }));
        return;
      } catch (reason) {
        if (!queuesWhenBusy || !(reason instanceof ReservedError)) throw reason;
        await this.#release(ctx, this.#begun.volumes);
        const error = reason.message;
        if (error !== recorded) await this.#change(ctx, (now) => ({ ...now, error }));
        recorded = error;
      }
      await sleep(backoffMs(QUEUE_POLL, polls), ctx.signal);
      ctx.signal.throwIfAborted();
    }
  }

  #reserve(ctx: Ctx, hold: Reservation['hold']): Promise<void> {
    const { id, kind, node, volumes } = this.#begun;
    return this.#deps.records.reservations.reserve(ctx, volumes, { operation: id, kind, node, hold });
  }

  #release(ctx: Ctx, volumes: readonly VolumeKey[]): Promise<void> {
    return this.#deps.operations.release(ctx, this.#begun.id, volumes);
  }

  readonly #reportProgress = (doneBytes: number, totalBytes: number, activity?: string): void => {
    this.#progress = { doneBytes, totalBytes, ...(activity !== undefined && { activity }) };
    this.#attempts?.noteProgress(doneBytes);
  };

  /** Records the progress that the step reports while it runs. */
  async #withProgress(life: Ctx, step: () => Promise<void>): Promise<void> {
    const ended = new AbortController();
    const record = async () => {
      for (;;) {
        await sleep(PROGRESS_MS, ended.signal);
        if (ended.signal.aborted) return;
        const progress = this.#progress;
        this.#progress = null;
        // The next report replaces one that is lost.
        if (progress) await this.#change(life, (now) => ({ ...now, progress })).catch(() => undefined);
      }
    };
    this.#progress = null;
    const recording = record();
    try {
      await step();
    } finally {
      ended.abort();
      await recording;
    }
  }

  #change(ctx: Ctx, change: (now: OperationRecord) => OperationRecord): Promise<OperationRecord> {
    return this.#deps.operations.change(ctx, this.#begun.id, change);
  }
}

interface Prepared {
  readonly kind: OperationKind;
  readonly running: RunningOperation<unknown>;
}

function remainingSteps(
  { name, steps }: OperationKind,
  { step }: OperationRecord,
): readonly OperationStep<unknown>[] {
  const index = step === '' ? 0 : steps.findIndex((one) => one.name === step);
  if (index >= 0) return steps.slice(index);
  throw new AppError(
    'conflict',
    `another version of the plugin has begun this ${name}, and this one has no step ${quote(step)}`,
  );
}

/** Keeps the error of a step that is retried, so that users see it between two attempts too. */
function enter(
  now: OperationRecord,
  step: OperationStep<unknown>,
  running: RunningOperation<unknown>,
): OperationRecord {
  if (!isAdvancing(now)) return now;
  const { name, isPointOfNoReturn = false } = step;
  const entered = { ...now, step: name, canCancel: now.canCancel && !isPointOfNoReturn, progress: null };
  if (now.step === name) return { ...entered, attempts: now.attempts + 1 };
  const node = step.runsOn?.(running) ?? now.node;
  // The next host enters the step again, which counts as the first attempt.
  return { ...entered, error: '', node, attempts: node === now.node ? 1 : 0 };
}
