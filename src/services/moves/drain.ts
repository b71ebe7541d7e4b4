/**
 * The operation that empties a drained host: it moves one volume after the other, and says what is left. It
 * runs on that host.
 *
 * INVARIANTS
 * - It reserves no volume and touches no data: each move is a child, named by the ID of its volume.
 * - The records say which volumes are left, so it goes on after any interruption.
 * - A volume that cannot move does not keep the others from moving.
 */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { few, indentRest, splitLines, withoutRepeats } from '../../lib/text.js';
import type { Children, OperationKind, RunningOperation } from '../../operations/operation.js';
import { unlessOver } from '../../operations/operations.js';
import { describeStall } from '../../operations/children.js';
import { keys } from '../../cluster/state/keys.js';
import type { Parent } from '../../cluster/state/operation-record.js';
import { type OperationRecord, records as codecs, type VolumeRecord } from '../../cluster/state/records.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import { dependsOn } from '../../volumes/records/moving.js';
import { isStoredOn, poolOf, replicaOf } from '../../volumes/records/volume.js';
import { MOVE, type Moves } from './moves.js';
import type { Core } from '../core.js';

export interface DrainRequest {
  /** The ID of the host. */
  readonly node: string;
  /** As for a move. */
  readonly restart: boolean;
  readonly parent?: Parent;
}

export interface Drains {
  /**
   * Begins to empty a drained host, from any host. If that is in progress, returns its operation.
   * @throws `conflict` if the host is not drained, or if the running drain differs in `restart`
   */
  begin(ctx: Ctx, request: DrainRequest): Promise<OperationRecord>;
  /** For the runner. */
  readonly kind: OperationKind;
}

const DRAIN = 'drain';
/**
 * The second round retries the moves that were refused. A refusal can be brief, for example while etcd
 * changes its members because of the drain.
 */
const ROUNDS = 2;
/** The error must fit into a record. */
const MAX_REASONS = 20;

const parametersShape = z.object({ restart: z.boolean() });
type Parameters = z.infer<typeof parametersShape>;
type Drain = RunningOperation<Parameters>;

export function createDrains(core: Core, moves: Moves): Drains {
  const kind = drainKind(core, moves);
  return { begin: (ctx, request) => beginDrain(ctx, core, kind, request), kind };
}

function drainKind(core: Core, moves: Moves): OperationKind<Parameters> {
  return {
    name: DRAIN,
    isForAnyHost: true,
    parameters: parametersShape,
    steps: [
      { name: 'moving the volumes', run: (ctx, drain) => new DrainAttempt(core, moves, drain).run(ctx) },
    ],
    awaitsChildrenItself: true,
    undo: (ctx, drain) => awaitMoves(ctx, core, drain.children),
  };
}

async function beginDrain(
  ctx: Ctx,
  core: Core,
  kind: OperationKind<Parameters>,
  request: DrainRequest,
): Promise<OperationRecord> {
  const { operations, records } = core;
  const { node, parent, restart } = request;
  const host = records.nodeName(node);
  await rejectUnlessDrained(ctx, core, node);
  const running = (await operations.runningOf(ctx, kind)).find(
    (one) => one.node === node && one.ending === null,
  );
  if (running === undefined)
    return operations.begin(ctx, kind, {
      subject: host,
      volumes: [],
      node,
      parameters: { restart },
      parent,
    });
  if (running.parameters.restart === restart) return running;
  throw new AppError(
    'conflict',
    `the volumes of host ${host} are already being moved, ${restart ? 'without' : 'with'} --restart: wait for the end, or run "docker openebs operation cancel ${running.id}"`,
  );
}

/** Reads shared state, because the cache of this host may not have the setting yet. */
async function rejectUnlessDrained(ctx: Ctx, { records, state }: Core, node: string): Promise<void> {
  const entry = await state.get(ctx, keys.nodeSettings(node));
  if (entry && codecs.nodeSettings.decodeOrNull(entry)?.drained === true) return;
  const host = records.nodeName(node);
  throw new AppError('conflict', `host ${host} is not drained, so its remaining volumes stay on it`);
}

/** For the `undo` of a parent of moves. It does not wait for a move whose host is lost. */
export async function awaitMoves(ctx: Ctx, core: Core, children: Children): Promise<void> {
  await children
    .awaitEnd(ctx, ({ node }) => {
      rejectIfLost(core, node);
    })
    .catch(unlessOver);
}

