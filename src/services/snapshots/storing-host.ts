/**
 * The part of snapshots on the controller of a volume: it captures, commits, lists and deletes for any host.
 */
import type { Ctx } from '../../context.js';
import { InterruptedError } from '../../dataplane/file-systems/freezer.js';
import { missingCapture, type PrivateCopy, type SnapshotCost } from '../../dataplane/pools/snapshots.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import type { LinkRoutes } from '../../cluster/link/link.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { poolOf, replicaOf } from '../../volumes/records/volume.js';
import { type ReservedSpace, ShortageError } from '../../volumes/space/snapshot-space.js';
import { LEASE_MS } from '../../volumes/using/write-pauses.js';
import { requireVolume } from '../../volumes/lookup.js';
import {
  type AttemptKey,
  captureRoute,
  checkRoutineSpaceRoute,
  checkSpaceRoute,
  type Commit,
  commitRoute,
  deleteRoute,
  type Deletion,
  discardRoute,
  estimateRoute,
  keepRoute,
  listRoute,
  PAGE_LENGTH,
  type Preparation,
  prepareRoute,
  renewCaptureRoute,
  type Shortage,
} from './routes.js';
import type { PrivateSnapshots, ReadCopy } from './private-snapshots.js';
import type { VolumeKey } from '../../volumes/records/known-volumes.js';
import { missingSnapshotError } from '../../volumes/volume-errors.js';
import type { Core } from '../core.js';

/** Serves the routes of the controller, and returns the access to the private copies on this host. */
export function serveController(life: Ctx, link: LinkRoutes, core: Core): PrivateSnapshots['read'] {
  const captures = new Captures(life, core);
  const nothing = () => undefined;
  link.serveRequest(life, estimateRoute, async (ctx, { input }) => {
    const volume = await requireVolume(ctx, core, input);
    return poolOf(core.pools, volume).snapshots.estimate(ctx, replicaOf(volume));
  });
  link.serveRequest(life, checkSpaceRoute, (ctx, { input }) => findShortage(ctx, core, input));
  link.serveRequest(life, checkRoutineSpaceRoute, async (ctx, { input }) => {
    const volume = await requireVolume(ctx, core, input);
    (await core.snapshotSpace.reserve(ctx, { action: 'snapshot', volume, isRoutine: true })).release();
    return undefined;
  });
  link.serveRequest(life, listRoute, async (ctx, { input: { volume: key, after, only } }) => {
    const volume = await requireVolume(ctx, core, key);
    const all = await poolOf(core.pools, volume).snapshots.list(replicaOf(volume), only);
    return all.filter(({ sequence }) => sequence > after).slice(0, PAGE_LENGTH);
  });
  link.serveRequest(life, deleteRoute, (ctx, { input }) => deleteSnapshot(ctx, core, input).then(nothing));
  link.serveRequest(life, prepareRoute, (ctx, { input }) => captures.prepare(ctx, input));
  link.serveRequest(life, captureRoute, (ctx, { input }) => captures.capture(ctx, input).then(nothing));
  link.serveRequest(life, renewCaptureRoute, (_ctx, { input }) => Promise.resolve(captures.renew(input)));
  link.serveRequest(life, commitRoute, (ctx, { input }) => captures.commit(ctx, input).then(nothing));
  link.serveRequest(life, discardRoute, (_ctx, { input }) => captures.discard(input).then(nothing));
  link.serveRequest(life, keepRoute, (ctx, { input }) => captures.keep(ctx, input).then(nothing));
  return (ctx, key, read) => captures.read(ctx, key, read);
}

/** Holds all reservations until the end, because the volumes may share a pool. */
async function findShortage(ctx: Ctx, core: Core, volumes: readonly VolumeKey[]): Promise<Shortage | null> {
  const rooms: ReservedSpace[] = [];
  try {
    for (const key of volumes) {
      const volume = await requireVolume(ctx, core, key);
      rooms.push(await core.snapshotSpace.reserve(ctx, { action: 'snapshot', volume }));
    }
    return null;
  } catch (reason) {
    if (!(reason instanceof ShortageError)) throw reason;
    return { message: reason.message, pool: reason.pool, missingBytes: reason.missingBytes };
  } finally {
    for (const room of rooms) room.release();
  }
}

