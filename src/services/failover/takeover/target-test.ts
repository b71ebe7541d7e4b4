/** Finds out whether a volume on another host stalls only because this host cannot reach its target. */
import { z } from 'zod';
import { findPortProblem } from '../../../cluster/neighbours.js';
import type { Ctx } from '../../../context.js';
import type { RequestRoute } from '../../../cluster/link/link.js';
import { isStalled } from '../../../volumes/space/volume-use.js';
import type { Core } from '../../core.js';

/** Answers true if the host can connect to the target of the volume with this ID. */
const targetTestRoute: RequestRoute<string, boolean> = {
  name: 'target-test',
  action: 'test the connection to a volume on',
  input: z.string(),
  output: z.boolean(),
};

/** Lets other hosts ask this one, until the signal aborts. */
export function serveTargetTest(ctx: Ctx, core: Core): void {
  core.link.serveRequest(ctx, targetTestRoute, (_caller, { input }) => canConnect(core, input));
}

/**
 * Resolves with true if the volume stalls, and only the other host can connect to its target. So a target
 * that is down or slow moves nothing. While the volume works, this answers from memory.
 */
export async function isCutOffFromTarget(
  ctx: Ctx,
  core: Core,
  volumeId: string,
  other: string,
): Promise<boolean> {
  const use = core.use.of(volumeId);
  if (use === null || !isStalled(use)) return false;
  const [connectsHere, connectsThere] = await Promise.all([
    canConnect(core, volumeId),
    core.link.request(ctx, other, targetTestRoute, volumeId).catch(() => false),
  ]);
  return !connectsHere && connectsThere;
}

async function canConnect({ records }: Core, volumeId: string): Promise<boolean> {
  const target = records.readableTarget(volumeId);
  return target !== null && (await findPortProblem(target.address, target.port)) === null;
}
