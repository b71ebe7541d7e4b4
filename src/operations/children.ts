/** Lets an operation begin others, and wait for them on whichever host they run. */
import type { Ctx } from '../context.js';
import { AppError, hasCode } from '../errors.js';
import { failPoint } from '../lib/fail-points.js';
import { childId, type Parent } from '../cluster/state/operation-record.js';
import type { OperationRecord } from '../cluster/state/records.js';
import type { VolumeRecords } from '../volumes/records/volume-records.js';
import type { Children, OnChange, RunningOperation } from './operation.js';
import type { AwaitedStep, Operations } from './operations.js';
import { splitLines } from '../lib/text.js';

export interface FollowingDeps {
  /** This host. */
  readonly node: string;
  readonly records: VolumeRecords;
  readonly operations: Operations;
}

type ReportProgress = RunningOperation<unknown>['reportProgress'];

export class ChildOperations implements Children {
  readonly #deps: FollowingDeps;
  readonly #parentId: string;
  readonly #reportProgress: ReportProgress;

  constructor(deps: FollowingDeps, parentId: string, reportProgress: ReportProgress) {
    this.#deps = deps;
    this.#parentId = parentId;
    this.#reportProgress = reportProgress;
  }

  async begin(
    ctx: Ctx,
    name: string,
    begin: (parent: Parent) => Promise<OperationRecord | null>,
  ): Promise<OperationRecord | null> {
    const earlier = await this.find(ctx, name);
    if (earlier !== null) return earlier;
    const child = await begin({ id: this.#parentId, child: name });
    if (child !== null) await failPoint('after child has begun');
    return child;
  }

  async awaitSuccess(ctx: Ctx, names: readonly string[], step?: string): Promise<void> {
    const reported = new Map<string, NonNullable<OperationRecord['progress']>>();
    const sum = (field: 'doneBytes' | 'totalBytes') =>
      [...reported.values()].reduce((all, one) => all + one[field], 0);
    const onChange = (child: OperationRecord) => {
      if (child.progress !== null) reported.set(child.id, child.progress);
      const stall = describeStall(child);
      if (reported.size > 0 || stall !== undefined)
        this.#reportProgress(sum('doneBytes'), sum('totalBytes'), stall);
    };
    const ended = new AbortController();
    const following = { ...ctx, signal: AbortSignal.any([ctx.signal, ended.signal]) };
    const awaitOne = async (name: string) => {
      const child = await this.find(following, name);
      if (child === null) return;
      rejectIfFailed(await follow(following, this.#deps, { id: child.id, step }, onChange));
      const totalBytes = reported.get(child.id)?.totalBytes;
      if (totalBytes !== undefined) reported.set(child.id, { doneBytes: totalBytes, totalBytes });
    };
    try {
      await Promise.all(names.map(awaitOne));
    } finally {
      ended.abort();
    }
  }

  async awaitEnd(ctx: Ctx, onChange?: OnChange): Promise<void> {
    for (const { id } of await this.#deps.operations.runningChildren(ctx, this.#parentId))
      await follow(ctx, this.#deps, { id }, onChange).catch(unlessMissing);
  }

  find(ctx: Ctx, name: string): Promise<OperationRecord | null> {
    return this.#deps.operations.find(ctx, childId({ id: this.#parentId, child: name }));
  }
}

/** Implements `RunningOperation.awaitParent`. */
export async function awaitParent(
  ctx: Ctx,
  deps: FollowingDeps,
  { kind, parent }: OperationRecord,
): Promise<void> {
  if (parent?.step === undefined || (await follow(ctx, deps, parent)).state === 'running') return;
  const text = `operation ${parent.id}, which has begun this ${kind}, has ended: repeat the command`;
  throw new AppError('conflict', text);
}

/**
 * Waits like `Operations.awaitStep`. It cancels an operation whose host was removed, because that one never
 * ends.
 */
export function follow(
  ctx: Ctx,
  { node, operations, records }: FollowingDeps,
  awaited: AwaitedStep,
  onChange?: OnChange,
): Promise<OperationRecord> {
  return operations.awaitStep(ctx, awaited, (now) => {
    if (now.node === node || !records.current || records.isOfCluster(now.node)) onChange?.(now);
    // If this fails, the next call tries again.
    else operations.cancel(ctx, now.id).catch(() => undefined);
  });
}

/**
 * Says why a running operation does not advance, for the progress of one that waits for it. Undefined if it
 * does.
 */
export function describeStall({ kind, subject, error, progress }: OperationRecord): string | undefined {
  return error === '' || progress !== null ? undefined : `waiting for the ${kind} of ${subject} (${error})`;
}

/** @throws `conflict` with the error of an operation that has failed or was canceled */
export function rejectIfFailed({ state, error, kind, subject }: OperationRecord): void {
  if (state === 'failed' || state === 'canceled')
    throw new AppError('conflict', splitLines(error || `the ${kind} of ${subject} was canceled`));
}

function unlessMissing(reason: unknown): void {
  if (!hasCode(reason, 'not_found')) throw reason;
}