async function deleteSnapshot(
  ctx: Ctx,
  core: Core,
  { name, operation, volume: key }: Deletion,
): Promise<void> {
  const { events, pools, snapshotSpace, snapshotChanges } = core;
  const volume = await requireVolume(ctx, core, key);
  const replica = replicaOf(volume);
  const { snapshots } = pools.of(replica.pool);
  const [found] = await snapshots.list(replica, name);
  if (operation !== undefined && found?.operation !== operation) return;
  if (!found) throw missingSnapshotError(volume.name, name);
  await snapshots.delete(ctx, replica, name);
  await failPoint('after snapshot delete');
  snapshotSpace.released(replica.pool);
  const attributes = { kind: found.kind };
  events.note({ type: 'snapshot', action: 'destroy', actorId: `${volume.name}@${name}`, attributes });
  await snapshotChanges.note(ctx, volume);
}

/** What an urgent capture that shares blocks reports, because nobody has measured it. */
const SHARING_COST: SnapshotCost = { isInstant: true, copyBytes: 0, holdMs: 0 };

/** A capture, from the reservation of its space to its commit, or to the end of its private copy. */
interface Capture {
  readonly attempt: string;
  readonly volume: VolumeRecord;
  readonly name: string;
  readonly isUrgent: boolean;
  /** Null while an urgent capture has not reserved it. */
  room: ReservedSpace | null;
  readonly lease: NodeJS.Timeout;
  /** Ends the work that is in progress. */
  readonly ending: AbortController;
  /** Resolves when the pool no longer works on it. */
  idle: Promise<unknown>;
  doneBytes: number;
  copy?: PrivateCopy;
}

/**
 * The captures of this host. A capture that is not renewed is discarded, in case the requesting host has
 * died.
 */
class Captures {
  readonly #life: Ctx;
  readonly #core: Core;
  /** By `idOf`. */
  readonly #captures = new Map<string, Capture>();

  constructor(life: Ctx, core: Core) {
    this.#life = life;
    this.#core = core;
  }

