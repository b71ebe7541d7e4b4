/**
 * The gate, with sanitizers, in front of a real etcd. campaign/cluster/unauthenticated.test.ts floods it on
 * real hosts.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { request } from 'node:https';
import { connect, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { connect as connectTls } from 'node:tls';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { type Certificates, ensureCertificates } from '../../src/cluster/certificates/certificates.js';
import { callHttp } from '../../src/lib/http-call.js';
import { filesIn, startEtcd, type TestEtcd } from '../support/etcd.js';
import { waitFor } from '../support/exec.js';
import { type Attack, garbage, silent, tlsAttacks } from '../support/flood.js';
import { provideProgram } from '../support/sanitizers.js';

const host = '127.0.0.2';
const directory = mkdtempSync(join(tmpdir(), 'gate-'));
const callers = join(directory, 'callers');
const opened: Socket[] = [];
let certificates: Certificates;
let etcd: TestEtcd;
let gate: ChildProcess;

beforeAll(async () => {
  certificates = await ensureCertificates(directory, { addresses: [] });
  etcd = await startEtcd({ tls: filesIn(directory, 'server') });
  await provideProgram('openebs-gate', directory);
  gate = spawn(join(directory, 'openebs-gate'), [callers, host, String(etcd.port)], { stdio: 'inherit' });
  await waitFor('the gate listens', () => Promise.all(open(silent, 1).map(connected)).catch(() => false));
});

afterAll(async () => {
  for (const socket of opened) socket.destroy();
  gate.kill();
  await etcd[Symbol.asyncDispose]();
  rmSync(directory, { recursive: true });
});

function open(attack: Attack, count: number, localAddress?: string): Socket[] {
  const sockets = Array.from({ length: count }, () => attack({ host, port: etcd.port, localAddress }));
  opened.push(...sockets);
  return sockets.map((socket) => socket.on('error', () => undefined).resume());
}

const connected = (socket: Socket) => once(socket, 'connect');
const closed = (socket: Socket) => new Promise((resolve) => socket.once('close', resolve));
const expectedCallers = () => readFileSync(callers).filter((flag) => flag !== 0).length;

function credentials() {
  const { ca, client } = certificates;
  return { ca, cert: client.certificate, key: client.key, servername: 'localhost' };
}

async function ask(path: string, body: object): Promise<string> {
  const options = {
    ...credentials(),
    agent: false,
    host,
    port: etcd.port,
    method: 'POST',
    path: `/v3/kv/${path}`,
  };
  return (await callHttp(request, options, { body: JSON.stringify(body), maxBytes: 2 ** 22 })).text;
}

/** The start of a TLS record with a ClientHello of 64 KiB, of which etcd waits for the rest. */
function helloOf(recordBytes: number): Buffer {
  const hello = Buffer.alloc(5 + recordBytes);
  hello.set([22, 3, 1, recordBytes >> 8, recordBytes & 255, 1, 0, 255, 255]);
  return hello;
}

function sending(bytes: Buffer): Attack {
  return (victim) => {
    const socket = connect({ ...victim, noDelay: true });
    socket.write(bytes);
    return socket;
  };
}

it('tells a valid certificate from a failed handshake, and changes no byte', async () => {
  const attacks = [tlsAttacks.handshake, tlsAttacks.pipelined, tlsAttacks.endless, garbage];
  await Promise.all(attacks.flatMap((attack) => open(attack, 1)).map(closed));
  expect(expectedCallers()).toBe(0);
  const value = Buffer.alloc(2 ** 20, 'no two chunks begin alike').toString('base64');
  await ask('put', { key: 'YQ==', value });
  expect((await ask('range', { key: 'YQ==' })).includes(value)).toBe(true);
  expect(expectedCallers()).toBe(1);
});

it.each([
  ['in its greeting', helloOf(2000).subarray(0, 9)],
  ['after its greeting', Buffer.concat([helloOf(100), Buffer.from([22, 3, 1, 64, 0])])],
])('ends a connection that sends single bytes %s', async (_when, start) => {
  const socket = open(sending(start), 1)[0]!;
  for (let left = 1000; left > 0 && !socket.destroyed; left--) {
    socket.write('x');
    await delay(1);
  }
  expect(socket.destroyed).toBe(true);
});

it('keeps a limited number of unauthenticated callers, and lets a client through from their address', async () => {
  await Promise.all(open(silent, 600).map(connected));
  await Promise.all(open(garbage, 400).map(connected));
  await waitFor('the oldest have left', () => opened.filter(({ destroyed }) => !destroyed).length <= 512);
  expect(await ask('put', { key: 'Yg==' })).toContain('revision');
  expect(opened.filter(({ destroyed }) => !destroyed).length).toBeGreaterThan(100);
});

it('lets a new kind of client through while an unauthenticated caller at another address varies his greeting', async () => {
  // Their greeting has another length than that of `ask`, so the gate does not expect it.
  const asPeer: Attack = (victim) => {
    const socket = connectTls({ ...victim, ...credentials(), ALPNProtocols: ['http/1.1', 'x'.repeat(200)] });
    socket.write('GET /version HTTP/1.1\r\nHost: x\r\n\r\n');
    return socket;
  };
  let length = 10;
  const vary = () => open((victim) => sending(helloOf(length++))(victim), 5, '127.0.0.3');
  while (length < 150) await Promise.all(vary().map(connected));
  const flooding = setInterval(vary, 50);
  onTestFinished(() => {
    clearInterval(flooding);
  });
  const answered = (socket: Socket) => Promise.race([once(socket, 'data'), closed(socket)]);
  const answers = await Promise.all(open(asPeer, 2, '127.0.0.4').map(answered));
  for (const answer of answers) expect(String(answer)).toMatch(/^HTTP\/1.1 200 /);
});

it('makes room at the cost of the address with the most connections', async () => {
  const [early] = open(silent, 1, '127.0.0.5');
  await connected(early!);
  const crowd = open(silent, 600, '127.0.0.6');
  await closed(crowd[0]!);
  expect(early!.destroyed).toBe(false);
});
