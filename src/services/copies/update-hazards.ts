/** Finds the faults of an update that no trial shows: an application is healthy on an empty directory too. */
import type { Ctx } from '../../context.js';
import { mountsOf, type SpecMount } from '../../docker/container-spec.js';
import { HASH_LABEL } from '../../docker/saved-container.js';
import { shownNameOf } from '../../lib/anonymous-volumes.js';
import type { JsonObject } from '../../lib/json.js';
import { plain } from '../../lib/text.js';
import { hasNoData } from '../projects/front.js';
import { withNextVersion } from './compose/next-version.js';
import type { CopyDeps } from './deps.js';
import { presentOrigin } from './origin.js';
import { allMountsOf, rejectUnprotected } from './plan.js';
import { readVersions, type ServiceContainer } from './update-checks.js';

/** What the command must know before it pulls. It has no secrets. */
export interface Present {
  /** The names of the variables that only the user's shell has given Compose. */
  readonly shellVariables: readonly string[];
  /** The containers that had ended, and that a prune has removed since. Their services are not new. */
  readonly removed: readonly ServiceContainer[];
}

/** @throws `conflict` if the project can have no copy */
export async function readPresent(ctx: Ctx, deps: CopyDeps, project: string): Promise<Present> {
  const origin = await presentOrigin(ctx, deps, project);
  rejectUnprotected(origin);
  const { containers } = await readVersions(ctx, deps.engine, project, []);
  const removed = origin.containers.filter(
    ({ service, wasRunning }) => !wasRunning && !containers.some((one) => one.service === service),
  );
  return {
    removed: removed.map(({ image, service, spec }) => ({
      service,
      reference: image.reference,
      imageId: image.id,
      hash: spec.Labels?.[HASH_LABEL] ?? '',
      createdAt: new Date(0).toISOString(),
      state: 'stopped',
    })),
    shellVariables: origin.places.filter(({ kind }) => kind === 'shell variable').map(({ source }) => source),
  };
}

/** Returns a clause for each mount whose data a service would no longer find. */
export async function findLostMounts(
  ctx: Ctx,
  deps: CopyDeps,
  project: string,
  model: JsonObject,
): Promise<string[]> {
  const present = await presentOrigin(ctx, deps, project);
  const { containers } = await withNextVersion(ctx, deps.engine, present, model);
  const hasData = ({ source, type }: SpecMount) =>
    (type === 'bind' ? !hasNoData(source) : type === 'volume') &&
    !present.places.some((place) => place.source === source && place.kind === 'no data');
  const lost = new Set<string>();
  for (const next of containers) {
    const former = present.containers.find(({ service }) => service === next.service);
    for (const mount of mountsOf(former?.spec ?? {}).filter(hasData)) {
      const successor = allMountsOf(next, containers).findLast(({ target }) => target === mount.target);
      if (successor?.source === mount.source) continue;
      // Another file of settings is a normal change, unless Docker would create it as an empty directory.
      const isMissing = successor?.type === 'bind' && (await deps.userDisk.isMissing(successor.source));
      if (mount.isReadOnly && !isMissing) continue;
      const instead = successor ? `, but ${shownNameOf(successor.source)}` : '';
      lost.add(
        `${next.service} would no longer have ${shownNameOf(mount.source)} at ${mount.target}${instead}`,
      );
    }
  }
  return [...lost].map(plain);
}