  async prepare(ctx: Ctx, preparation: Preparation): Promise<SnapshotCost> {
    const { attempt, isUrgent, name } = preparation;
    const volume = await requireVolume(ctx, this.#core, preparation.volume);
    // Discards earlier captures, but not private copies: a backup reads its copy for hours, while other
    // snapshots are taken. An urgent capture has not reserved its volume, so it also exists beside others.
    for (const earlier of isUrgent ? [] : [...this.#captures.values()])
      if (earlier.volume.id === volume.id && !earlier.copy && !earlier.isUrgent) await this.discard(earlier);
    const needsNoRoom = isUrgent && (await poolOf(this.#core.pools, volume).sharesBlocks());
    const { cost, room } = needsNoRoom
      ? { cost: SHARING_COST, room: null }
      : await this.#reserve(ctx, volume, preparation);
    const lease = setTimeout(() => void this.discard({ attempt, volume }), LEASE_MS).unref();
    const state = { ending: new AbortController(), idle: Promise.resolve(), doneBytes: 0 };
    this.#captures.set(idOf({ attempt, volume }), { attempt, volume, name, isUrgent, room, lease, ...state });
    return cost;
  }

  async #reserve(
    ctx: Ctx,
    volume: VolumeRecord,
    { isMounted, isRoutine, name }: Preparation,
  ): Promise<{ readonly cost: SnapshotCost; readonly room: ReservedSpace }> {
    const { pools, snapshotSpace, targets } = this.#core;
    await targets.startKeeper(ctx);
    const cost = await poolOf(pools, volume).snapshots.estimate(ctx, replicaOf(volume));
    const room = await snapshotSpace.reserve(ctx, { action: 'snapshot', volume, isRoutine });
    try {
      if (isMounted && cost.isFragmented)
        await poolOf(pools, volume).snapshots.prepareCapture?.(ctx, replicaOf(volume), name);
      // A caller that has disconnected may already have started its next attempt.
      ctx.signal.throwIfAborted();
    } catch (reason) {
      room.release();
      throw reason;
    }
    return { cost, room };
  }

  async #confirmRoom(ctx: Ctx, capture: Capture): Promise<void> {
    const { volume } = capture;
    capture.room ??= await this.#core.snapshotSpace.reserve(ctx, { action: 'snapshot', volume });
    await capture.room.confirm(ctx);
  }

  capture(caller: Ctx, key: AttemptKey): Promise<void> {
    return this.#work(caller, key, async (ctx, capture) => {
      await failPoint('before snapshot capture');
      await poolOf(this.#core.pools, capture.volume).snapshots.capture(
        ctx,
        replicaOf(capture.volume),
        capture.name,
        (done, total) => {
          capture.doneBytes = done;
          if (total > 0) capture.room?.progress(done, total);
        },
      );
    });
  }

  renew(key: AttemptKey): number {
    const capture = this.#find(key);
    capture.lease.refresh();
    return capture.doneBytes;
  }

  /** The capture stays until `discard`, so that a renewal that is on its way does not fail. */
  commit(caller: Ctx, { heldMs, label, ...key }: Commit): Promise<void> {
    const { events, pools, snapshotChanges } = this.#core;
    return this.#work(caller, key, async (ctx, capture) => {
      const { volume } = capture;
      await this.#confirmRoom(ctx, capture);
      await failPoint('before snapshot commit');
      await poolOf(pools, volume).snapshots.commit(ctx, replicaOf(volume), label);
      await failPoint('after snapshot commit');
      const attributes = { kind: label.kind, heldMs: String(Math.round(heldMs)) };
      events.note({
        type: 'snapshot',
        action: 'create',
        actorId: `${volume.name}@${label.name}`,
        attributes,
      });
      await snapshotChanges.note(ctx, volume);
    });
  }

  keep(caller: Ctx, key: AttemptKey): Promise<void> {
    return this.#work(caller, key, async (ctx, capture) => {
      const { name, volume } = capture;
      await this.#confirmRoom(ctx, capture);
      capture.copy = await poolOf(this.#core.pools, volume).snapshots.keepPrivate(
        ctx,
        replicaOf(volume),
        name,
      );
      await failPoint('after private snapshot');
    });
  }

  read<Result>(caller: Ctx, key: AttemptKey, read: ReadCopy<Result>): Promise<Result> {
    return this.#work(caller, key, (ctx, { copy, name, volume }) =>
      copy ? read(ctx, copy.file, volume) : Promise.reject(missingCapture(name)),
    );
  }

  /** Never rejects: the pool cleans up any leftovers. */
  async discard({ attempt, volume }: AttemptKey): Promise<void> {
    const capture = this.#captures.get(idOf({ attempt, volume }));
    if (!capture) return;
    if (!capture.ending.signal.aborted) {
      clearTimeout(capture.lease);
      capture.ending.abort(new InterruptedError(volume.name, 'the host that takes it did not answer'));
      capture.idle = capture.idle.then(() => this.#remove(capture));
    }
    await capture.idle;
  }

  async #remove(capture: Capture): Promise<void> {
    const { copy, name, room, volume } = capture;
    const removing =
      copy?.[Symbol.asyncDispose]() ??
      poolOf(this.#core.pools, volume).snapshots.discard(replicaOf(volume), name);
    await Promise.resolve(removing).catch((err: unknown) => {
      this.#life.log.warn({ volume: volume.name, err }, 'cannot remove an unfinished snapshot');
    });
    room?.release();
    if (copy) this.#core.snapshotSpace.released(replicaOf(volume).pool);
    this.#captures.delete(idOf(capture));
  }

  async #work<Result>(
    caller: Ctx,
    key: AttemptKey,
    work: (ctx: Ctx, capture: Capture) => Promise<Result>,
  ): Promise<Result> {
    const capture = this.#find(key);
    const { signal } = capture.ending;
    capture.lease.refresh();
    const working = work({ ...caller, signal: AbortSignal.any([caller.signal, signal]) }, capture);
    capture.idle = working.catch(() => undefined);
    return working.catch((reason: unknown) => {
      throw AppError.from(signal.aborted ? signal.reason : reason);
    });
  }

  #find({ attempt, volume }: AttemptKey): Capture {
    const capture = this.#captures.get(idOf({ attempt, volume }));
    if (!capture)
      throw new InterruptedError(
        volume.name,
        'the plugin has restarted, or the host that takes it did not answer',
      );
    capture.ending.signal.throwIfAborted();
    return capture;
  }
}

function idOf({ attempt, volume }: AttemptKey): string {
  return `${volume.id} ${attempt}`;
}
