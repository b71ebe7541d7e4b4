/** Reads what a host reports about the volumes that it stores. */
import { keys } from '../../cluster/state/keys.js';
import { type NodeRecord, records } from '../../cluster/state/records.js';
import type { Entry, State } from '../../cluster/state/state.js';
import type { Ctx } from '../../context.js';

/** A problem of a volume, as the host that stores it has reported it. */
export interface ReportedProblem {
  /** Name of that host. */
  readonly node: string;
  readonly problem: string;
  /** The data of the volume is missing there. */
  readonly isLost: boolean;
}

/** Asks shared state. Null if the node reports no problem of this volume, or if its plugin does not run. */
export async function readProblem(
  ctx: Ctx,
  state: Pick<State, 'get'>,
  node: string,
  name: string,
): Promise<Omit<ReportedProblem, 'node'> | null> {
  const alive = await state.get(ctx, keys.alive(node));
  const record = await state.get(ctx, keys.node(node));
  const problems = alive && record && currentProblems(alive, record);
  const problem = problems?.volumes[name];
  return problem ? { problem, isLost: problems.lost?.includes(name) === true } : null;
}

/** Returns the problems in a node's record, or undefined if the process that reported them no longer runs. */
function currentProblems(alive: Entry, node: Entry): NodeRecord['problems'] {
  const heartbeat = records.alive.decodeOrNull(alive);
  const report = records.node.decodeOrNull(node)?.problems;
  const isCurrent = heartbeat?.isPluginStopped !== true && heartbeat?.since === report?.since;
  return isCurrent ? report : undefined;
}
