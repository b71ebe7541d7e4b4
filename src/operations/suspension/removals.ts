/**
 * Determines why a suspended container is missing. If a prune removed it, that happened only because the
 * plugin had stopped it, so it must be recreated. After `docker rm`, `compose down` or `compose up`, it must
 * not.
 */
import type { Ctx } from '../../context.js';
import type { DockerClient } from '../../docker/client.js';
import { isOneOff, isTransient, networksOf, projectOf, serviceOf } from '../../docker/container-spec.js';
import type { DockerEvent } from '../../docker/docker-event.js';
import { saveContainer, type SavedContainer } from '../../docker/saved-container.js';
import type { ContainerSummary } from '../../docker/shapes.js';
import { labelsOf, NUMBER_LABEL } from '../../docker/container-labels.js';

/**
 * forgotten: the engine has only its last 256 events, and none after a restart. undecided: ask again later.
 */
export type Remover = 'prune' | 'user' | 'forgotten' | 'undecided';

/** A prune needs less time than this for one container. */
const PAUSE_MS = 10_000;
/** Limits the wait for a pause. On a busy host, unrelated removals may never pause for that long. */
const MAX_PRUNE_MS = 60_000;

export async function findRemover(ctx: Ctx, engine: DockerClient, missing: SavedContainer): Promise<Remover> {
  const nowMs = Date.now();
  return removerOf(missing, await engine.pastEvents(ctx, { sinceMs: 1000, untilMs: nowMs + 1 }), nowMs);
}

/**
 * The engine reports all removals alike. But a prune removes containers in quick succession, and then sends
 * its own event.
 * @param events the oldest first
 */
export function removerOf(container: SavedContainer, events: readonly DockerEvent[], nowMs: number): Remover {
  const is = (event: DockerEvent, what: string) => `${event.type} ${event.action}` === what;
  const msOf = ({ timeNano }: DockerEvent) => Number(timeNano) / 1e6;
  const removal = events.find((event) => is(event, 'container destroy') && event.actorId === container.id);
  if (removal === undefined) return 'forgotten';
  const networks = networksOf(container.spec);
  let endMs = msOf(removal) + PAUSE_MS;
  for (const event of events.slice(events.indexOf(removal) + 1)) {
    if (msOf(event) > endMs) return 'user';
    if (is(event, 'container prune')) return 'prune';
    // That is `compose down`: `system prune` has finished with the containers before it removes a network.
    if (is(event, 'network destroy') && networks.includes(event.attributes['name'] ?? '')) return 'user';
    if (is(event, 'container destroy'))
      endMs = Math.min(msOf(event) + PAUSE_MS, msOf(removal) + MAX_PRUNE_MS);
  }
  return nowMs > endMs ? 'user' : 'undecided';
}

/** True if another container has the name of a missing one, or its place in a Compose project. */
export function isReplaced(missing: SavedContainer, listed: readonly ContainerSummary[]): boolean {
  const { name, service, spec } = missing;
  if (listed.some(({ Names }) => Names.includes(`/${name}`))) return true;
  // Compose gives a new container its final name only after it has removed the old one.
  const number = labelsOf(spec)[NUMBER_LABEL];
  if (number === undefined || isOneOff(spec)) return false;
  return listed
    .filter((one) => projectOf(one) === projectOf(spec) && !isTransient(one))
    .some((one) => serviceOf(one) === service && labelsOf(one)[NUMBER_LABEL] === number);
}

/** Returns the containers with the label of a project, except those of `compose run` and of hooks. */
export async function savedMembersOf(
  ctx: Ctx,
  engine: DockerClient,
  project: string,
): Promise<SavedContainer[]> {
  const members: SavedContainer[] = [];
  for (const id of await engine.labeledContainers(ctx, project)) {
    const inspected = await engine.inspect(ctx, 'containers', id);
    if (inspected !== null) members.push(saveContainer(inspected));
  }
  return members.filter(({ spec }) => !isTransient(spec));
}
