/**
 * Carries out the commands of users about the trash, on any host. Each only changes the records, and then
 * waits for the host that stores the data. That host finishes the work even if this one fails.
 *
 * A restored volume has the status `ready` from the start, and only its replica says `restoring`. So nothing
 * that creates a volume, or undoes a failed create, ever applies to it.
 */
import { type Ctx, withDeadline } from '../../context.js';
import { scopeOf } from '../../dataplane/pools/pools.js';
import { AppError } from '../../errors.js';
import { pollUntil } from '../../lib/poll.js';
import { sleep } from '../../lib/sleep.js';
import type { EarlyDeletion, VolumeRecord } from '../../cluster/state/records.js';
import { PLACEMENT_LOCK } from '../converge/volume-work.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { mustReplicaGrow, withWantedSize } from '../records/growth.js';
import { isUnavailable } from '../records/liveness.js';
import type { DeletedVolume } from '../records/trash-records.js';
import {
  isRestoring,
  parseVolumeName,
  poolOf,
  storingNode,
  withActiveReplica,
  withController,
} from '../records/volume.js';
import { planTargetRecord } from '../requests/creation.js';
import { removalPending, removeVolume, waitForSnapshot } from '../requests/removal.js';
import { rejectIfTooManyVolumes } from '../storing/storing.js';
import { recordsChangedError, rejectIfDuplicateNode } from '../volume-errors.js';
import {
  type DeletedVolumeView,
  findDeleted,
  notInTrashError,
  restorableVolumes,
  viewDeleted,
} from './deleted-volumes.js';
import { describeEarlyDeletion } from './early-deletions.js';

const COMMAND_MS = 50_000;
/** How long a create waits for another host to extend the data. The growth goes on without it. */
const GROWTH_MS = 10_000;
const POLL_MS = 25;

/** The answer to a restore. */
export interface TrashRestoreResult {
  /** The name that the volume has now. */
  readonly name: string;
  readonly restored: DeletedVolumeView;
  /** Volumes with the same former name that are still in the trash. */
  readonly others: readonly DeletedVolumeView[];
  /** Describes a volume with the same former name that the plugin has purged since this one was removed. */
  readonly purged?: string | undefined;
}

/** Lists, restores and purges deleted volumes. */
export class TrashService {
  readonly #deps: ConnectedDeps;

  constructor(deps: ConnectedDeps) {
    this.#deps = deps;
  }

