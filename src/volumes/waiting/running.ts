/** Finds the running containers that have lost a volume: by a dead device, or at a path. */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import type { MountedPaths } from '../../dataplane/mounts/path-mounter.js';
import { isOwnContainer } from '../../docker/container-labels.js';
import { bindSourcesOf, pluginVolumesOf } from '../../docker/containers.js';
import type { Container } from '../../docker/shapes.js';
import type { Converger } from '../converge/converge.js';
import type { VolumeDeps } from '../deps.js';
import { isAboveMount, isInMount, type PathMount } from '../paths/list.js';
import type { DeadVolume, ObservedContainer, PathCondition } from './evidence.js';
import { inspectBriefly } from './inspection.js';

interface Deps extends Pick<VolumeDeps, 'engine' | 'pathList' | 'pathMounter' | 'records'> {
  readonly converger: Converger;
}

/**
 * Also returns those that may have lost one, but cannot be inspected now.
 * @param busy IDs of the containers that have a step in progress
 * @throws `unavailable` if the engine does not answer
 */
export async function findBrokenContainers(
  ctx: Ctx,
  deps: Deps,
  paths: readonly PathCondition[],
  busy: ReadonlySet<string>,
): Promise<ObservedContainer[]> {
  const { engine, pathList, pathMounter } = deps;
  const deadVolumes = await findDeadVolumes(deps);
  const withVolume = paths.filter(({ isMounted }) => isMounted);
  if (deadVolumes.length + withVolume.length === 0) return [];
  const mounted = await pathMounter.observe();
  const found: ObservedContainer[] = [];
  for (const listed of await engine.list(ctx, 'containers', { status: ['running', 'paused'] })) {
    const binds = isOwnContainer(listed) ? [] : bindSourcesOf(listed);
    const used = [...pluginVolumesOf(listed), ...binds.map((source) => pathList.at(source)?.volume)];
    const dead = deadVolumes.filter(({ volume }) => used.includes(volume));
    const reached = withVolume.filter((one) =>
      binds.some((it) => isInMount(it, one) || isAboveMount(it, one)),
    );
    if (dead.length + reached.length === 0) continue;
    const container = await inspectBriefly(ctx, engine, listed.Id, busy);
    if (container?.inspected === null) found.push(container);
    if (!container?.inspected || container.state !== 'running') continue;
    // Containers that have started later have the volume's new device.
    const deadDevice = dead.find(({ notedAtMs }) => container.startedAtMs <= notedAtMs);
    const lackingPaths = await findLacking(container.inspected, reached, mounted);
    if (deadDevice || lackingPaths.length > 0) found.push({ ...container, deadDevice, lackingPaths });
  }
  return found;
}

async function findDeadVolumes({ converger, records }: Deps): Promise<DeadVolume[]> {
  const found: DeadVolume[] = [];
  for (const { id, name } of records.volumes()) {
    const dead = await converger.using.deadDevices.stillUsed(id);
    if (dead) found.push({ ...dead, volume: name });
  }
  return found;
}

async function findLacking(
  container: Container,
  reached: readonly PathCondition[],
  mounted: MountedPaths,
): Promise<PathCondition[]> {
  const { HostConfig, State } = container;
  // The user has asked Docker to leave the mounts below these out.
  const shallow = (HostConfig.Mounts ?? []).filter(
    ({ BindOptions }) => BindOptions?.['NonRecursive'] === true,
  );
  const isLeftOut = (mount: PathMount) => shallow.some(({ Source }) => isAboveMount(Source ?? '', mount));
  const lacking: PathCondition[] = [];
  for (const mount of reached.filter((one) => !isLeftOut(one) && mounted.isBound(one.id, one.path)))
    if (!(await mounted.isSeenBy(mount.id, State.Pid, viewsThroughParents(container, mount))))
      lacking.push(mount);
  return lacking;
}

/**
 * A later mount reaches a container through a bind such as `/:/host:rslave`. That does not help one that also
 * binds the path itself.
 */
function viewsThroughParents({ Mounts }: Container, mount: PathMount): string[] {
  const binds = Mounts.filter(({ Type }) => Type === 'bind');
  const own = binds.filter(({ Source }) => isInMount(Source, mount)).map(({ Destination }) => Destination);
  if (own.length === 0) return [];
  return binds
    .filter(({ Source }) => isAboveMount(Source, mount))
    .map(({ Destination, Source }) => path.join(Destination, path.relative(Source, mount.path)))
    .filter((view) => !own.includes(view));
}
