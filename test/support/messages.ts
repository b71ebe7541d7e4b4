/** Answers of the admin socket, for tests of the command. */
import type { NodeMessage } from '../../src/admin/messages/nodes.js';

/** Returns a host that is alive and has no problems. */
export function aliveNode(id: string, hostname: string, more: Partial<NodeMessage> = {}): NodeMessage {
  return {
    id,
    hostname,
    self: false,
    address: '10.0.0.1',
    engineVersion: '28.2.2',
    pluginVersion: '0.1.0',
    pools: {},
    labels: {},
    drained: false,
    state: 'alive',
    since: '2026-01-02T03:04:05Z',
    unavailableSeconds: null,
    error: '',
    ...more,
  };
}
