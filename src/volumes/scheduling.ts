/**
 * Answers requests about placement that create nothing: those of `docker openebs`, and those of the cluster's
 * Docker API.
 */
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { parsePlacementDefaults } from '../lib/placement.js';
import type { ContainerRanking, RankedHost } from '../cluster/scheduler/scheduler.js';
import type { VolumeDeps } from './deps.js';
import { isPlaced, rankFor, rankHostsForVolume, readNewVolume } from './placement.js';

/** A volume as `docker volume create` would ask for it. */
export interface VolumeRequest {
  readonly name: string;
  readonly options: Readonly<Record<string, string>>;
}

export interface Scheduling extends ContainerRanking {
  /**
   * Ranks all hosts for a volume, the best first.
   * @throws `invalid_argument`
   */
  explain(request: VolumeRequest): Promise<readonly RankedHost[]>;
  /** Returns the cluster's default placement options, which are empty if it has none. */
  default(): string;
  /**
   * Replaces the cluster's default placement options.
   * @throws `invalid_argument`
   */
  setDefault(options: string): Promise<void>;
}

/** Creates the requests about placement. `ctx` lives as long as the process. */
export function createScheduling(ctx: Ctx, deps: VolumeDeps): Scheduling {
  const { node, records } = deps;
  return {
    explain: (request) => explain(ctx, deps, request),
    rankForContainer: (caller, container, ports) =>
      rankFor(caller, deps, { kind: 'container', from: node, ...container }, { ports }),
    default: () => records.defaultPlacement(),
    async setDefault(options) {
      parsePlacementDefaults(options);
      await records.setDefaultPlacement(ctx, options);
    },
  };
}

async function explain(
  ctx: Ctx,
  deps: VolumeDeps,
  { name, options }: VolumeRequest,
): Promise<readonly RankedHost[]> {
  const { node, records } = deps;
  const volume = readNewVolume(ctx, deps, name, options);
  if (volume.spec.from !== '')
    throw new AppError('invalid_argument', 'option from: a clone is always stored on the host of its origin');
  if (volume.isShared === true)
    throw new AppError(
      'invalid_argument',
      `pool ${volume.spec.pool} is in Ceph, so no host stores the volume, and each can mount it. To rank the hosts, name a pool of theirs with -o pool=`,
    );
  const ranked = await rankHostsForVolume(ctx, deps, volume);
  if (isPlaced(deps, volume)) return ranked;
  const isDrained = records.isDrained(node);
  const reasonHere = isDrained ? 'is drained' : 'this host, because no placement options are set';
  return ranked
    .map((verdict) => {
      const isHere = verdict.host === node;
      const reason = isHere ? reasonHere : 'not considered, because no placement options are set';
      return { ...verdict, isPossible: isHere && !isDrained, reason };
    })
    .sort((one, other) => Number(other.isPossible) - Number(one.isPossible));
}
