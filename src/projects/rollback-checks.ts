/** Finds out whether a rollback can succeed, before it stops a container. */
import type { Ctx } from '../context.js';
import { AppError, hasCode } from '../errors.js';
import { asText } from '../lib/json.js';
import { few } from '../lib/text.js';
import type { ProjectDeps } from './deps.js';
import type { Manifest, SavedVolume } from './manifest.js';
import { isOwnNetwork } from './replacement.js';
import { findSnapshot } from './volume-operations.js';

/**
 * Checks that all that the snapshot needs exists, and that nothing is in its way. Restores its volumes from the trash.
 * @param finished volumes that have the data of the snapshot already, and stay as they are
 * @throws `conflict` or `in_use`, with the remedy
 */
export async function prepareRollback(
  ctx: Ctx,
  deps: ProjectDeps,
  target: Manifest,
  now: Pick<Manifest, 'containers'>,
  finished: readonly string[],
): Promise<void> {
  await checkContainers(ctx, deps, target, now);
  for (const network of target.networks.filter((one) => !isOwnNetwork(target.project, one)))
    if ((await deps.engine.inspect(ctx, 'networks', network.name)) === null)
      throw refusal(target, `the external network ${network.name} no longer exists: create it again`);
  for (const volume of target.volumes.filter(({ id, name }) => id !== null && !finished.includes(name))) {
    if (!(await provideVolume(ctx, deps, target, volume))) continue;
    if ((await findSnapshot(ctx, deps, target, volume)) === null)
      throw refusal(
        target,
        `the snapshot ${volume.name}@${target.name} was removed, or a rollback without room for a copy has made it the live data: use another snapshot ("docker openebs project ls ${target.project}")`,
      );
    const users = await deps.containers.volumeUsers(ctx, volume.name);
    const others = users.filter((user) => !now.containers.some(({ name }) => name === user));
    if (others.length > 0)
      throw refusal(
        target,
        `other containers use its volume ${volume.name}, and would get the older data too: stop ${few(others)} first`,
      );
  }
}

async function checkContainers(
  ctx: Ctx,
  { engine }: ProjectDeps,
  target: Manifest,
  now: Pick<Manifest, 'containers'>,
) {
  for (const { name, image } of target.containers) {
    if ((await engine.inspect(ctx, 'images', image.id)) === null)
      throw refusal(
        target,
        `its image ${image.reference} with the ID ${image.id} was removed: pull or load that version again`,
      );
    const holder = await engine.inspect(ctx, 'containers', name);
    if (holder !== null && !now.containers.some(({ id }) => id === asText(holder['Id'])))
      throw refusal(target, `a container outside of the project has the name ${name}: rename or remove it`);
  }
}

/** Returns false for a volume that is gone, and that no container of the snapshot mounts. */
async function provideVolume(
  ctx: Ctx,
  deps: ProjectDeps,
  target: Manifest,
  volume: SavedVolume,
): Promise<boolean> {
  const { name, id, isMounted, spec } = volume;
  const current = await deps.records.fetch(ctx, name);
  if (current?.id === id) return true;
  if (!isMounted && target.containers.length > 0) return false;
  if (current !== null)
    throw refusal(
      target,
      `its volume ${name} was replaced by a new one. Run "docker compose down" and "docker volume rm ${name}", ` +
        'and repeat the rollback: it then takes the former volume out of the trash',
    );
  await deps.restoreVolume(ctx, id ?? '').catch((reason: unknown) => {
    throw hasCode(reason, 'not_found')
      ? refusal(target, `its volume ${name} is no longer in the trash`)
      : reason;
  });
  // The engine has forgotten the labels and options, by which Compose knows its volumes.
  await deps.engine.create(ctx, 'volumes', name, spec);
  return true;
}

function refusal({ project, name }: Manifest, cause: string): AppError {
  return new AppError('conflict', `cannot roll project ${project} back to ${name}: ${cause}`);
}
