/** Gives the engine of the new host the labels of a project's volumes, by which Compose knows them. */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { labelsOf } from '../../../docker/container-labels.js';
import type { JsonObject } from '../../../lib/json.js';
import type { RequestRoute } from '../../../cluster/link/link.js';
import { ensureLabels, hasLabels } from '../../../volumes/labels.js';
import type { ProjectDeps } from '../deps.js';
import type { Definition } from '../model/definition.js';

/** A volume, and the request that has created it. */
interface LabeledVolume {
  readonly name: string;
  readonly spec: JsonObject;
}

/** Asks a host for `relabelVolume`. */
export const relabelRoute: RequestRoute<LabeledVolume, null> = {
  name: 'project-relabel',
  action: 'send the labels of a volume to',
  input: z.object({ name: z.string(), spec: z.record(z.string(), z.unknown()) }),
  output: z.null(),
};

/**
 * Creates the project's openebs volumes in the engine of a host, with their labels and options.
 * @throws `conflict` if a name means another volume there
 */
export async function introduceVolumes(
  ctx: Ctx,
  deps: ProjectDeps,
  node: string,
  { volumes }: Definition,
): Promise<void> {
  const isHere = node === deps.node;
  const engine = isHere ? deps.engine : deps.hosts.engineOf(node);
  for (const { name, id, spec } of volumes.filter((one) => one.id !== null)) {
    await engine.create(ctx, 'volumes', name, spec);
    const found = await engine.inspect(ctx, 'volumes', name);
    if (found?.Status.id !== id)
      throw new AppError('conflict', `it has another volume with the name ${name}: remove that one`);
    if (hasLabels(found, labelsOf(spec))) continue;
    const relabeling = isHere
      ? relabelVolume(ctx, deps, { name, spec })
      : deps.link.request(ctx, node, relabelRoute, { name, spec });
    // Without the labels, Compose only warns.
    await relabeling.catch((err: unknown) => {
      ctx.log.warn({ volume: name, err }, 'cannot give a volume its labels on the new host');
    });
  }
}

/**
 * Tells this host's engine about a volume that has just got its name, with the labels and options by which
 * Compose knows it. The registrator may have inspected it first.
 */
export async function registerWithLabels(ctx: Ctx, deps: ProjectDeps, volume: LabeledVolume): Promise<void> {
  await deps.engine.create(ctx, 'volumes', volume.name, volume.spec);
  await relabelVolume(ctx, deps, volume);
}

/** Replaces the labels that this host's engine has for a volume without containers. */
export function relabelVolume(ctx: Ctx, deps: ProjectDeps, { name, spec }: LabeledVolume): Promise<void> {
  const create = () => deps.engine.create(ctx, 'volumes', name, spec);
  return ensureLabels(ctx, deps, { name, labels: labelsOf(spec) }, create);
}
