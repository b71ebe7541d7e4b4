/**
 * The operation of `volume restore --replace`. It restores volumes from the trash in place of those that
 * have their names now, and creates their containers again.
 *
 * INVARIANTS
 * - The newer volume is renamed, never removed.
 * - A container starts only while the restored volume has the name, or after a failure the newer one.
 */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { type Container, volumeSpecShape } from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import type { OperationKind, RunningOperation } from '../../operations/operation.js';
import { ensureLabels } from '../../volumes/labels.js';
import type { Core } from '../core.js';
import type { LocalNames } from './local-names.js';
import { DROPPED_LABELS, importPlanShape } from './plan.js';
import { inspectUsers, RecreatedUsers, saveAll, type WithMounts } from './users.js';

const swapShape = z.object({
  /** Of the volume in the trash. */
  id: z.string(),
  name: z.string(),
  /** The volume that has the name, if one has. A local one has no ID. */
  newer: z.object({ id: z.string().nullable(), keptAs: z.string(), spec: volumeSpecShape }).optional(),
});
export type Swap = z.infer<typeof swapShape>;

const parametersShape = z.object({
  swaps: z.array(swapShape),
  copiedPaths: importPlanShape.shape.copiedPaths,
});
export type ReplacementParameters = z.infer<typeof parametersShape>;
type Running = RunningOperation<ReplacementParameters>;

const REPLACING = 'replacing the volumes';
/** The containers are down meanwhile, so a host that has failed must not keep the operation waiting. */
const RETRY_MS = 60_000;
const HALFWAY = 'the replacement of their volumes has not finished, so they could get empty ones';

export function replacementKind(core: Core, localNames: LocalNames): OperationKind<ReplacementParameters> {
  const of = (operation: Running) => new Replacement(core, localNames, operation);
  return {
    name: 'replacement',
    parameters: parametersShape,
    // A label of a volume can be a secret.
    recordedParameters: ({ swaps }) => ({
      swaps: swaps.map(({ newer, ...swap }) => ({ ...swap, newer: newer && { ...newer, spec: {} } })),
      copiedPaths: {},
    }),
    steps: [
      { name: 'stopping the containers', run: (ctx, operation) => of(operation).stop(ctx) },
      {
        name: REPLACING,
        isPointOfNoReturn: true,
        retry: { forMs: RETRY_MS },
        run: (ctx, operation) => of(operation).replace(ctx),
      },
      { name: 'starting the containers', run: (ctx, operation) => of(operation).start(ctx) },
    ],
    undo: (ctx, operation) => of(operation).undo(ctx),
  };
}

/** Returns the containers that have one of these volumes, and those that need them. */
export async function findUsersOf(
  ctx: Ctx,
  { engine }: Core,
  swaps: readonly Swap[],
): Promise<readonly Container[]> {
  const isUser = ({ Mounts }: WithMounts) =>
    Mounts.some(({ Name }) => swaps.some(({ name }) => name === Name));
  return (await inspectUsers(ctx, engine, isUser)).users;
}

class Replacement {
  readonly #core: Core;
  readonly #localNames: LocalNames;
  readonly #operation: Running;
  readonly #swaps: readonly Swap[];
  readonly #users: RecreatedUsers;

  constructor(core: Core, localNames: LocalNames, operation: Running) {
    this.#core = core;
    this.#localNames = localNames;
    this.#operation = operation;
    this.#swaps = operation.parameters.swaps;
    this.#users = new RecreatedUsers(core.engine, operation.containers, operation.parameters.copiedPaths);
  }

  async stop(ctx: Ctx): Promise<void> {
    const names = this.#swaps.map(({ name }) => name);
    await this.#operation.containers.pin(ctx, { images: [], volumes: names });
    await this.#users.suspend(ctx, saveAll(await findUsersOf(ctx, this.#core, this.#swaps)), HALFWAY);
    await this.#users.keepFiles(ctx, names);
  }

  async replace(ctx: Ctx): Promise<void> {
    const users = saveAll(await findUsersOf(ctx, this.#core, this.#swaps));
    await this.#users.remove(
      ctx,
      users,
      this.#swaps.map(({ name }) => name),
    );
    for (const swap of this.#swaps) {
      await this.#setAside(ctx, swap);
      await failPoint('after replacement has set a volume aside');
      if (!(await this.#isRestored(ctx, swap))) await this.#core.restoreVolume(swap.id, swap.name);
      await failPoint('after replacement has restored a volume');
      await this.#passLabelsOn(ctx, swap);
    }
  }

  async start(ctx: Ctx): Promise<void> {
    const problems = await this.#operation.containers.resume(ctx);
    if (problems.length > 0)
      throw new AppError('conflict', `the data is restored. But ${problems.join('. Also, ')}`);
  }

  /** Leaves the volumes that are restored already. */
  async undo(ctx: Ctx): Promise<void> {
    const remarks: string[] = [];
    for (const swap of this.#operation.hasReached(REPLACING) ? this.#swaps : [])
      if (!(await this.#isRestored(ctx, swap))) await this.#putBack(ctx, swap);
      else if (swap.newer)
        remarks.push(`volume ${swap.name} is restored, and the newer one is now ${swap.newer.keptAs}`);
    await this.#operation.remark(ctx, ...remarks, ...(await this.#operation.containers.resume(ctx)));
  }

  async #isRestored(ctx: Ctx, { id, name }: Swap): Promise<boolean> {
    return (await this.#core.records.fetch(ctx, name))?.id === id;
  }

  async #setAside(ctx: Ctx, { name, newer }: Swap): Promise<void> {
    if (newer === undefined) return;
    if (newer.id === null)
      await this.#localNames.rename(ctx, this.#operation, { from: name, to: newer.keptAs });
    else await this.#renameOwn(ctx, { id: newer.id, name }, newer.keptAs);
  }

  async #putBack(ctx: Ctx, swap: Swap): Promise<void> {
    const { name, newer } = swap;
    if (newer === undefined) return;
    if (newer.id === null) {
      await this.#localNames.undo(ctx, this.#operation, { from: name, to: newer.keptAs, spec: newer.spec });
      return;
    }
    await this.#renameOwn(ctx, { id: newer.id, name: newer.keptAs }, name);
    await this.#passLabelsOn(ctx, swap);
  }

  async #renameOwn(ctx: Ctx, volume: { id: string; name: string }, newName: string): Promise<void> {
    const { engine, records, volumes } = this.#core;
    if ((await records.fetch(ctx, volume.name))?.id !== volume.id) return;
    await volumes.rename(ctx, volume, newName);
    // The engine finds no volume, and so forgets the former name.
    await engine.inspect(ctx, 'volumes', volume.name);
  }

  /** Compose knows its volumes by their labels. */
  async #passLabelsOn(ctx: Ctx, { name, newer }: Swap): Promise<void> {
    if (newer === undefined) return;
    const isLocal = newer.id === null;
    const kept = Object.entries(newer.spec.Labels ?? {}).filter(
      ([label]) => !isLocal || !DROPPED_LABELS.includes(label),
    );
    const labels = Object.fromEntries(kept);
    const register = (options: Record<string, string>) =>
      this.#core.engine.registerVolume(ctx, name, { labels, options });
    await register(isLocal ? {} : (newer.spec.DriverOpts ?? {}));
    // Now the driver gets the request, and would refuse options that the restored volume does not have.
    await ensureLabels(ctx, this.#core, { name, labels }, () => register({}));
  }
}
