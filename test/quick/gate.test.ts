/** The gate of the image in front of a real etcd. campaign/cluster/strangers.test.ts floods it on real hosts. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { request } from 'node:https';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { type Certificates, ensureCertificates } from '../../src/cluster/certificates/certificates.js';
import { callHttp } from '../../src/lib/http-call.js';
import { filesIn, startEtcd, type TestEtcd } from '../support/etcd.js';
import { waitFor } from '../support/exec.js';
import { type Attack, garbage, silent, tlsAttacks } from '../support/flood.js';

const GATE = join(import.meta.dirname, '../../build/image/usr/local/lib/openebs/openebs-gate');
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
  gate = spawn(GATE, [callers, host, String(etcd.port)], { stdio: 'inherit' });
  await waitFor('the gate listens', () => Promise.all(open(silent, 1).map(connected)).catch(() => false));
});

afterAll(async () => {
  for (const socket of opened) socket.destroy();
  gate.kill();
  await etcd[Symbol.asyncDispose]();
  rmSync(directory, { recursive: true });
});

function open(attack: Attack, count: number): Socket[] {
  const sockets = Array.from({ length: count }, () => attack({ host, port: etcd.port }));
  opened.push(...sockets);
  return sockets.map((socket) => socket.on('error', () => undefined).resume());
}

const connected = (socket: Socket) => once(socket, 'connect');
const closed = (socket: Socket) => new Promise((resolve) => socket.once('close', resolve));
const expectedCallers = () => readFileSync(callers).filter((flag) => flag !== 0).length;

async function ask(path: string, body: object): Promise<string> {
  const { ca, client } = certificates;
  const tls = { ca, cert: client.certificate, key: client.key, servername: 'localhost', agent: false };
  const options = { ...tls, host, port: etcd.port, method: 'POST', path: `/v3/kv/${path}` };
  return (await callHttp(request, options, { body: JSON.stringify(body), maxBytes: 2 ** 22 })).text;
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

it('keeps a limited number of strangers, and lets a client through from their address', async () => {
  await Promise.all(open(silent, 600).map(connected));
  await Promise.all(open(garbage, 400).map(connected));
  await waitFor('the oldest have left', () => opened.filter(({ destroyed }) => !destroyed).length <= 512, {
    timeoutMs: 10_000,
  });
  expect(await ask('put', { key: 'Yg==' })).toContain('revision');
  expect(opened.filter(({ destroyed }) => !destroyed).length).toBeGreaterThan(100);
});
