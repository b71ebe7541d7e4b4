/**
 * Tests the sockets for the Docker engines of other hosts: real sockets and TLS, and a program that stands
 * for the engine.
 */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import {
  existsSync,
  linkSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
} from 'node:fs';
import { Agent, type IncomingMessage, request, type RequestOptions } from 'node:http';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer, text } from 'node:stream/consumers';
import { connect as connectTls } from 'node:tls';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { type Certificates, ensureCertificates } from '../../../../src/cluster/certificates/certificates.js';
import { Engines } from '../../../../src/cluster/engines/engines.js';
import { serveHostSockets } from '../../../../src/cluster/engines/host-sockets.js';
import { parseJson } from '../../../../src/lib/json.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { type PeerRecord, records } from '../../../../src/cluster/state/records.js';
import { freePort } from '../../../support/free-ports.js';
import { peerAt, startAuthorityLink } from '../../../support/link.js';
import { OPEN_MS, serveEngine } from '../../../../src/cluster/engines/own-engine.js';
import { eventually } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

const directory = mkdtempSync(join(tmpdir(), 'engines-'));
const sockets = join(directory, 'hosts');
const engineSocket = join(directory, 'docker.sock');
const stopping = new AbortController();
const ctx = { log: createLog('silent'), signal: stopping.signal, requestId: 'test' };
let certificates: Certificates;
let port: number;
let serving: Promise<void>;
let peers: PeerRecord[];
/** For how long the other host has had no heartbeat. */
let unavailableMs: number | null = 0;
/** What the engine does with a connection. */
let serve: (socket: Socket) => void;
const engine = createServer({ allowHalfOpen: true }, (socket) => {
  serve(socket.on('error', () => undefined));
});
/** The setting of the host that is asked. */
const asked: { engineSocket: string | null } = { engineSocket };
const others: Server[] = [];
const clients: Socket[] = [];

const peer = (node: string, hostname: string, linkPort = port) => peerAt(node, hostname, linkPort);

beforeAll(async () => {
  certificates = await ensureCertificates(join(directory, 'ours'), { addresses: [] });
  port = await freePort();
  serveEngine(
    ctx,
    await startAuthorityLink(ctx, { node: 'n2', port, certificates: () => certificates }),
    asked,
  );
  await once(engine.listen(engineSocket), 'listening');
  // An earlier process was killed and left these.
  mkdirSync(sockets, { mode: 0o700 });
  const killed = createServer().listen(join(directory, 'killed.sock'));
  await once(killed, 'listening');
  for (const name of ['two.sock', 'removed.sock'])
    linkSync(join(directory, 'killed.sock'), join(sockets, name));
  await new Promise((done) => killed.close(done));
  peers = [peer('n1', 'one'), peer('n2', 'two')];
  const cache = {
    list: () =>
      peers.map((record) => ({
        key: keys.peer(record.node),
        value: records.peer.encode(record),
        createRevision: 1,
        modRevision: 1,
      })),
  };
  const link = await startAuthorityLink(ctx, {
    node: 'n1',
    certificates: () => certificates,
    peers: () => peers,
    // The checks for lost hosts would add up the faults of different tests.
    // test/unit/cluster/link/link.test.ts covers them.
    checkMs: 3_600_000,
  });
  const engines = new Engines({
    node: 'n1',
    hostname: 'one',
    engineSocket,
    cache: stub(cache),
    link,
    unavailableMs: () => unavailableMs,
  });
  serving = serveHostSockets(ctx, { directory: sockets, engines });
  // The socket that the killed process left refuses connections.
  await eventually(async () => {
    const probe = connect(join(sockets, 'two.sock'));
    await once(probe, 'connect');
    probe.destroy();
    expect(readdirSync(sockets)).toEqual(['one.sock', 'two.sock']);
  });
});

beforeEach(() => {
  asked.engineSocket = engineSocket;
  unavailableMs = 0;
  peers = [peer('n1', 'one'), peer('n2', 'two')];
  serve = (socket) => socket.pipe(socket);
});

