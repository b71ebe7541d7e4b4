/**
 * The part of the plugin that answers for the engines of all hosts, in a process of its own: so its memory
 * can be measured. It serves until it is killed. The argument is an `AskingHost` as JSON.
 */
import { ensureCertificates } from '../../src/cluster/certificates/certificates.js';
import { Engines } from '../../src/cluster/engines/engines.js';
import { serveHostSockets } from '../../src/cluster/engines/host-sockets.js';
import { serveClusterApi } from '../../src/cluster/docker-api/server.js';
import { createLog } from '../../src/log.js';
import { keys } from '../../src/cluster/state/keys.js';
import { records } from '../../src/cluster/state/records.js';
import { createMemoryState } from '../fakes/memory-state.js';
import { peerAt, startAuthorityLink } from '../support/link.js';
import { stub } from '../support/stub.js';

export interface AskingHost {
  readonly engineSocket: string;
  /** Where it listens for all engines. */
  readonly socketPath: string;
  /** Folder with a socket for each other engine. */
  readonly hostSockets: string;
  /** Folder with the certificates of the cluster. */
  readonly certificates: string;
  /** The ports of the links of all hosts. The first one is this host. */
  readonly ports: readonly number[];
}

const settings = JSON.parse(process.argv[2] ?? '') as AskingHost;
const certificates = await ensureCertificates(settings.certificates, { addresses: [] });
const peers = settings.ports.map((port, index) => peerAt(`n${String(index)}`, `host${String(index)}`, port));
const entries = peers.map((peer) => ({
  key: keys.peer(peer.node),
  value: records.peer.encode(peer),
  createRevision: 1,
  modRevision: 1,
}));
const ctx = { log: createLog('warn'), signal: new AbortController().signal, requestId: 'bench' };
const link = await startAuthorityLink(ctx, {
  node: 'n0',
  certificates: () => certificates,
  peers: () => peers,
});
const engines = new Engines({
  node: 'n0',
  hostname: 'host0',
  engineSocket: settings.engineSocket,
  cache: stub({ list: () => entries }),
  link,
  unavailableMs: () => 0,
});
void serveHostSockets(ctx, { directory: settings.hostSockets, engines });
await serveClusterApi(ctx, {
  engines,
  socketPath: settings.socketPath,
  inventory: stub({ read: () => Promise.resolve(null) }),
  unavailableMs: () => 0,
  isEmpty: () => Promise.resolve(false),
  storedOn: () => null,
  nodes: () => engines.hosts().map(({ node }) => node),
  state: createMemoryState(),
  scheduling: { rankForContainer: () => Promise.resolve([]) },
  reserveName: (_ctx, _name, action) => action(),
});
