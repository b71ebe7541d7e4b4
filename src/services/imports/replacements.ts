/** Plans and begins the restore of volumes from the trash in place of those that have their names now. */
import type { Ctx } from '../../context.js';
import { projectOf } from '../../docker/container-spec.js';
import { nameOf } from '../../docker/containers.js';
import type { Volume } from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import type { OperationKind } from '../../operations/operation.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import type { DeletedVolume } from '../../volumes/records/trash-records.js';
import { storingNode } from '../../volumes/records/volume.js';
import {
  type DeletedVolumeView,
  findDeleted,
  notInTrashError,
  viewDeleted,
} from '../../volumes/trash/deleted-volumes.js';
import type { Core } from '../core.js';
import { isPlainLocal, type LocalNames } from './local-names.js';
import { freeName, type ImportPlan, rejectUnknownLayout } from './plan.js';
import { findUsersOf, replacementKind, type ReplacementParameters, type Swap } from './replacement-kind.js';
import { saveAll } from './users.js';

export interface ReplacedVolume {
  readonly restored: DeletedVolumeView;
  /** The new name of the volume that has its name now; null if none has. */
  readonly keptAs: string | null;
}

export interface ReplacementPlan {
  readonly volumes: readonly ReplacedVolume[];
  /** The names of those that stop. */
  readonly containers: readonly string[];
}

export class Replacements {
  /** For the runner. */
  readonly kind: OperationKind<ReplacementParameters>;
  /** Says where Compose has copied secrets into the containers of a project. Only a later service knows. */
  copiedPathsOf: (project: string) => Promise<ImportPlan['copiedPaths']> = () => Promise.resolve({});
  readonly #core: Core;

  constructor(core: Core, localNames: LocalNames) {
    this.#core = core;
    this.kind = replacementKind(core, localNames);
  }

  /**
   * Changes nothing.
   * @param wanted names or IDs in the trash
   * @throws `not_found`; `conflict`; `in_use`; `unavailable` if a host with the data is
   */
  async plan(ctx: Ctx, wanted: readonly string[]): Promise<ReplacementPlan> {
    return (await this.#prepare(ctx, wanted)).plan;
  }

  /** @throws as `plan` */
  async begin(
    ctx: Ctx,
    wanted: readonly string[],
  ): Promise<ReplacementPlan & { readonly operation: string }> {
    const { node, operations } = this.#core;
    const { parameters, plan } = await this.#prepare(ctx, wanted);
    const subject = parameters.swaps.map(({ name }) => name).join(', ');
    const { id } = await operations.begin(ctx, this.kind, { subject, volumes: [], node, parameters });
    return { ...plan, operation: id };
  }

  async #prepare(ctx: Ctx, wanted: readonly string[]) {
    const core = this.#core;
    const all = await core.engine.list(ctx, 'volumes');
    const swaps: Swap[] = [];
    const volumes: ReplacedVolume[] = [];
    for (const nameOrId of new Set(wanted)) {
      await this.#rejectIfRunning(ctx, nameOrId);
      const deleted = this.#findRestorable(nameOrId);
      const { id, name } = deleted.volume;
      await this.#rejectIfRunning(ctx, name);
      if (swaps.some((swap) => swap.name === name))
        throw new AppError(
          'invalid_argument',
          `only one volume can get the name ${name}: leave the other out`,
        );
      const newer = await this.#findNewer(ctx, name, all);
      swaps.push({ id, name, newer });
      volumes.push({ restored: viewDeleted(core, deleted), keptAs: newer?.keptAs ?? null });
    }
    const users = await findUsersOf(ctx, core, swaps);
    const copiedPaths: ImportPlan['copiedPaths'] = {};
    for (const project of new Set(saveAll(users).map(({ spec }) => projectOf(spec))))
      Object.assign(copiedPaths, await this.copiedPathsOf(project));
    return { parameters: { swaps, copiedPaths }, plan: { volumes, containers: users.map(nameOf) } };
  }

  async #rejectIfRunning(ctx: Ctx, nameOrId: string): Promise<void> {
    const running = (await this.#core.operations.runningOf(ctx, this.kind)).find(({ parameters }) =>
      parameters.swaps.some(({ id, name }) => [id, name].includes(nameOrId)),
    );
    if (running === undefined) return;
    const text = `an earlier command is still replacing volume ${nameOrId}: "docker openebs operation ls" shows how far it is`;
    throw new AppError('in_use', text);
  }

  #findRestorable(nameOrId: string): DeletedVolume {
    const { liveness, node, records } = this.#core;
    const [deleted] = findDeleted(this.#core, nameOrId);
    if (deleted === undefined) throw notInTrashError(this.#core, nameOrId);
    const host = storingNode(deleted.volume) ?? node;
    if (host === node || !isUnavailable(liveness, host)) return deleted;
    const text = `volume ${deleted.volume.name} cannot be restored now: its data is on host ${records.nodeName(host)}, which is unavailable. Bring that host back`;
    throw new AppError('unavailable', text);
  }

  async #findNewer(ctx: Ctx, name: string, all: readonly Volume[]): Promise<Swap['newer']> {
    const { engine, node, records } = this.#core;
    const refusal = (cause: string) => new AppError('conflict', `cannot replace volume ${name}: ${cause}`);
    const record = await records.fetch(ctx, name);
    const volume = await engine.inspect(ctx, 'volumes', name);
    if (volume === null) return undefined;
    const spec = { Driver: volume.Driver, DriverOpts: volume.Options, Labels: volume.Labels };
    const keptAs = freeName(name, 'replaced', all);
    if (record === null && isPlainLocal(volume)) {
      rejectUnknownLayout(volume);
      return { id: null, keptAs, spec };
    }
    if (record === null || volume.Status.id !== record.id)
      throw refusal(`the plugin cannot rename this volume of the driver ${volume.Driver}. Remove it first`);
    if (engine.pathMounts.of(name) !== undefined)
      throw refusal('it is mounted at a path. Restore the former one with --as, and copy its files');
    const user = records.usedBy(record) ?? node;
    if (user !== node) throw refusal(`host ${records.nodeName(user)} uses it. Run the command there`);
    return { id: record.id, keptAs, spec };
  }
}
