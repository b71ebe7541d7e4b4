/** Reads the names of hosts from their records. */
import type { Ctx } from '../../context.js';
import { type NameOf, namesOfHosts } from '../../lib/host-names.js';
import { keys } from './keys.js';
import { records } from './records.js';
import type { State } from './state.js';

/**
 * Reads the names of all hosts, for messages. Includes removed hosts that still store volumes.
 * `KnownVolumes.nodeNames` does the same without shared state.
 */
export async function readNames(ctx: Ctx, state: Pick<State, 'range'>): Promise<NameOf> {
  const [nodes, former] = await Promise.all([
    state.range(ctx, keys.nodes),
    state.range(ctx, keys.formerNodes),
  ]);
  return namesOfHosts(records.node.decodeAll(nodes.entries), records.formerNode.decodeAll(former.entries));
}