afterEach(async () => {
  for (const server of others.splice(0)) server.close();
  // No tunnel may be left without its client.
  for (const client of clients.splice(0)) client.destroy();
  await eventually(() => {
    expect(links()).toEqual([]);
  });
});

afterAll(async () => {
  stopping.abort();
  await serving;
  engine.close();
  expect(readdirSync(sockets)).toEqual([]);
  rmSync(directory, { recursive: true });
});

/**
 * Both ends of the connections between the hosts, as columns of /proc/net/tcp. Without those that no process
 * has open.
 */
function links(): string[][] {
  const hex = `:${port.toString(16).toUpperCase().padStart(4, '0')}`;
  const lines = readFileSync('/proc/net/tcp', 'utf8').split('\n');
  const isListening = (state = '') => state === '0A';
  return lines
    .map((line) => line.trim().split(/\s+/))
    .filter(([, local, remote]) => local?.endsWith(hex) === true || remote?.endsWith(hex) === true)
    .filter((columns) => !isListening(columns[3]) && columns[9] !== '0');
}

/** A client that, like Docker's, can end its input and still read. */
function open(): Socket {
  const client = connect({ path: join(sockets, 'two.sock'), allowHalfOpen: true });
  clients.push(client.on('error', () => undefined));
  return client;
}

/** Sends a request as `docker` does, and returns the status and the message. */
async function ask(options: RequestOptions = {}) {
  const sent = request({ socketPath: join(sockets, 'two.sock'), agent: false, path: '/info', ...options });
  const [answer] = (await once(sent.end(), 'response')) as [IncomingMessage];
  const { message } = (parseJson(await text(answer)) ?? {}) as { message?: string };
  return { status: answer.statusCode, message, connection: answer.headers.connection };
}

/** Listens on a port like the join server of another host. */
async function listen(accept: (socket: Socket) => void): Promise<number> {
  const at = await freePort();
  const server = createServer((socket) => {
    accept(socket.on('error', () => undefined));
  }).listen(at, '127.0.0.1');
  others.push(server);
  await once(server, 'listening');
  return at;
}

/**
 * Returns a port where not even the kernel answers, like one of a host that is switched off: its backlog is
 * full.
 */
async function deadPort(): Promise<number> {
  const at = await freePort();
  const program = `net.createServer().listen(${String(at)}, '127.0.0.1', 1, () => {
    fs.writeSync(1, 'listening');
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 30_000);
    process.exit();
  })`;
  const listener = spawn(process.execPath, ['--eval', program]);
  onTestFinished(() => void listener.kill());
  await once(listener.stdout, 'data');
  // Linux queues one connection more than the backlog says.
  for (let left = 2; left > 0; left--) {
    const queued = connect(at, '127.0.0.1');
    clients.push(queued);
    await once(queued, 'connect');
  }
  return at;
}

/** Passes connections on to the other host, after a delay. */
async function startNetwork(delayMs = 0) {
  const ends: Socket[] = [];
  const pass = (from: Socket, to: Socket) => {
    ends.push(from);
    from.on('data', (chunk) => setTimeout(() => to.write(chunk), delayMs));
    from.on('error', () => undefined).on('close', () => to.destroy());
  };
  const at = await listen((socket) => {
    const onward = connect({ host: '127.0.0.1', port });
    pass(socket, onward);
    pass(onward, socket);
  });
  const fail = () => {
    for (const end of ends) end.resetAndDestroy();
  };
  return { port: at, fail };
}