/** @throws `conflict` if the host that runs a move is lost */
export function rejectIfLost({ failoverAfterMs, liveness, node, records }: Core, other: string): void {
  if (other === node || !isUnavailable(liveness, other, failoverAfterMs)) return;
  const host = records.nodeName(other);
  const text = `its move waits for host ${host}, which is unavailable: bring it back. If it is permanently lost, run "docker openebs host rm ${host}"`;
  throw new AppError('conflict', text);
}

/** Why the move of a volume was refused, or has failed. */
interface Blocker {
  readonly reason: string;
  /** No data was copied, so another attempt costs nothing. */
  readonly isRefusal: boolean;
}

/** One attempt to move all volumes of this host. */
class DrainAttempt {
  readonly #core: Core;
  readonly #moves: Moves;
  readonly #drain: Drain;
  /** This field and the next have volume IDs as keys. */
  readonly #blockers = new Map<string, Blocker>();
  readonly #bytes = new Map<string, number>();
  #doneBytes = 0;

  constructor(core: Core, moves: Moves, drain: Drain) {
    this.#core = core;
    this.#moves = moves;
    this.#drain = drain;
  }

  /** @throws `conflict` if volumes remain, or if a move has failed after its volume had left this host */
  async run(ctx: Ctx): Promise<void> {
    for (const volume of await this.#stored(ctx))
      this.#bytes.set(
        volume.id,
        (await poolOf(this.#core.pools, volume).allocatedBytes(replicaOf(volume))) ?? 0,
      );
    await this.#resumeMoves(ctx);
    for (let round = 0; round < ROUNDS; round++) {
      const stored = await this.#stored(ctx);
      for (const volume of stored.filter(({ id }) => this.#blockers.get(id)?.isRefusal !== false))
        await this.#move(ctx, volume);
    }
    const left = await this.#stored(ctx);
    await this.#drain.remark(ctx, ...(await describeRest(ctx, this.#core)));
    const lines = [...this.#describeLeft(left), ...this.#lateFailures(left)];
    if (lines.length > 0) throw new AppError('conflict', lines.flatMap(splitLines));
  }

  /** After a crash, a move can still be starting containers although its volume has left this host. */
  async #resumeMoves(ctx: Ctx): Promise<void> {
    const { operations, records } = this.#core;
    const moves = await operations.runningChildren(ctx, this.#drain.id);
    for (const { name } of moves.flatMap(({ volumes }) => volumes)) {
      const volume = await records.fetch(ctx, name);
      if (volume) await this.#move(ctx, volume);
    }
  }

  /** Reads shared state, so that a drain never succeeds because of an outdated cache. */
  async #stored(ctx: Ctx): Promise<VolumeRecord[]> {
    const { node, state } = this.#core;
    const { entries } = await state.range(ctx, keys.volumes);
    return codecs.volume
      .decodeAll(entries)
      .filter((volume) => dependsOn(volume, node) && volume.status !== 'removing');
  }

  async #move(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    await rejectUnlessDrained(ctx, this.#core, this.#core.node);
    const move = await this.#drain.children.begin(ctx, volume.id, (parent) =>
      this.#begin(ctx, volume, parent),
    );
    if (move === null) return;
    const reason = await this.#follow(ctx, volume, move.id).catch((cause: unknown) => {
      if (hasCode(cause, 'conflict')) return cause.message;
      throw cause;
    });
    this.#doneBytes += this.#bytes.get(volume.id) ?? 0;
    if (reason !== null) this.#blockers.set(volume.id, { reason, isRefusal: false });
  }

