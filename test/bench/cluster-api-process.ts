/**
 * The part of the plugin that answers for the engines of all hosts, in a process of its own: so its memory can be measured. It serves
 * until it is killed. The argument is an `AskingHost` as JSON.
 */
import { ensureCertificates } from '../../src/cluster/certificates/certificates.js';
import { Engines } from '../../src/cluster/engines/engines.js';
import { serveHostSockets } from '../../src/cluster/engines/host-sockets.js';
import { Tunnels } from '../../src/cluster/engines/tunnels.js';
import { serveClusterApi } from '../../src/cluster-api/server.js';
import { createLog } from '../../src/log.js';
import { keys } from '../../src/state/keys.js';
import { records } from '../../src/state/records.js';
import { createMemoryState } from '../fakes/memory-state.js';

export interface AskingHost {
  readonly engineSocket: string;
  /** Where it listens for all engines. */
  readonly socketPath: string;
  /** Folder with a socket for each other engine. */
  readonly hostSockets: string;
  /** Folder with the certificates of the cluster. */
  readonly certificates: string;
  /** The ports for join requests of all hosts, which also accept tunnels. The first one is this host. */
  readonly ports: readonly number[];
}

const settings = JSON.parse(process.argv[2] ?? '') as AskingHost;
const certificates = await ensureCertificates(settings.certificates, { addresses: [] });
const peers = settings.ports.map((port, index) => {
  const node = `n${String(index)}`;
  const value = records.peer.encode({
    ...{
      schema: 1,
      node,
      hostname: `host${String(index)}`,
      member: null,
      lost: false,
      leaving: false,
      sharesEngine: false,
    },
    clientUrl: `https://127.0.0.1:${String(port - 2)}`,
    peerUrl: `https://127.0.0.1:${String(port - 1)}`,
  });
  return { key: keys.peer(node), value, createRevision: 1, modRevision: 1 };
});
const ctx = { log: createLog('warn'), signal: new AbortController().signal, requestId: 'bench' };
const engines = new Engines({
  ...{ node: 'n0', hostname: 'host0', engineSocket: settings.engineSocket, cache: { list: () => peers } },
  ...{ certificates: () => certificates, tunnels: new Tunnels() },
});
void serveHostSockets(ctx, { directory: settings.hostSockets, engines });
await serveClusterApi(ctx, {
  ...{ engines, socketPath: settings.socketPath, inventory: { read: () => Promise.resolve(null) } },
  ...{ unavailableMs: () => 0, storedOn: () => null },
  nodes: () => engines.hosts().map(({ node }) => node),
  state: createMemoryState(),
  scheduling: { rankForContainer: () => Promise.resolve([]) },
  reserveName: (_ctx, _name, action) => action(),
});
