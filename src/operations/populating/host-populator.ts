/**
 * Implements `Populator`. It keeps no progress, which is the step of the operation, but two guards:
 * - The field `populating` of the record keeps containers from incomplete files. Unlike a reservation, it
 *   outlasts the operation.
 * - The write permit keeps the operation from complete files. It is granted before the field is set, and
 *   revoked before containers get the new files.
 */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { DATA_DIRECTORY } from '../../dataplane/mounts/mountpoints.js';
import { AppError, hasCode } from '../../errors.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import { failPoint } from '../../lib/fail-points.js';
import { nameByTime } from '../../lib/snapshot-names.js';
import type { Operations } from '../operations.js';
import type { Reservation, VolumeRecord } from '../../cluster/state/records.js';
import { chooseHost, type NewVolume, readNewVolume } from '../../volumes/placement.js';
import { fileSystemBytesOf } from '../../volumes/records/growth.js';
import { isHeldExclusively, parseVolumeName, replicaOf } from '../../volumes/records/volume.js';
import type { LocalVolumeService } from '../../volumes/requests/local-service.js';
import { takenNameError } from '../../volumes/volume-errors.js';
import type { RollbackReplicas } from '../rollback-replicas.js';
import type { CompleteOptions, HoldEntry, Population, Populator, VolumeToCreate } from './populator.js';
import type { SnapshotChanges } from '../../volumes/snapshot-changes.js';
import { WritePermits } from './write-permits.js';
import type { ConnectedDeps } from '../../volumes/connected-deps.js';

export interface PopulatorDeps extends ConnectedDeps {
  readonly service: LocalVolumeService;
  readonly operations: Operations;
  readonly replicas: RollbackReplicas;
  readonly snapshotChanges: SnapshotChanges;
}

const AT_ONCE = 4;

const ignoreProgress = () => undefined;

/** Populates volumes for the operations of this host. */
export class HostPopulator implements Populator {
  readonly #deps: PopulatorDeps;
  readonly #permits: WritePermits;

  constructor(deps: PopulatorDeps) {
    this.#deps = deps;
    this.#permits = new WritePermits(deps.paths);
  }

