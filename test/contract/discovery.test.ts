import { type ChildProcess, spawn } from 'node:child_process';
import { randomBytes, randomInt } from 'node:crypto';
import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Discovery, formatAddress } from '../../src/cluster/discovery/discovery.js';
import type { Address } from '../../src/cluster/link/link.js';
import { announce } from '../../src/cluster/discovery/multicast.js';
import {
  createDiscovery,
  type DiscoveryDeps,
  type DiscoverySpec,
  parseDiscovery,
} from '../../src/cluster/discovery/spec.js';
import { createEngineSwarm } from '../../src/docker/swarm.js';
import { startFakeEngine } from '../fakes/engine-server.js';
import { startDnsServer } from '../support/dns-server.js';
import {
  DEFAULT_PORT,
  describeDiscovery,
  type DiscoveryWorld,
  LIMIT_MS,
  newCtx,
} from './discovery-contract.js';

const withoutRequests = { silence: 'never', absence: 'never' } as const;
const withOneServer = { silence: 'fails', absence: 'fails' } as const;
const withAnyMember = { silence: 'none', absence: 'never' } as const;

describeDiscovery('the join token', withoutRequests, tokenWorld);
describeDiscovery('a static list', withoutRequests, staticWorld);
describeDiscovery('SRV records of a real name server', withOneServer, dnsWorld);
describeDiscovery('real multicast', withAnyMember, multicastWorld);
describeDiscovery('the Swarm nodes that an engine lists', withOneServer, swarmWorld);
describeDiscovery('the example plugin in its own process', withOneServer, pluginWorld);

const end = () => Promise.resolve();

function create(spec: string | DiscoverySpec, deps: Partial<DiscoveryDeps> = {}) {
  return createDiscovery(typeof spec === 'string' ? parseDiscovery(spec) : spec, {
    addresses: [],
    fingerprint: 'f'.repeat(64),
    defaultPort: DEFAULT_PORT,
    view: (path) => path,
    swarm: { nodes: () => Promise.reject(new Error('this discovery must not ask Swarm')) },
    limitMs: LIMIT_MS,
    ...deps,
  });
}

function tokenWorld(): Promise<DiscoveryWorld> {
  return listedWorld('token', (peers) => create('token', { addresses: peers.map(formatAddress) }));
}

function staticWorld(): Promise<DiscoveryWorld> {
  return listedWorld('static', (hosts) => create({ kind: 'static', hosts }));
}

/** `publish` replaces the list, as a user does before the next search. */
function listedWorld(
  name: string,
  listing: (peers: readonly Address[]) => Discovery,
): Promise<DiscoveryWorld> {
  const world = {
    name,
    discovery: listing([]),
    publish(peers: readonly Address[]) {
      world.discovery = listing(peers);
      return Promise.resolve();
    },
    end,
  };
  return Promise.resolve(world);
}

async function dnsWorld(): Promise<DiscoveryWorld> {
  const server = await startDnsServer();
  const name = '_openebs._tcp.cluster.test';
  server.records.set(name, []);
  return {
    name: `dns:${name}`,
    discovery: create('dns:cluster.test', { resolver: server.resolver() }),
    publish(peers) {
      const records = peers.map(({ host, port }) => ({ name: host, port, priority: 1, weight: 1 }));
      server.records.set(name, records);
      return Promise.resolve();
    },
    silence: {
      begin() {
        server.mode = 'silent';
        return Promise.resolve();
      },
      end() {
        server.mode = 'answer';
        return Promise.resolve();
      },
    },
    absence: {
      begin() {
        server.mode = { rcode: 2 };
        return Promise.resolve();
      },
      end() {
        server.mode = 'answer';
        return Promise.resolve();
      },
    },
    end: () => server.close(),
  };
}

/** Uses a random multicast group, so that parallel tests do not find each other's members. */
function multicastWorld(): Promise<DiscoveryWorld> {
  const group = `239.255.${String(randomInt(256))}.${String(randomInt(256))}`;
  const port = randomInt(20_000, 30_000);
  const fingerprint = randomBytes(32).toString('hex');
  // This search ends by itself, and its pauses alone take most of `LIMIT_MS`.
  const discovery = create('multicast', { fingerprint, group: { group, port }, limitMs: 60_000 });
  let announced = new AbortController();
  let published: readonly Address[] = [];
  const leave = () => {
    announced.abort();
    return Promise.resolve();
  };
  const publish = async (peers: readonly Address[]) => {
    await leave();
    announced = new AbortController();
    published = peers;
    const ctx = newCtx(announced.signal);
    const options = { group, port, fingerprint: () => fingerprint };
    await Promise.all(peers.map((self) => announce(ctx, { ...options, self })));
  };
  return Promise.resolve({
    name: `multicast:${group}:${String(port)}`,
    discovery,
    publish,
    silence: { begin: leave, end: () => publish(published) },
    end: leave,
  });
}

async function swarmWorld(): Promise<DiscoveryWorld> {
  const engine = await startFakeEngine();
  let nodes: readonly object[] = [];
  let isSilent = false;
  engine.handle('GET', '/nodes', (_request, response) => {
    if (!isSilent) response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(nodes));
  });
  return {
    name: 'swarm',
    discovery: create('swarm', { swarm: createEngineSwarm(engine.socketPath) }),
    publish(peers) {
      nodes = peers.map(({ host }) => ({ ID: host, Status: { State: 'ready', Addr: host } }));
      return Promise.resolve();
    },
    silence: {
      begin() {
        isSilent = true;
        return Promise.resolve();
      },
      end() {
        isSilent = false;
        return Promise.resolve();
      },
    },
    absence: { begin: () => engine.stop(), end: () => engine.listen() },
    end: () => engine.close(),
  };
}

async function pluginWorld(): Promise<DiscoveryWorld> {
  const directory = await mkdtemp(join(tmpdir(), 'discovery-plugin-'));
  const [socket, file] = [join(directory, 'peers.sock'), join(directory, 'peers')];
  let plugin: ChildProcess;
  const start = async () => {
    const program = 'docs/examples/discovery-plugin.ts';
    plugin = spawn(process.execPath, [program, socket, file], { stdio: ['ignore', 'pipe', 'inherit'] });
    await once(plugin.stdout!, 'data');
  };
  const stop = async () => {
    if (plugin.kill('SIGKILL')) await once(plugin, 'exit');
    await rm(socket, { force: true });
  };
  const send = (signal: NodeJS.Signals) => () => {
    plugin.kill(signal);
    return Promise.resolve();
  };
  await start();
  return {
    name: 'unix:/run/peers.sock',
    discovery: create('unix:/run/peers.sock', { view: () => socket }),
    publish: (peers) => writeFile(file, peers.map((peer) => `${formatAddress(peer)}\n`).join('')),
    silence: { begin: send('SIGSTOP'), end: send('SIGCONT') },
    absence: { begin: stop, end: start },
    async end() {
      await stop();
      await rm(directory, { recursive: true });
    },
  };
}
