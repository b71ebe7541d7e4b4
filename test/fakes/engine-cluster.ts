/**
 * Hosts whose fake engines have containers, networks, volumes and images, with real HTTP on real sockets. They answer what the Docker
 * API of the cluster asks them, and create what it sends.
 */
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { EngineClient } from '../../src/cluster-api/engine-client.js';
import { Lookup } from '../../src/cluster-api/lookup.js';
import { Projects } from '../../src/cluster-api/projects.js';
import type { EngineHost, Hosts } from '../../src/cluster/engines/engines.js';
import type { ListedContainer } from '../../src/docker/containers.js';
import { asObject, parseJson } from '../../src/lib/json.js';
import { createLog } from '../../src/log.js';

interface FakeObject {
  readonly Id: string;
  readonly Name: string;
  readonly Labels?: Readonly<Record<string, string>>;
  readonly [field: string]: unknown;
}

type Collection = 'containers' | 'images' | 'networks' | 'volumes';

export interface FakeHost extends EngineHost {
  readonly objects: Record<Collection, FakeObject[]>;
  /** `POST /containers/create` and its body, oldest first. */
  readonly calls: string[];
  /** `slow`: accepts connections, and never answers. `unavailable`: has no heartbeat either. */
  state: 'available' | 'slow' | 'unavailable';
  /** What it had when it was last seen. */
  lastSeen: Partial<ListedContainer>[];
  lastVolumes: { name: string; project?: string }[];
}

export async function startEngineCluster(...names: string[]) {
  const directory = mkdtempSync(join(tmpdir(), 'cluster-'));
  const stopping = new AbortController();
  const ctx = { log: createLog('silent'), signal: stopping.signal, requestId: 'test' };
  const hosts = names.map((name, index): FakeHost => ({
    ...{ node: `node-${name}`, name, peer: index === 0 ? null : ({} as never) },
    objects: { containers: [], images: [], networks: [], volumes: [] },
    ...{ calls: [], state: 'available', lastSeen: [], lastVolumes: [] },
  }));
  const servers = await Promise.all(hosts.map((host) => serve(host, join(directory, host.name))));
  const fakeOf = (node: string) => hosts.find((host) => host.node === node)!;
  const engines = {
    // The cast: TypeScript does not know that the list has a first host.
    hosts: () => hosts as unknown as Hosts,
    async open(_ctx: unknown, { name }: EngineHost) {
      const socket = connect(join(directory, name));
      await once(socket, 'connect');
      return socket;
    },
  };
  const unavailableMs = (node: string) => (fakeOf(node).state === 'unavailable' ? 1 : 0);
  const client = new EngineClient({ engines, unavailableMs });
  const inventory = {
    read: (_ctx: unknown, node: string) =>
      Promise.resolve({
        containers: fakeOf(node).lastSeen as ListedContainer[],
        localVolumes: fakeOf(node).lastVolumes,
        isCurrent: () => false,
      }),
  };
  const lookup = new Lookup({ client, inventory });
  return {
    ...{ ctx, hosts, engines, unavailableMs, inventory, client, lookup },
    projects: new Projects(client, lookup),
    socketPath: join(directory, 'docker.sock'),
    close() {
      stopping.abort();
      for (const server of servers) server.close().closeAllConnections();
      rmSync(directory, { recursive: true });
    },
  };
}

async function serve(host: FakeHost, path: string): Promise<Server> {
  const server = createServer((request, response) => {
    void text(request).then((body) => {
      if (host.state !== 'available') return;
      const url = new URL(request.url ?? '', 'http://engine');
      const [status, answer] = answerOf(host, request.method ?? '', url, body);
      response.writeHead(status).end(`${JSON.stringify(answer)}\n`);
    });
  }).listen(path);
  await once(server, 'listening');
  return server;
}

type Answer = readonly [status: number, answer: unknown];

function answerOf(host: FakeHost, method: string, url: URL, body: string): Answer {
  const [, first = '', second = ''] = /^(?:\/v[\d.]+)?\/(\w+)(?:\/([^/]+))?/.exec(url.pathname) ?? [];
  const fixed = {
    events: { from: host.name },
    version: { ApiVersion: '1.43', MinAPIVersion: '1.24', Arch: 'amd64' },
  }[first];
  if (fixed) return [200, fixed];
  const collection = first as Collection;
  const objects = host.objects[collection];
  const name = decodeURIComponent(second);
  const matches = ({ Id, Name }: FakeObject) => Id.startsWith(name) || Name === name;
  if (method === 'POST') return create(host, objects, url, body);
  if (method === 'DELETE') {
    host.objects[collection] = objects.filter((one) => !matches(one));
    return [204, null];
  }
  if (name === '' || name === 'json') return [200, list(collection, objects, url)];
  // The archive of an image is the image itself.
  if (name === 'get') return [200, objects.find((image) => image.Name === url.searchParams.get('names'))];
  return inspect(collection, objects.find(matches));
}

function inspect(collection: Collection, found: FakeObject | undefined): Answer {
  if (!found) return [404, { message: 'no such object' }];
  return [200, collection === 'containers' ? { ...found, Name: `/${found.Name}` } : found];
}

function create(host: FakeHost, objects: FakeObject[], url: URL, body: string): Answer {
  host.calls.push(`${url.pathname}${url.search} ${body}`);
  const Id = `${host.name}${String(host.calls.length)}`;
  const spec = asObject(parseJson(body));
  objects.push({ Id, Name: url.searchParams.get('name') ?? '', ...spec });
  if (url.pathname.endsWith('/volumes/create')) return [201, { Id, ...spec, Options: spec['DriverOpts'] }];
  return url.pathname.endsWith('/load') ? [200, {}] : [201, { Id }];
}

function list(collection: Collection, objects: readonly FakeObject[], url: URL): unknown {
  const { label } = asObject(parseJson(url.searchParams.get('filters') ?? ''));
  const wanted = (Array.isArray(label) ? label : []).map((pair) => String(pair).split('='));
  const found = objects.filter(({ Labels }) => wanted.every(([key = '', value]) => Labels?.[key] === value));
  if (collection === 'volumes') return { Volumes: found };
  return collection === 'containers' ? found.map((one) => ({ ...one, Names: [`/${one.Name}`] })) : found;
}