  /** Lists the volumes that can be restored, the most recently deleted first. */
  list(): DeletedVolumeView[] {
    return restorableVolumes(this.#deps).map((deleted) => viewDeleted(this.#deps, deleted));
  }

  /** Lists the volumes that the plugin has purged before their time, the most recently purged first. */
  earlyDeletions(): EarlyDeletion[] {
    return this.#deps.records.trash.earlyDeletions();
  }

  /**
   * Restores a deleted volume; of several with one name, the most recently deleted.
   * @throws `not_found`; `conflict` if the name is taken; `unavailable` if the host with the data is
   */
  async restore(caller: Ctx, nameOrId: string, newName?: string): Promise<TrashRestoreResult> {
    const { records, work } = this.#deps;
    const ctx = withDeadline(caller, COMMAND_MS);
    if (newName !== undefined) parseVolumeName(newName);
    rejectIfDuplicateNode(this.#deps, nameOrId);
    const current = await records.fetch(ctx, nameOrId);
    // The volume that the user means has not arrived in the trash yet.
    if (current?.status === 'removing') throw removalPending(this.#deps, current);
    const [deleted, ...others] = findDeleted(this.#deps, nameOrId);
    if (deleted === undefined) throw notInTrashError(this.#deps, nameOrId);
    const name = newName ?? deleted.volume.name;
    await this.#rejectIfHidden(ctx, deleted, name);
    await work.locks.run(ctx, name, async () => {
      await this.#waitUntilRestored(ctx, await this.#writeRecords(ctx, deleted, name));
    });
    ctx.log.info({ volume: name, formerName: deleted.volume.name }, 'volume restored');
    const view = (one: DeletedVolume) => viewDeleted(this.#deps, one);
    const early = this.earlyDeletions().find(
      (one) => one.name === nameOrId && one.purgedAt > deleted.deletion.deletedAt,
    );
    const purged = early && describeEarlyDeletion(early);
    return { name, restored: view(deleted), others: others.map(view), purged };
  }

  /**
   * Restores a volume under its name, and lets it grow. For a create of Docker, which has found the name
   * free.
   */
  async restoreLarger(ctx: Ctx, deleted: DeletedVolume, sizeBytes: number): Promise<void> {
    const { name } = deleted.volume;
    const larger = { ...deleted, volume: withWantedSize(deleted.volume, sizeBytes) };
    const { records, work } = this.#deps;
    await work.locks.run(ctx, name, async () => {
      await this.#waitUntilRestored(ctx, await this.#writeRecords(ctx, larger, name));
      await work.converge(ctx, name, { inBackground: true });
    });
    // Some hosts can grow a file system only before its mount, which follows at once.
    const hasGrown = () => !mustReplicaGrow(records.volume(name) ?? deleted.volume);
    await pollUntil(withDeadline(ctx, GROWTH_MS), { everyMs: POLL_MS }, hasGrown);
    ctx.log.info({ volume: name, sizeBytes }, 'volume restored with a larger size');
  }

  /**
   * Removes a volume as `docker volume rm` does. `now`: deletes its data for good, and also finds a volume in
   * the trash by its ID.
   * @throws `not_found`; `in_use`; `conflict` if only deleted volumes have the name
   */
  async remove(caller: Ctx, nameOrId: string, { now }: { readonly now: boolean }): Promise<void> {
    const { records, work } = this.#deps;
    const ctx = withDeadline(caller, COMMAND_MS);
    rejectIfDuplicateNode(this.#deps, nameOrId);
    const volume = await records.fetch(ctx, nameOrId);
    if (volume === null && now) return this.#purge(ctx, this.#deletedById(nameOrId).volume.id);
    if (volume === null) throw new AppError('not_found', `volume ${nameOrId} does not exist`);
    await waitForSnapshot(ctx, this.#deps, volume.name);
    await work.locks.run(ctx, volume.name, async () => {
      if (records.volume(volume.name)?.id !== volume.id) return;
      await removeVolume(ctx, this.#deps, volume.name, { skipsTrash: now });
      work.forget(volume.name);
    });
    // Another removal may have been faster, and have moved it to the trash.
    if (now) await this.#purge(ctx, volume.id);
    ctx.log.info({ volume: volume.name, now }, 'volume removed');
  }

  /**
   * Docker creates a local volume when a container names a removed one. Containers would go on using that one
   * instead of the restored data.
   */
  async #rejectIfHidden(ctx: Ctx, { volume }: DeletedVolume, name: string): Promise<void> {
    if (!(await this.#deps.engine.localVolumes(ctx)).has(name)) return;
    const text = `this host has a local volume of Docker with the name ${name}, which would hide the restored one: ${remedyForTakenName(volume.id)}`;
    throw new AppError('conflict', text);
  }

  /**
   * Finds a deleted volume by its ID only. With a name, a repeated `rm --now` would delete an earlier volume
   * of that name.
   */
  #deletedById(id: string): DeletedVolume {
    const deleted = restorableVolumes(this.#deps).find(({ volume }) => volume.id === id);
    if (deleted !== undefined) return deleted;
    const ids = findDeleted(this.#deps, id).map(({ volume }) => volume.id);
    if (ids.length === 0)
      throw new AppError('not_found', `volume ${id} does not exist, and is not in the trash`);
    const text = `volume ${id} does not exist. To delete a volume with that name from the trash, give its ID (${ids.join(', ')})`;
    throw new AppError('conflict', text);
  }

  /** If the host with the data is unavailable, it deletes the data when it is back. */
  async #purge(ctx: Ctx, volumeId: string): Promise<void> {
    const { liveness, node, pools, records, trash } = this.#deps;
    const deleted = await records.trash.fetch(ctx, volumeId);
    if (deleted === null) return;
    const { name } = deleted.volume;
    const host = storingNode(deleted.volume) ?? node;
    const pool = poolOf(pools, deleted.volume);
    if (host === node) await pool.requireDisk();
    await this.#markPurging(ctx, deleted);
    if (host === node) await trash.tidy(ctx, scopeOf(pool));
    const isOver = () => records.trash.get(volumeId) === null || isUnavailable(liveness, host);
    if (await pollUntil(ctx, { everyMs: POLL_MS }, isOver)) return;
    const text = `host ${records.nodeName(host)} has not deleted the data of volume ${name} yet: it keeps trying`;
    throw new AppError('unavailable', text);
  }

  async #markPurging(ctx: Ctx, deleted: DeletedVolume): Promise<void> {
    const { records } = this.#deps;
    const { id, name } = deleted.volume;
    if (await records.trash.markPurging(ctx, deleted)) return;
    // The record has changed. A concurrent purge counts as success, but a concurrent restore does not.
    const isPurging = (await records.trash.fetch(ctx, id))?.deletion.isPurging;
    if (!(isPurging ?? (await records.isGone(ctx, id)))) throw recordsChangedError(name);
  }

  async #writeRecords(ctx: Ctx, deleted: DeletedVolume, name: string): Promise<VolumeRecord> {
    const { liveness, node, records, work } = this.#deps;
    const volume = withController(restoredRecord(deleted.volume, name), node);
    const host = storingNode(volume) ?? node;
    if (host === node) rejectIfTooManyVolumes(this.#deps, volume);
    else if (isUnavailable(liveness, host)) {
      const text = `volume ${name} cannot be restored now: its data is on host ${records.nodeName(host)}, which is unavailable. Bring that host back`;
      throw new AppError('unavailable', text);
    }
    records.checkCluster();
    const isWritten = await work.locks.run(ctx, PLACEMENT_LOCK, async () => {
      const target = await planTargetRecord(this.#deps, volume);
      return records.trash.moveOut(ctx, deleted, volume, target);
    });
    if (!isWritten) await this.#explainRefusal(ctx, volume);
    return volume;
  }

  /**
   * Throws the reason why the records could not be written. Returns normally if another call has just begun
   * the same restore.
   */
  async #explainRefusal(ctx: Ctx, { name, id }: VolumeRecord): Promise<void> {
    const { records } = this.#deps;
    const existing = await records.fetch(ctx, name);
    if (existing?.id === id && existing.status === 'ready') return;
    if (existing !== null) {
      const text = `volume ${name} already exists: ${remedyForTakenName(id)}`;
      throw new AppError('conflict', text);
    }
    await records.rejectDuringTeardown(ctx, name);
    const deleted = await records.trash.fetch(ctx, id);
    throw deleted?.deletion.isPurging === false ? recordsChangedError(name) : notInTrashError(this.#deps, id);
  }

  async #waitUntilRestored(ctx: Ctx, restored: VolumeRecord): Promise<void> {
    const { liveness, node, records, work } = this.#deps;
    const { name } = restored;
    const host = storingNode(restored) ?? node;
    const unfinished = (why: string) =>
      new AppError('unavailable', `volume ${name} is not restored yet, and its host keeps trying: ${why}`);
    if (host === node)
      await work.converge(ctx, name).catch((reason: unknown) => {
        throw unfinished(AppError.from(reason).message);
      });
    for (;;) {
      const volume = records.volume(name);
      if (volume === null || !records.isReady(restored))
        throw new AppError('conflict', `volume ${name} was removed again during its restore`);
      if (!isRestoring(volume)) return;
      if (volume.failure !== undefined) throw unfinished(volume.failure);
      if (ctx.signal.aborted || isUnavailable(liveness, host))
        throw unfinished(`host ${records.nodeName(host)} is slow or unavailable`);
      await sleep(POLL_MS, ctx.signal);
    }
  }
}

function remedyForTakenName(id: string): string {
  return `take its place with "docker openebs volume restore ${id} --replace", or restore the deleted one under another name ("docker openebs volume restore ${id} --as NEW_NAME")`;
}

/** The volume keeps its ID and its epoch, so no host can use an attachment from before the removal. */
function restoredRecord(deleted: VolumeRecord, name: string): VolumeRecord {
  const volume = withActiveReplica(deleted, { state: 'restoring' });
  return {
    ...volume,
    name,
    status: 'ready',
    goesToTrash: undefined,
    keepMs: undefined,
    replaces: undefined,
    isExported: undefined,
    deletion: undefined,
    failure: undefined,
  };
}
