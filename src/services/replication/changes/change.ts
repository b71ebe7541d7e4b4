/** What the operations on the pool have in common. Only one of them runs at a time, in the whole cluster. */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError, isTemporary } from '../../../errors.js';
import { sleep } from '../../../lib/sleep.js';
import type { OperationStep, Retry, RunningOperation } from '../../../operations/operation.js';
import type { Core } from '../../core.js';
import type { CephAdmin, CephTools } from '../ceph/admin.js';
import { bytesToCopy, type CephState } from '../ceph/state.js';
import type { MemberFile } from '../member/member-file.js';
import type { CallHost } from '../member/routes.js';
import type { ReplicatedPool } from '../pool.js';
import type { PoolRecord } from '../record.js';
import type { PoolObservation, ObservedMember } from '../observation.js';
import type { ActionOf } from '../../../docker/event-names.js';

export interface ChangeDeps extends Core {
  readonly pool: ReplicatedPool;
  readonly call: CallHost;
  readonly tools: CephTools;
  readonly ownFile: () => Promise<MemberFile | null>;
  /** Returns the milliseconds since 1970 on a host. */
  readonly readClock: (ctx: Ctx, node: string) => Promise<number>;
  /** Returns how many synced writes of 4 KiB the disk of this host takes in a second. */
  readonly measureDisk: () => Promise<number>;
  /** The pause between two questions to Ceph. */
  readonly pollMs: number;
}

/** The parameters that all kinds have. */
export const ofPool = z.object({ name: z.string(), fsid: z.uuid() });
export type OfPool = z.infer<typeof ofPool>;

/** The names of all kinds begin with it. */
const KIND_PREFIX = 'pool ';
/** After this many questions without progress, a step says what it waits for, and is repeated. */
const QUIET_POLLS = 30;
/** A host that reboots is back within this time. */
const GIVE_UP: Retry = { forMs: 5 * 60_000 };

/** One attempt of a step. */
export class Change<Parameters extends OfPool = OfPool, Checkpoint = unknown> {
  readonly ctx: Ctx;
  readonly deps: ChangeDeps;
  readonly operation: RunningOperation<Parameters, Checkpoint>;

  constructor(ctx: Ctx, deps: ChangeDeps, operation: RunningOperation<Parameters, Checkpoint>) {
    this.ctx = ctx;
    this.deps = deps;
    this.operation = operation;
  }

  get fsid(): string {
    return this.operation.parameters.fsid;
  }

  record(): Promise<PoolRecord> {
    return this.deps.pool.require(this.ctx, this.fsid);
  }

  async admin(): Promise<CephAdmin> {
    return this.deps.pool.admin(await this.record());
  }

  async observe(): Promise<PoolObservation> {
    return this.deps.pool.observe(this.ctx, await this.record());
  }

  /**
   * Like `observe`, but waits until Ceph knows its copies.
   * @throws `unavailable`
   */
  async observeCopies(): Promise<PoolObservation & { readonly ceph: CephState }> {
    const ceph = await this.until(({ groups }) =>
      groups?.every(({ holders }) => holders !== null)
        ? null
        : 'the hosts of the pool still compare their copies',
    );
    await this.deps.pool.noteMembers(this.ctx, this.fsid, ceph);
    return { ...(await this.observe()), ceph };
  }

  /**
   * Asks Ceph until nothing is missing, and reports the progress of its healing.
   * @param missing returns what the step waits for, or null
   * @throws `unavailable` with that text if it takes long; the runner then repeats the step
   */
  async until(missing: (ceph: CephState) => Promise<string | null> | string | null): Promise<CephState> {
    const { ctx, deps, operation } = this;
    const admin = await this.admin();
    let [mostBytes, leastBytes, quietPolls] = [0, Infinity, 0];
    for (;;) {
      const ceph = await admin.observe(ctx);
      const awaited = await missing(ceph);
      if (awaited === null) return ceph;
      const bytes = bytesToCopy(ceph);
      if (bytes > 0) {
        mostBytes = Math.max(mostBytes, bytes);
        operation.reportProgress(mostBytes - bytes, mostBytes, 'copying between the hosts');
        if (bytes < leastBytes) [leastBytes, quietPolls] = [bytes, 0];
      }
      if (++quietPolls > QUIET_POLLS) throw new AppError('unavailable', awaited);
      await sleep(deps.pollMs, ctx.signal);
      ctx.signal.throwIfAborted();
    }
  }

  /** Waits for all calls, so that none runs beside the repetition or the undo of its step. */
  async onEach<Item>(items: readonly Item[], work: (item: Item) => Promise<unknown>): Promise<void> {
    const results = await Promise.allSettled(items.map(work));
    const failures = results.flatMap((result) =>
      result.status === 'rejected' ? AppError.from(result.reason) : [],
    );
    const failure = failures.find((one): boolean => !isTemporary(one)) ?? failures[0];
    if (failure) throw failure;
  }

  /** Notes an event for the journal. */
  note(action: ActionOf<'pool'>, attributes: Readonly<Record<string, string>> = {}): void {
    this.deps.events.note({ type: 'pool', action, actorId: this.operation.parameters.name, attributes });
  }
}

/** Returns a change without an operation, with which a dry run makes the checks of a first step. */
export function previewOf<Parameters extends OfPool, Checkpoint>(
  ctx: Ctx,
  deps: ChangeDeps,
  parameters: Parameters,
): Change<Parameters, Checkpoint> {
  const operation: Partial<RunningOperation<Parameters, Checkpoint>> = {
    id: '',
    parameters,
    reportProgress: () => undefined,
    saveCheckpoint: () => Promise.resolve(),
  };
  // The cast: a check uses nothing else.
  return new Change(ctx, deps, operation as RunningOperation<Parameters, Checkpoint>);
}

/** Returns a function that declares the steps of a kind. */
export function stepsWith<Parameters extends OfPool, Checkpoint = unknown>(deps: ChangeDeps) {
  return (
    name: string,
    run: (change: Change<Parameters, Checkpoint>) => Promise<void>,
  ): OperationStep<Parameters, Checkpoint> => ({
    name,
    retry: GIVE_UP,
    run: (ctx, operation) => run(new Change(ctx, deps, operation)),
  });
}

/**
 * The first step of each kind calls it.
 * @throws `conflict` if an older operation changes the pool
 */
export async function rejectIfNotFirst({ ctx, deps, operation }: Change): Promise<void> {
  const first = (await deps.operations.running(ctx)).find(({ kind }) => kind.startsWith(KIND_PREFIX));
  if (first === undefined || first.id === operation.id) return;
  throw new AppError(
    'conflict',
    `the ${first.kind} of ${first.subject} still runs on host ${deps.records.nodeName(first.node)}: wait for its end, ` +
      `or run "docker openebs operation cancel ${first.id}". If that host is lost, run "docker openebs host rm" for it`,
  );
}

/** @throws `conflict` if the member's host is not in the cluster */
export function nodeOf({ host, node }: ObservedMember, { name }: OfPool): string {
  if (node !== null) return node;
  throw new AppError(
    'conflict',
    `host ${host} is no longer in the cluster: run "docker openebs pool repair ${name}" first`,
  );
}
