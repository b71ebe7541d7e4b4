/** Finds out whether a project of this host has asked for failover, and what it consists of. */
import type { Ctx } from '../../../context.js';
import { nameOf } from '../../../docker/containers.js';
import type { Container } from '../../../docker/shapes.js';
import { labelsOf } from '../../../docker/container-labels.js';
import type { ProjectObjects } from '../../projects/front.js';
import type { FailoverDeps } from '../deps.js';
import { inspectContainersOf } from '../members.js';

/** One container with the value `true` asks for the failover of its whole project. */
export const FAILOVER_LABEL = 'openebs.failover';

/** A project or a single container that has asked for failover. It contains secrets. */
export interface Observed extends ProjectObjects {
  readonly name: string;
  /** The inspections of its containers, the oldest first. */
  readonly members: readonly Container[];
  /** Why a label of its containers does not count. */
  readonly labelProblems: readonly string[];
  /** The names of the containers whose last start has failed, for example because they wait for a volume. */
  readonly unstarted: readonly string[];
}

/** True if the inspected containers of a project ask for failover, by a label or by its protection. */
export function asksForFailover(deps: FailoverDeps, name: string, members: readonly Container[]): boolean {
  return (
    members.some(hasLabel) || (members.length > 0 && deps.isAskedByProtection(name, volumesOf(deps, members)))
  );
}

function volumesOf({ engine }: FailoverDeps, members: readonly Container[]): string[] {
  return members.flatMap((member) => engine.volumesOf(member));
}

/** True also for an invalid value. */
function hasLabel(container: Container): boolean {
  return (labelsOf(container)[FAILOVER_LABEL] ?? 'false') !== 'false';
}

/** Returns null if this host has no container of that name or project that asks for failover. */
export async function observe(ctx: Ctx, deps: FailoverDeps, name: string): Promise<Observed | null> {
  const members = await inspectContainersOf(ctx, deps, name);
  if (!asksForFailover(deps, name, members)) return null;
  const labeled = deps.isAskedByProtection(name, volumesOf(deps, members)) ? [] : members.filter(hasLabel);
  const labelProblems = await labelProblemsOf(ctx, deps, labeled);
  const objects = await deps.projects.observe(ctx, name, members);
  const unstarted = members.filter(({ State }) => State.Error !== '').map(nameOf);
  const volumes = objects.volumes.filter(({ isMounted }) => isMounted);
  return { ...objects, volumes, name, members, labelProblems, unstarted };
}

/** The author of an image must not decide that a container and its secrets go to another host. */
async function labelProblemsOf(
  ctx: Ctx,
  { engine }: FailoverDeps,
  asking: readonly Container[],
): Promise<string[]> {
  const inherited = new Set<string>();
  let hasOwnLabel = false;
  let hasInvalidLabel = false;
  for (const member of asking) {
    const value = member.Config.Labels?.[FAILOVER_LABEL] ?? '';
    const image = await engine.inspect(ctx, 'images', member.Image);
    if (labelsOf(image)[FAILOVER_LABEL] === value) inherited.add(member.Config.Image ?? '');
    else if (value === 'true') hasOwnLabel = true;
    else hasInvalidLabel = true;
  }
  return [
    ...(hasInvalidLabel ? [`its label ${FAILOVER_LABEL} has an invalid value: use true or false`] : []),
    ...(hasOwnLabel ? [] : [...inherited]).map(
      (image) =>
        `the label ${FAILOVER_LABEL} does not count, because the image ${image} has it too: build the image without it, or give the container the value false`,
    ),
  ];
}
