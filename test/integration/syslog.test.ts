/** The sender of container logs, with a receiver and a program that stands for the engine. */
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer as createHttp } from 'node:http';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createServer as createTlsServer } from 'node:tls';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { SyslogSender } from '../../src/app/background/syslog.js';
import { ensureCertificates } from '../../src/cluster/certificates/certificates.js';
import { createLog } from '../../src/log.js';
import { imitation, ownContainer } from '../fakes/own-container.js';

const directory = mkdtempSync(join(tmpdir(), 'syslog-'));
const engineSocket = join(directory, 'engine.sock');
const time = (line: number) => new Date(startedAt + 1000 * line).toISOString();
let startedAt: number;
/** All that the container has said. */
let lines: string[];
/** The engine lists these besides `web`. */
let others: object[];
/** IDs of the containers whose logs were requested. */
let read: Set<string>;
let followers: (() => void)[];
let stopping: AbortController;
let running: Promise<void>;
let receiver: Server;
let port: number;
let received: string;
let connections: Socket[];

const frame = (text: string) => {
  const header = Buffer.alloc(8);
  header[0] = 1;
  header.writeUInt32BE(Buffer.byteLength(text), 4);
  return Buffer.concat([header, Buffer.from(text)]);
};
const engine = createHttp((request, response) => {
  const url = new URL(request.url ?? '', 'http://engine');
  const answers: Readonly<Record<string, unknown>> = {
    '/containers/json': [...others, { Id: 'c1', Names: ['/web'], Labels: {} }],
    '/images/plain/json': { Config: { Labels: null } },
    '/images/hiding/json': { Config: { Labels: { 'openebs.syslog': 'off' } } },
    '/containers/c1/json': { State: { Running: true } },
  };
  if (url.pathname in answers) return void response.end(JSON.stringify(answers[url.pathname]));
  response.flushHeaders();
  if (url.pathname === '/events') return;
  read.add(url.pathname.split('/')[2] ?? '');
  let sent = 0;
  const since = Number(url.searchParams.get('since'));
  const more = () => {
    for (const line of lines.slice(sent)) {
      if (Date.parse(line.split(' ')[0]!) / 1000 >= since) response.write(frame(`${line}\n`));
    }
    sent = lines.length;
  };
  more();
  followers.push(more);
});

const say = (text: string) => {
  lines.push(`${time(lines.length)} ${text}`);
  for (const more of followers) more();
};

async function listen(create: (serve: (socket: Socket) => void) => Server = createServer): Promise<void> {
  receiver = create((socket) => {
    connections.push(socket);
    socket.on('error', () => undefined).on('data', (chunk) => (received += String(chunk)));
  }).listen(port, '127.0.0.1');
  await once(receiver, 'listening');
  port = (receiver.address() as AddressInfo).port;
}

function start(isTls = false, ca?: Buffer) {
  stopping = new AbortController();
  const sender = new SyslogSender({
    to: { url: `tcp://127.0.0.1:${String(port)}`, isTls, host: '127.0.0.1', port },
    ca,
    hostname: 'one',
    engineSocket,
    file: join(directory, 'sent.json'),
  });
  const done = sender.run({ log: createLog('silent'), signal: stopping.signal, requestId: 'test' });
  running = done;
  return { sender, stop: () => (stopping.abort(), done) };
}

const texts = () => [...received.matchAll(/web c1 - - ([a-c])/g)].map(([, text]) => text);

beforeEach(async () => {
  [lines, followers, received, connections, port] = [[], [], '', [], 0];
  [others, read] = [[], new Set()];
  // A sender skips the lines from before its start, which can be late on a busy machine.
  startedAt = Date.now() + 3_600_000;
  rmSync(join(directory, 'sent.json'), { force: true });
  await once(engine.listen(engineSocket), 'listening');
  await listen();
});

afterEach(async () => {
  stopping.abort();
  // A sender saves its positions at its end, and the next test would skip its lines because of them.
  await running;
  receiver.close();
  for (const connection of connections) connection.destroy();
  engine.closeAllConnections();
  engine.close();
});

it('sends each line once, also after a restart of the plugin', async () => {
  const first = start();
  await expect.poll(() => followers.length).toBe(1);
  say('a');
  say('b');
  await expect.poll(texts).toEqual(['a', 'b']);
  await first.stop();
  say('c');
  start();
  await expect.poll(texts).toEqual(['a', 'b', 'c']);
  expect(received).toMatch(/^\d+ <14>1 \d{4}-\S+Z one web c1 - - a\d/);
});

it('leaves out the containers of the plugin and those that a user excludes, but none that its image excludes', async () => {
  const Labels = { 'openebs.syslog': 'off' };
  others = [
    { Id: 'own', ...ownContainer('openebs-keeper', { 'openebs.role': 'keeper' }) },
    { Id: 'excluded', ImageID: 'plain', Labels },
    { Id: 'imitation', ...imitation('openebs-keeper', { 'openebs.role': 'keeper' }) },
    { Id: 'inherited', ImageID: 'hiding', Labels },
  ];
  start();
  await expect.poll(() => [...read].toSorted()).toEqual(['c1', 'imitation', 'inherited']);
});

it('sends the first line of a container after a restart, if it was not read before', async () => {
  const first = start();
  await expect.poll(() => followers.length).toBe(1);
  lines.push(`${new Date().toISOString()} a`);
  await expect.poll(() => Date.now()).toBeGreaterThan(Date.now() + 1);
  await first.stop();
  start();
  await expect.poll(texts).toEqual(['a']);
});

it('sends over TLS, but only to a receiver whose certificate is trusted', async () => {
  const { ca, server } = await ensureCertificates(join(directory, 'certificates'), { addresses: [] });
  receiver.close();
  await listen((serve) => createTlsServer({ cert: server.certificate, key: server.key }, serve));
  const distrusting = start(true);
  await expect.poll(() => followers.length).toBe(1);
  say('a');
  await expect.poll(() => distrusting.sender.problem()).toMatch(/certificate.*1 lines wait/);
  await distrusting.stop();
  expect(received).toBe('');
  start(true, ca);
  await expect.poll(texts).toEqual(['a']);
});

it('sends the waiting lines when the receiver is back, and reports that it was away', async () => {
  const { sender } = start();
  await expect.poll(() => followers.length).toBe(1);
  say('a');
  await expect.poll(texts).toEqual(['a']);
  receiver.close();
  for (const connection of connections) connection.destroy();
  await expect.poll(() => sender.problem()).toMatch(/does not answer .*: 0 lines wait/);
  say('b');
  await expect.poll(() => sender.problem()).toMatch(/1 lines wait/);
  await listen();
  await expect.poll(texts).toEqual(['a', 'b']);
  expect(sender.problem()).toBeNull();
});

it('gives up the oldest lines if the receiver is away for long, and counts them', async () => {
  receiver.close();
  const { sender } = start();
  await expect.poll(() => followers.length).toBe(1);
  for (let line = 0; line < 20; line += 1) say('x'.repeat(1e6));
  await expect.poll(() => sender.problem()).toMatch(/16 lines wait, 4 lines of containers are lost/);
  say('a');
  await listen();
  // The pauses between the attempts have grown.
  await expect.poll(texts, { timeout: 40_000 }).toEqual(['a']);
  expect(sender.problem()).toMatch(/^4 lines of containers are lost, because tcp:.* was unavailable$/);
});
