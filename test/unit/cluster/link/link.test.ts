import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';
import { connect, type ConnectionOptions } from 'node:tls';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { type Certificates, ensureCertificates } from '../../../../src/cluster/certificates/certificates.js';
import { Tunnels } from '../../../../src/cluster/engines/tunnels.js';
import { serveJoins } from '../../../../src/cluster/join/server.js';
import { Tokens } from '../../../../src/cluster/join/tokens.js';
import { askHost } from '../../../../src/cluster/link/link.js';
import { createLog } from '../../../../src/log.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { freePort } from '../../../support/free-ports.js';

const directory = mkdtempSync(join(tmpdir(), 'link-'));
const stopping = new AbortController();
const ctx = { log: createLog('silent'), signal: stopping.signal, requestId: 'test' };
let certificates: Certificates;
let port: number;

beforeAll(async () => {
  certificates = await ensureCertificates(join(directory, 'ours'), { addresses: [] });
  port = await freePort();
  const state = createMemoryState();
  await serveJoins(ctx, {
    ...{ node: 'n1', advertise: '127.0.0.1', port: port - 2, state, tokens: new Tokens(state) },
    engineSocket: null,
    tunnels: new Tunnels(),
    certificates: () => certificates,
    membership: { current: { endpoints: [] } },
  });
});

afterAll(() => {
  stopping.abort();
  rmSync(directory, { recursive: true });
});

const at = () => ({ host: '127.0.0.1', port });

it('a host answers another host of its cluster, but no other one', async () => {
  expect(await text(await askHost(ctx, { ...at(), path: '/', certificates }))).toContain('"node":"n1"');
  const { caKey, host } = await ensureCertificates(join(directory, 'others'), { addresses: [] });
  const foreign = { ca: certificates.ca, caKey, host };
  await expect(askHost(ctx, { ...at(), path: '/', certificates: foreign })).rejects.toThrow(
    /HTTP status 403/,
  );
});

it('a client without a certificate is also rejected when it resumes its TLS session', async () => {
  const ask = async (options: ConnectionOptions) => {
    const socket = connect({ ...at(), ca: certificates.ca, servername: 'localhost', ...options });
    let session: Buffer | undefined;
    socket.on('session', (next: Buffer) => (session = next));
    await once(socket, 'secureConnect');
    const isResumed = socket.isSessionReused();
    socket.write('GET /v1/host HTTP/1.1\r\nHost: one\r\nConnection: close\r\n\r\n');
    return { answer: await text(socket), session, isResumed };
  };
  const first = await ask({});
  const second = await ask({ session: first.session });
  expect(second.isResumed).toBe(true);
  for (const { answer } of [first, second]) expect(answer).toMatch(/^HTTP\/1.1 403 /);
});

it('a request and its answer are streams', async () => {
  const { ca, server } = certificates;
  const tls = { ca, cert: server.certificate, key: server.key, requestCert: true };
  const echo = createServer(tls, (request, response) => request.pipe(response)).listen(0, '127.0.0.1');
  await once(echo, 'listening');
  const body = new PassThrough();
  body.write('one');
  const to = { host: '127.0.0.1', port: (echo.address() as AddressInfo).port };
  const answer = await askHost(ctx, { ...to, path: '/', certificates, body });
  expect(String((await once(answer, 'data'))[0])).toBe('one');
  body.end('two');
  expect(await text(answer)).toBe('two');
  echo.close();
});

it('a stranger cannot keep its connection open with a body that never ends', async () => {
  const socket = connect({ ...at(), ca: certificates.ca, servername: 'localhost' });
  await once(socket, 'secureConnect');
  socket.write('POST /unknown HTTP/1.1\r\nHost: one\r\nContent-Length: 999999\r\n\r\n');
  const sending = setInterval(() => socket.write('x'), 100);
  socket.on('error', () => undefined).resume();
  await once(socket, 'close');
  clearInterval(sending);
});