  async check(ctx: Ctx, name: string, options: Readonly<Record<string, string>>): Promise<void> {
    this.#readOptions(ctx, name, options);
    if ((await this.#deps.records.fetchRecord(ctx, name)) !== null) throw takenNameError(name);
  }

  async chooseHost(ctx: Ctx, name: string, options: Readonly<Record<string, string>>): Promise<string> {
    await this.check(ctx, name, options);
    return chooseHost(ctx, this.#deps, this.#readOptions(ctx, name, options), new Map());
  }

  async create(ctx: Ctx, population: Population, { options, adapt }: VolumeToCreate): Promise<void> {
    const { node, operations, service } = this.#deps;
    const { operation, kind, volume: name } = population;
    const request = this.#readOptions(ctx, name, options);
    // If the volume exists, it has its permit, or is complete and must not get another.
    if ((await this.#find(ctx, population)) === null) await this.#permits.grant(population);
    await service.createFrom(ctx, { ...request, populating: { mark: { operation, kind, node }, adapt } });
    await failPoint('after populating has created its volume');
    const volume = await this.#require(ctx, population);
    // The runner frees only the volumes that the record of the operation lists.
    await operations.change(ctx, operation, (now) => {
      const others = now.volumes.filter((one) => one.name !== name);
      return { ...now, volumes: [...others, { name, id: volume.id }] };
    });
    await this.#reserve(ctx, population, volume, 'none');
  }

  async reuse(ctx: Ctx, population: Population): Promise<string> {
    const { node, records } = this.#deps;
    const { operation, kind, volume: name } = population;
    const volume = await records.fetch(ctx, name);
    if (volume === null || !hasExclusively(population, volume)) throw lostError(population);
    const earlier = volume.populating;
    if (earlier?.operation === operation && earlier.snapshot !== undefined) return earlier.snapshot;
    await this.#permits.grant(population);
    // An earlier operation may have left incomplete files. Then its snapshot has the original data.
    const snapshot = earlier?.snapshot ?? (await this.#takeSnapshot(ctx, population, volume));
    await failPoint('after populating has taken its snapshot');
    await records.change(ctx, volume, (now) => ({ ...now, populating: { operation, kind, node, snapshot } }));
    return snapshot;
  }

  async write<Result>(
    ctx: Ctx,
    population: Population,
    work: (directory: string, hold: HoldEntry) => Promise<Result>,
  ): Promise<Result> {
    const volume = await this.#mount(ctx, population);
    const result = await this.#withDataDirectory(volume, work);
    await this.#flush(ctx, population, volume);
    // A later call then reads the files from the disk, and not from the page cache.
    await this.#unmount(ctx, population, volume);
    return result;
  }

  async writeAll<Result>(
    ctx: Ctx,
    populations: readonly Population[],
    work: (directories: ReadonlyMap<string, string>) => Promise<Result>,
  ): Promise<Result> {
    const mounted: [Population, VolumeRecord][] = [];
    await forEachConcurrently(populations, AT_ONCE, async (population) => {
      mounted.push([population, await this.#mount(ctx, population)]);
    });
    const directories = new Map<string, string>();
    await using held = new AsyncDisposableStack();
    for (const [, volume] of mounted) {
      directories.set(volume.name, this.#dataDirectoryOf(volume));
      held.use(await this.#deps.fileSystems.holdData(this.#deps.paths.mountpoint(volume.id)));
    }
    const result = await work(directories);
    await forEachConcurrently(mounted, AT_ONCE, ([population, volume]) =>
      this.#flush(ctx, population, volume),
    );
    return result;
  }

  async unmount(ctx: Ctx, population: Population): Promise<void> {
    await this.#unmount(ctx, population, await this.#require(ctx, population));
  }

  async complete(ctx: Ctx, population: Population, { staysMounted }: CompleteOptions = {}): Promise<void> {
    const { records } = this.#deps;
    const volume = await records.fetch(ctx, population.volume);
    await this.#permits.revoke(population);
    await failPoint('before populating opens its volume');
    if (volume?.populating?.operation === population.operation)
      await records.change(ctx, volume, (now) => ({
        ...now,
        populating: undefined,
        replaces: undefined,
        isPopulated: true,
      }));
    if (volume?.reservation?.operation === population.operation && !staysMounted)
      await this.#unmount(ctx, population, volume);
  }

  async abandon(ctx: Ctx, population: Population): Promise<void> {
    // Without a permit, the files are complete, or were never touched.
    if (!(await this.#permits.has(population))) return this.complete(ctx, population);
    const volume = await this.#find(ctx, population);
    if (volume !== null) {
      const formerData = volume.populating?.snapshot;
      if (formerData === undefined) await this.#delete(ctx, population, volume);
      else await this.#rollBack(ctx, population, volume, formerData);
    }
    await failPoint('after populating was undone');
    await this.#deleteSnapshots(ctx, population);
    await this.#permits.revoke(population);
  }

  #readOptions(ctx: Ctx, name: string, options: Readonly<Record<string, string>>): NewVolume {
    const request = readNewVolume(ctx, this.#deps, parseVolumeName(name), options);
    if (request.spec.from === '') return request;
    throw new AppError('invalid_argument', `volume ${name} gets other data: leave the option from out`);
  }

  async #mount(ctx: Ctx, population: Population): Promise<VolumeRecord> {
    const volume = await this.#require(ctx, population);
    if (!(await this.#permits.has(population))) throw lostError(population);
    const { operation, hold } = volume.reservation ?? {};
    if (operation !== population.operation || hold !== 'mounted')
      await this.#reserve(ctx, population, volume, 'mounted');
    // An import comes here several times for each volume, also while its containers are stopped.
    else if (await this.#isWritable(ctx, volume)) return volume;
    await this.#deps.work.lockAndConverge(ctx, volume.name);
    return volume;
  }

  /** An idle file system still looks writable when its device has died. */
  async #isWritable(ctx: Ctx, volume: VolumeRecord): Promise<boolean> {
    const { device, mount } = await this.#deps.converger.using.observe(ctx, volume);
    return device.state === 'ready' && mount?.device === device.path && mount.prepared && !mount.readOnly;
  }

  async #flush(ctx: Ctx, { kind }: Population, volume: VolumeRecord): Promise<void> {
    const { fileSystems, paths } = this.#deps;
    const mountpoint = paths.mountpoint(volume.id);
    await fileSystems.flush(ctx, mountpoint);
    if ((await fileSystems.observe(mountpoint))?.readOnly === false) return;
    const text = `the file system of volume ${volume.name} has failed during the ${kind}: check whether its pool is full`;
    throw new AppError('conflict', text);
  }

  /** Returns the path on the host of the directory that containers see. */
  #dataDirectoryOf({ id }: VolumeRecord): string {
    const { hostPathOf, paths } = this.#deps;
    const onHost = hostPathOf(paths.mountpoint(id));
    if (onHost === '') throw new AppError('unavailable', 'the Docker engine does not answer yet');
    return path.join(onHost, DATA_DIRECTORY);
  }

  /**
   * Holds the directory open while `work` runs. The engine resolves the path again for each job, and another
   * host could replace the file system in between.
   */
  async #withDataDirectory<Result>(
    volume: VolumeRecord,
    work: (directory: string, hold: HoldEntry) => Promise<Result>,
  ): Promise<Result> {
    const { fileSystems, paths } = this.#deps;
    const mountpoint = paths.mountpoint(volume.id);
    const directory = this.#dataDirectoryOf(volume);
    const held = [await fileSystems.holdData(mountpoint)];
    const hold: HoldEntry = async (name) => {
      held.push(await fileSystems.holdData(mountpoint, name));
    };
    return work(directory, hold).finally(async () => {
      for (const one of held) await one[Symbol.asyncDispose]();
    });
  }

  /** Keeps the former data of a reused volume. Returns the name of the snapshot. */
  async #takeSnapshot(ctx: Ctx, population: Population, volume: VolumeRecord): Promise<string> {
    const { pools, snapshotSpace, snapshotChanges, targets } = this.#deps;
    const replica = replicaOf(volume);
    const pool = pools.of(replica.pool);
    const operation = formerDataLabelOf(population);
    const snapshots = await pool.snapshots.list(replica);
    const taken = snapshots.find((one) => one.operation === operation);
    if (taken !== undefined) return taken.name;
    const now = new Date();
    const name = nameByTime(now, new Set(snapshots.map((one) => one.name)), `before-${population.kind}-`);
    const fileSystemBytes = volume.formatted ? fileSystemBytesOf(volume) : 0;
    await targets.startKeeper(ctx);
    using room = await snapshotSpace.reserve(ctx, { action: 'snapshot', volume });
    try {
      await pool.snapshots.capture(ctx, replica, name, room.progress);
      await room.confirm(ctx);
      const createdAt = now.toISOString();
      await pool.snapshots.commit(ctx, replica, {
        name,
        kind: 'rollback',
        createdAt,
        operation,
        fileSystemBytes,
      });
    } finally {
      await pool.snapshots.discard(replica, name);
    }
    await snapshotChanges.note(ctx, volume);
    return name;
  }

  /** Unlike a normal removal, it does not check for users: no container has ever mounted the volume. */
  async #delete(ctx: Ctx, population: Population, volume: VolumeRecord): Promise<void> {
    const { node, records, work } = this.#deps;
    await records.reservations.release(ctx, [volume.name], population.operation);
    if (records.usedBy(volume) !== undefined) await work.lockAndConverge(ctx, volume.name);
    await records.markRemoving(ctx, volume, { skipsTrash: true, node });
    await work.lockAndConverge(ctx, volume.name);
  }

  /** The rollback also removes the field `populating`. */
  async #rollBack(ctx: Ctx, population: Population, volume: VolumeRecord, snapshot: string): Promise<void> {
    const { replicas } = this.#deps;
    const { operation } = population;
    const rollback = { operation, volume: volume.name, snapshot, keepAs: `incomplete-${operation}` };
    if (!isHeldExclusively(volume)) await this.#unmount(ctx, population, volume);
    await this.#reserve(ctx, population, volume, 'exclusive');
    await replicas.prepare(ctx, rollback, ignoreProgress).catch(async (reason: unknown) => {
      if (!hasCode(reason, 'no_space')) throw reason;
      // The incomplete files may be what has filled the pool.
      await replicas.wipe(ctx, rollback);
      await replicas.prepare(ctx, rollback, ignoreProgress);
    });
    await replicas.replace(ctx, rollback, ignoreProgress);
  }

  /**
   * Deletes the snapshot of the former data, which the volume has again, and that of the incomplete files.
   */
  async #deleteSnapshots(ctx: Ctx, population: Population): Promise<void> {
    const { pools, records, snapshotSpace, snapshotChanges } = this.#deps;
    const volume = records.volume(population.volume);
    if (volume?.reservation?.operation !== population.operation) return;
    const replica = replicaOf(volume);
    const { snapshots } = pools.of(replica.pool);
    for (const { name, operation } of await snapshots.list(replica))
      if ([population.operation, formerDataLabelOf(population)].includes(operation))
        await snapshots.delete(ctx, replica, name);
    snapshotSpace.released(replica.pool);
    await snapshotChanges.note(ctx, volume);
    await this.#unmount(ctx, population, volume);
  }

  /** The volume stays reserved. */
  async #unmount(ctx: Ctx, population: Population, volume: VolumeRecord): Promise<void> {
    await this.#reserve(ctx, population, volume, 'none');
    await this.#deps.work.lockAndConverge(ctx, volume.name).catch((err: unknown) => {
      ctx.log.info({ volume: volume.name, err }, 'cannot unmount the populated volume yet: retrying');
    });
  }

  /** Reserves the volume, or changes how its reservation holds it. */
  #reserve(
    ctx: Ctx,
    { operation, kind }: Population,
    volume: VolumeRecord,
    hold: Reservation['hold'],
  ): Promise<void> {
    const { node, records } = this.#deps;
    return records.reservations.reserve(ctx, [volume], { operation, kind, node, hold });
  }

  /** Returns the volume while this operation populates it. */
  async #find(ctx: Ctx, { operation, volume: name }: Population): Promise<VolumeRecord | null> {
    const volume = await this.#deps.records.fetch(ctx, name);
    return volume?.populating?.operation === operation ? volume : null;
  }

  async #require(ctx: Ctx, population: Population): Promise<VolumeRecord> {
    const volume = await this.#find(ctx, population);
    if (volume === null) throw lostError(population);
    return volume;
  }
}

/**
 * Returns the operation ID for the label of the snapshot of the former data. With the plain ID, a rollback
 * would mistake that snapshot for its own.
 */
function formerDataLabelOf({ operation }: Population): string {
  return `${operation}-before`;
}

function hasExclusively({ operation }: Population, volume: VolumeRecord): boolean {
  return volume.reservation?.operation === operation && isHeldExclusively(volume);
}

function lostError({ kind, volume }: Population): AppError {
  return new AppError('conflict', `the ${kind} no longer has volume ${volume}: repeat the command`);
}
