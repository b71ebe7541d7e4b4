import { type NameOf, namesOfHosts } from '../lib/host-names.js';
import type { NodeMessage, VolumeMessage } from './messages.js';

/**
 * Returns the function that names a node for users.
 * @param volumes supply the names of removed hosts that still store volumes
 */
export function namesOfNodes(nodes: readonly NodeMessage[], volumes: readonly VolumeMessage[] = []): NameOf {
  const removed = new Map(
    volumes.flatMap(({ status }) => [
      [status.node, status.host],
      [status.attachedTo, status.attachedHost],
    ]),
  );
  const nameOf = namesOfHosts(nodes);
  return (id) => (nodes.some((node) => node.id === id) ? nameOf(id) : (removed.get(id) ?? id));
}