describe('a connection to the engine of another host', () => {
  it('waits for a busy host that has a heartbeat', async () => {
    // The handshake and the request each cross the network twice.
    peers = [peer('n2', 'two', (await startNetwork(OPEN_MS / 3)).port)];
    const client = open();
    client.write('echo');
    expect(String(await once(client, 'data'))).toBe('echo');
  });

  it('carries output that comes after the end of the input', async () => {
    serve = (socket) =>
      void text(socket).then((input) => setTimeout(() => socket.end(`output of ${input}`), 50));
    expect(await text(open().end('x'))).toBe('output of x');
  });

  it('carries input that comes after the end of the output', async () => {
    const input = Promise.withResolvers<string>();
    serve = (socket) => {
      socket.end('output');
      input.resolve(text(socket));
    };
    const client = open();
    expect(await text(client)).toBe('output');
    client.end('late input');
    expect(await input.promise).toBe('late input');
  });

  it('carries 5 MB in both directions at once', async () => {
    const [input, output] = [randomBytes(5e6), randomBytes(5e6)];
    const received = Promise.withResolvers<Buffer>();
    serve = (socket) => {
      socket.end(output);
      received.resolve(buffer(socket));
    };
    expect(output.equals(await buffer(open().end(input)))).toBe(true);
    expect(input.equals(await received.promise)).toBe(true);
  });

  it('ends when the engine closes it', async () => {
    serve = (socket) => socket.once('data', () => socket.destroy());
    const client = open().resume();
    client.write('x');
    await once(client, 'end');
  });

  it('ends when the client closes it, even if the engine sends nothing', async () => {
    const atEngine = Promise.withResolvers<Socket>();
    serve = (socket) => {
      socket.write('ready');
      socket.resume().once('end', () => {
        atEngine.resolve(socket);
      });
    };
    const client = open();
    await once(client, 'data');
    client.destroy();
    const socket = await atEngine.promise;
    // This host has closed its end. The kernel of the other one notices with its next probe.
    await expect.poll(() => links().length).toBe(1);
    socket.destroy();
  });

  it('ends on both sides when the network between the hosts fails', async () => {
    const network = await startNetwork();
    peers = [peer('n2', 'two', network.port)];
    const atEngine = Promise.withResolvers<unknown>();
    serve = (socket) => {
      socket.write('ready');
      atEngine.resolve(once(socket.resume(), 'end'));
    };
    const client = open();
    await once(client, 'data');
    network.fail();
    await Promise.all([once(client, 'end'), atEngine.promise]);
  });

  it('opens and stays open beside many others, also on a slow network', async () => {
    peers = [peer('n2', 'two', (await startNetwork(20)).port)];
    const echo = async (client: Socket) => {
      client.write('x');
      return String((await once(client, 'data'))[0]);
    };
    const first = Array.from({ length: 25 }, open);
    expect(await Promise.all(first.map(echo))).toEqual(first.map(() => 'x'));
    await Promise.all(Array.from({ length: 25 }, open).map(echo));
    expect(await Promise.all(first.map(echo))).toEqual(first.map(() => 'x'));
  });

  it('is probed by the kernel at both ends, and stays open while it is silent', async () => {
    const client = open();
    client.write('x');
    await once(client, 'data');
    // 02 is the timer of keep-alive.
    await expect.poll(() => links().map((link) => link[5]?.slice(0, 2))).toEqual(['02', '02']);
    // Longer than the time to open a tunnel.
    await new Promise((done) => setTimeout(done, 2500));
    client.write('y');
    expect(String((await once(client, 'data'))[0])).toBe('y');
    client.destroy();
  });
});

describe('the request for a tunnel', () => {
  const asks = 'GET /v1/host/engine HTTP/1.1\r\nHost: two\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n';
  const openTls = async (own?: Certificates['client']) => {
    const tls = { ca: certificates.ca, servername: 'localhost', allowHalfOpen: true };
    const socket = connectTls({ host: '127.0.0.1', port, ...tls, cert: own?.certificate, key: own?.key });
    await once(socket, 'secureConnect');
    return socket;
  };

  it.each([
    ['in the same packet', [`${asks}early`]],
    ['in a separate packet', [asks, 'early']],
  ])('may be followed by data %s', async (_name, packets) => {
    const socket = await openTls(certificates.host);
    for (const packet of packets) {
      await new Promise((done) => setTimeout(done, 20));
      socket.write(packet);
    }
    expect(await text(socket.end())).toMatch(/^HTTP\/1.1 101 [^]*\r\n\r\nearly$/);
  });

  it('is rejected without the certificate of a host, even with others of the cluster', async () => {
    const foreign = await ensureCertificates(join(directory, 'others'), { addresses: [] });
    serve = () => expect.unreachable();
    for (const own of [
      undefined,
      foreign.host,
      certificates.client,
      certificates.server,
      certificates.peer,
    ]) {
      const socket = await openTls(own);
      socket.write(asks);
      expect(String((await once(socket, 'data'))[0])).toMatch(/^HTTP\/1.1 403 /);
      socket.destroy();
    }
  });
});

