/**
 * Gives a local volume another name. Docker has no call for that, so its directory moves into a new volume,
 * and Docker removes the emptied one. No file is copied or deleted.
 */
import type { Ctx } from '../../context.js';
import type { DockerClient } from '../../docker/client.js';
import type { DockerVolumeSpec, Volume } from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import type { RunningOperation } from '../../operations/operation.js';
import type { DirectoriesOf } from './directories.js';
import { NEVER_PRUNED } from './originals.js';
import { rejectUnknownLayout } from './plan.js';

type Operation = Pick<RunningOperation<unknown>, 'containers' | 'id'>;

export interface LocalRename {
  readonly from: string;
  readonly to: string;
  /** Of the new volume. By default it has no labels, so that neither `down -v` nor a prune removes it. */
  readonly spec?: DockerVolumeSpec;
}

/** False for a volume of another driver, and for one that Docker mounts from elsewhere. */
export function isPlainLocal({ Driver, Options }: Pick<Volume, 'Driver' | 'Options'>): boolean {
  return Driver === 'local' && Options['device'] === undefined;
}

export class LocalNames {
  readonly #engine: DockerClient;
  readonly #directoriesOf: DirectoriesOf;

  constructor(engine: DockerClient, directoriesOf: DirectoriesOf) {
    this.#engine = engine;
    this.#directoriesOf = directoriesOf;
  }

  /**
   * No container may have the volume, not even a stopped one. Does nothing unless `from` is a local volume,
   * so it can be repeated.
   * @throws `conflict` if a volume of another driver, or one with files, has the new name
   */
  async rename(
    ctx: Ctx,
    operation: Operation,
    { from, to, spec = { Driver: 'local', DriverOpts: NEVER_PRUNED } }: LocalRename,
  ): Promise<void> {
    const source = await this.#engine.inspect(ctx, 'volumes', from);
    if (source?.Driver !== 'local') return;
    rejectUnknownLayout(source);
    const directory = await this.#ensureVolume(ctx, operation, to, spec);
    await this.#directoriesOf(operation.id).setAside(ctx, { from: source.Mountpoint, to: directory });
    await failPoint('after a local volume has lost its directory');
    await this.#removeEmptied(ctx, operation, source);
  }

  /**
   * Undoes `rename`, however far that has come.
   * @param rename with the `spec` that the volume had
   */
  async undo(ctx: Ctx, operation: Operation, { from, spec, to }: Required<LocalRename>): Promise<void> {
    const renamed = await this.#engine.inspect(ctx, 'volumes', to);
    if (renamed?.Driver !== 'local') return;
    const directory = await this.#ensureVolume(ctx, operation, from, spec);
    await this.#directoriesOf(operation.id).putBack(ctx, { from: directory, to: renamed.Mountpoint });
    await this.#removeEmptied(ctx, operation, renamed);
  }

  /** Creates a local volume unless it exists, and returns its directory. */
  async #ensureVolume(ctx: Ctx, operation: Operation, name: string, spec: DockerVolumeSpec): Promise<string> {
    const engine = this.#engine;
    if ((await engine.inspect(ctx, 'volumes', name)) === null)
      await engine.create(ctx, 'volumes', name, spec);
    await operation.containers.pin(ctx, { images: [], volumes: [name] });
    const volume = await engine.inspect(ctx, 'volumes', name);
    if (volume?.Driver === 'local') return volume.Mountpoint;
    throw new AppError('conflict', `a local volume needs the name ${name}, but another volume has it`);
  }

  async #removeEmptied(ctx: Ctx, operation: Operation, { Mountpoint, Name }: Volume): Promise<void> {
    await operation.containers.unpin(ctx, [Name]);
    await this.#engine.remove(ctx, 'volumes', Name);
    // Otherwise a power failure could bring the volume back, and it would hide its successor.
    await this.#directoriesOf(operation.id).syncVolumes(ctx, Mountpoint);
  }
}
