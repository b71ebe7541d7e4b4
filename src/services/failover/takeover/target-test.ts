/** Finds out whether a volume on another host stalls only because this host cannot reach its target. */
import { z } from 'zod';
import { findPortProblem } from '../../../cluster/neighbours.js';
import type { Ctx } from '../../../context.js';
import type { LinkCalls, LinkRoutes, RequestRoute } from '../../../cluster/link/link.js';
import type { VolumeRecords } from '../../../volumes/records/volume-records.js';
import { isStalled, type VolumeUse } from '../../../volumes/space/volume-use.js';

export interface TargetTestDeps {
  readonly link: Pick<LinkCalls, 'request'> & Pick<LinkRoutes, 'serveRequest'>;
  readonly records: Pick<VolumeRecords, 'readableTarget'>;
  readonly use: Pick<VolumeUse, 'of'>;
}

/** Answers true if the host can connect to the target of the volume with this ID. */
const targetTestRoute: RequestRoute<string, boolean> = {
  name: 'target-test',
  action: 'test the connection to a volume on',
  input: z.string(),
  output: z.boolean(),
};

/** Lets other hosts ask this one, until the signal aborts. */
export function serveTargetTest(ctx: Ctx, deps: TargetTestDeps): void {
  deps.link.serveRequest(ctx, targetTestRoute, (_caller, { input }) => canConnect(deps, input));
}

/**
 * Resolves with true if the volume stalls, and only the other host can connect to its target. So a target
 * that is down or slow moves nothing. While the volume works, this answers from memory.
 */
export async function isCutOffFromTarget(
  ctx: Ctx,
  deps: TargetTestDeps,
  volumeId: string,
  other: string,
): Promise<boolean> {
  const use = deps.use.of(volumeId);
  if (use === null || !isStalled(use)) return false;
  const [connectsHere, connectsThere] = await Promise.all([
    canConnect(deps, volumeId),
    deps.link.request(ctx, other, targetTestRoute, volumeId).catch(() => false),
  ]);
  return !connectsHere && connectsThere;
}

async function canConnect({ records }: TargetTestDeps, volumeId: string): Promise<boolean> {
  const target = records.readableTarget(volumeId);
  return target !== null && (await findPortProblem(target.address, target.port)) === null;
}