describe('a client gets an answer with the cause and the remedy', () => {
  it.each([
    ['an ordinary request', {}],
    ['a request for an upgrade', { connection: 'Upgrade', upgrade: 'tcp' }],
  ])('if CLUSTER_API is off there, for %s', async (_name, headers) => {
    asked.engineSocket = null;
    const { status, message } = await ask({ headers });
    expect(status).toBe(403);
    expect(message).toMatch(/host two: its setting CLUSTER_API is off.*CLUSTER_API=on/);
  });

  it.each([
    ['has just been switched off', 0, deadPort],
    ['hangs, and has no heartbeat', 1, () => listen(() => undefined)],
    ['hangs, and etcd has not answered yet', null, () => listen(() => undefined)],
  ])('if the host %s, after one wait that is shorter than the 2 s of `docker`', async (_name, ms, start) => {
    unavailableMs = ms;
    peers = [peer('n2', 'two', await start())];
    const agent = new Agent({ keepAlive: true, maxSockets: 1 });
    // These are the requests of `docker ps` (20.10 and 28.2). Each new connection would wait again.
    for (const method of ['HEAD', 'GET', 'HEAD', 'GET'])
      expect((await ask({ agent, method, path: '/_ping' })).connection).toBe('keep-alive');
    const { status, message, connection } = await ask({ agent });
    expect(status).toBe(503);
    expect(message).toMatch(/cannot reach host two at 127.0.0.1:\d+ \(no answer within 1.5 s\): check/);
    // The next request may reach the host.
    expect(connection).toBe('close');
  });

  it('if a host with a heartbeat hangs, however many clients wait for it', async () => {
    const accepted: Socket[] = [];
    peers = [peer('n2', 'two', await listen((socket) => accepted.push(socket)))];
    const answers = Array.from({ length: 100 }, () => ask());
    expect((await answers[0])?.message).toMatch(/host two .*no answer within 10 s/);
    expect((await answers.at(-1))?.message).toMatch(/host two in time.*overloaded/);
    others.at(-1)?.close();
    for (const socket of accepted) socket.destroy();
    for (const { status } of await Promise.all(answers)) expect(status).toBe(503);
  });

  it('if the plugin does not run there', async () => {
    peers = [peer('n2', 'two', await freePort())];
    expect(await ask()).toMatchObject({
      status: 503,
      message: expect.stringMatching(/two.*ECONNREFUSED/) as string,
    });
  });

  it('if the engine does not run there', async () => {
    asked.engineSocket = join(directory, 'missing.sock');
    expect(await ask()).toMatchObject({
      status: 503,
      message: expect.stringMatching(/host two.*start Docker/) as string,
    });
  });

  it('if another host has its address', async () => {
    peers = [peer('n3', 'two')];
    expect(await ask()).toMatchObject({
      status: 503,
      message: expect.stringMatching(/host two: another host has/) as string,
    });
  });
});

describe('the sockets', () => {
  it('belong to this user alone, and do not replace what an earlier process left', () => {
    expect(statSync(join(sockets, 'two.sock')).mode & 0o777).toBe(0o600);
    expect(statSync(sockets).mode & 0o777).toBe(0o700);
  });

  it('appear and disappear with the records, and have different names', async () => {
    peers = [peer('n2', 'one'), peer('a:b', 'db'), peer('n4', 'db')];
    await expect
      .poll(() => readdirSync(sockets))
      .toEqual(['db-a-b.sock', 'db-n4.sock', 'one-n1.sock', 'one-n2.sock']);
    peers = [peer('n2', 'two')];
    await expect.poll(() => readdirSync(sockets)).toEqual(['one.sock', 'two.sock']);
  });

  it('come back if somebody deletes them', async () => {
    rmSync(sockets, { recursive: true });
    await expect.poll(() => existsSync(join(sockets, 'two.sock'))).toBe(true);
    expect(await text(open().end('x'))).toBe('x');
  });
});
