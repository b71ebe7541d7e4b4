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

/** By the name of the volume. */
export type ProblemsOfHost = ReadonlyMap<string, Omit<ReportedProblem, 'node'>>;

/** Asks shared state. There are none if the plugin of the node does not run. */
export async function readProblems(
  ctx: Ctx,
  state: Pick<State, 'get'>,
  node: string,
): Promise<ProblemsOfHost> {
  const alive = await state.get(ctx, keys.alive(node));
  const record = await state.get(ctx, keys.node(node));
  const { lost = [], volumes = {} } = (alive && record && currentProblems(alive, record)) ?? {};
  return new Map(
    Object.entries(volumes).map(([name, problem]) => [name, { problem, isLost: lost.includes(name) }]),
  );
}

/** Returns the problems in a node's record, or undefined if the process that reported them no longer runs. */
function currentProblems(alive: Entry, node: Entry): NodeRecord['problems'] {
  const heartbeat = records.alive.decodeOrNull(alive);
  const report = records.node.decodeOrNull(node)?.problems;
  const isCurrent = heartbeat?.isPluginStopped !== true && heartbeat?.since === report?.since;
  return isCurrent ? report : undefined;
}