  /**
   * Waits for the end of a move, and returns why it has failed, or null.
   * @throws `conflict` if the move is on a host that is lost
   */
  async #follow(ctx: Ctx, volume: VolumeRecord, id: string): Promise<string | null> {
    const totalBytes = Array.from(this.#bytes.values()).reduce((sum, bytes) => sum + bytes, 0);
    const bytes = this.#bytes.get(volume.id) ?? 0;
    // Each pass of a move counts from zero.
    let share = 0;
    const { state, error, remarks } = await this.#drain.awaitOther(ctx, id, (move) => {
      rejectIfLost(this.#core, move.node);
      const { progress } = move;
      if (progress !== null && progress.totalBytes > 0)
        share = Math.max(share, progress.doneBytes / progress.totalBytes);
      const activity = describeStall(move) ?? `moving volume ${volume.name}`;
      this.#drain.reportProgress(this.#doneBytes + Math.round(share * bytes), totalBytes, activity);
    });
    if (state === 'succeeded') return null;
    const reason = error || 'its move was canceled';
    // The remarks name the containers that have not started again.
    return withoutRepeats([reason, ...remarks]).join('\n');
  }

  /**
   * Returns null if the volume needs no move, or if its move is refused. If a user is already moving it,
   * returns that move. It is not a child: the drain waits for it, but never cancels it.
   */
  async #begin(ctx: Ctx, { id, name }: VolumeRecord, parent: Parent): Promise<OperationRecord | null> {
    const { node, operations, records } = this.#core;
    const busy = (await operations.running(ctx)).filter(({ volumes }) =>
      volumes.some((one) => one.id === id),
    );
    const running = busy.find(({ kind }) => kind === MOVE);
    if (running) return running;
    for (const other of busy) await operations.awaitEnd(ctx, other.id).catch(unlessOver);
    const volume = await records.fetch(ctx, name);
    if (volume?.id !== id || !isStoredOn(volume, node)) return null;
    try {
      return await this.#moves.begin(ctx, { volume: name, restart: this.#drain.parameters.restart, parent });
    } catch (reason) {
      ctx.signal.throwIfAborted();
      if (hasCode(reason, 'no_leader', 'deadline_exceeded')) throw reason;
      this.#blockers.set(id, { reason: AppError.from(reason).message, isRefusal: true });
      return null;
    }
  }

  /** Returns the errors of moves whose volumes have left. They name containers that do not run. */
  #lateFailures(left: readonly VolumeRecord[]): string[] {
    return [...this.#blockers]
      .filter(([id, { isRefusal }]) => !isRefusal && !left.some((volume) => volume.id === id))
      .map(([, { reason }]) => reason)
      .slice(0, MAX_REASONS);
  }

  #describeLeft(left: readonly VolumeRecord[]): string[] {
    if (left.length === 0) return [];
    const { node, records } = this.#core;
    const lines = left.slice(0, MAX_REASONS).map((volume) => {
      const otherwise = isStoredOn(volume, node)
        ? 'it has come to the host meanwhile'
        : 'its new host has not accepted the data';
      const reason = this.#blockers.get(volume.id)?.reason ?? otherwise;
      return `  ${volume.name}: ${indentRest(reason)}`;
    });
    const more = left.length > MAX_REASONS ? [`  and ${String(left.length - MAX_REASONS)} more`] : [];
    const head = `host ${records.nodeName(node)} still stores these volumes. Remove the causes, and repeat the command:`;
    return [head, ...lines, ...more];
  }
}

/** Lists what else the user would lose with this host, and what prevents it from leaving the cluster. */
async function describeRest(ctx: Ctx, { inventory, node, records }: Core): Promise<string[]> {
  const namesOf = (named: readonly { readonly name: string }[]) => named.map(({ name }) => name);
  const used = records.volumes().filter(({ id }) => records.holder(id) === node);
  const deleted = records.trash.all().filter(({ volume }) => isStoredOn(volume, node));
  const local = (await inventory.read(ctx, node))?.localVolumes ?? [];
  const rests = [
    {
      names: namesOf(used),
      text: 'its containers still use',
      remedy: 'Run them on another host, or move their projects',
    },
    {
      names: namesOf(local),
      text: "it has volumes of Docker's own driver:",
      remedy: 'To keep one, run "docker openebs volume import" there, and drain again',
    },
    {
      names: namesOf(deleted.map(({ volume }) => volume)),
      text: 'its trash has',
      remedy: 'To keep one, run "docker openebs volume restore", and drain again',
    },
    {
      names: namesOf(records.unreadableVolumes()),
      text: 'it may store volumes whose records it cannot read:',
      remedy: '"docker openebs volume inspect" says why',
    },
  ];
  return rests
    .filter(({ names }) => names.length > 0)
    .map(({ names, text, remedy }) => `host ${records.nodeName(node)}: ${text} ${few(names)}. ${remedy}`);
}
