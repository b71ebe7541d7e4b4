/**
 * Gives a volume the labels by which Compose knows it. An engine ignores new labels once it has seen a
 * volume, even through `docker volume inspect`. It forgets the volume only if the driver denies having it.
 */
import type { Ctx } from '../context.js';
import type { DockerClient } from '../docker/client.js';
import { labelsOf } from '../docker/container-labels.js';
import type { JsonObject } from '../lib/json.js';

export interface LabelDeps {
  readonly engine: Pick<DockerClient, 'inspect' | 'volumeUsers'>;
  /** Runs a call of the engine, during which the driver answers once that it does not have this volume. */
  readonly denyVolumeOnce: (name: string, call: () => Promise<void>) => Promise<void>;
}

/** Another client of the engine, such as the registrator, can inspect the volume and so use up a denial. */
const ATTEMPTS = 3;

/**
 * Makes sure that this host's engine has these labels for a volume. The engine would also forget which
 * containers use it, so it does nothing if there are any.
 * @param create tells the engine about the volume, with the labels
 */
export async function ensureLabels(
  ctx: Ctx,
  { denyVolumeOnce, engine }: LabelDeps,
  { labels, name }: { readonly name: string; readonly labels: JsonObject },
  create: () => Promise<void>,
): Promise<void> {
  if (Object.keys(labels).length === 0) return;
  for (let attempt = 0; attempt < ATTEMPTS; attempt += 1) {
    if (hasLabels(await engine.inspect(ctx, 'volumes', name), labels)) return;
    if ((await engine.volumeUsers(ctx, name, 'all')).length > 0) return;
    await denyVolumeOnce(name, create);
  }
}

export function hasLabels(volume: unknown, labels: JsonObject): boolean {
  return Object.entries(labels).every(([key, value]) => labelsOf(volume)[key] === value);
}
