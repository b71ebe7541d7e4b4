/**
 * What callers without credentials cost the port for joins, and that hosts and holders of tokens get through
 * meanwhile.
 */
import { hash, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { connect, type ConnectionOptions } from 'node:tls';
import { afterAll, afterEach, beforeAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { type Certificates, ensureCertificates } from '../../../../src/cluster/certificates/certificates.js';
import { askToJoin } from '../../../../src/cluster/join/client.js';
import { acceptJoins } from '../../../../src/cluster/join/accept.js';
import { createPassCheck } from '../../../../src/cluster/link/pass-check.js';
import { Tokens } from '../../../../src/cluster/join/tokens.js';
import { HOST_PASS, withPass } from '../../../../src/cluster/link/pass.js';
import type { Ctx } from '../../../../src/context.js';
import { MAX_GUESTS, ADMISSIONS_AT_ONCE } from '../../../../src/lib/waiting-room.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { type Attack, silent, tlsAttacks } from '../../../support/flood.js';
import { freePort } from '../../../support/free-ports.js';
import { peerAt, startAuthorityLink } from '../../../support/link.js';
import { serveEngine } from '../../../../src/cluster/engines/own-engine.js';
import { AuthorityTrust } from '../../../../src/cluster/trust/authority-trust.js';
import { clockRoute } from '../../../../src/cluster/link/clock.js';
import type { HostLink } from '../../../../src/cluster/link/host-link.js';

const directory = mkdtempSync(join(tmpdir(), 'unauthenticated-'));
const engineSocket = join(directory, 'docker.sock');
let certificates: Certificates;
let stopping: AbortController;
let ctx: Ctx;
let tokens: Tokens;
let at: { host: string; port: number };
let link: HostLink;
let opened: Socket[];

beforeAll(async () => {
  certificates = await ensureCertificates(directory, { addresses: [] });
});

beforeEach(async () => {
  // The clock of the waiting room stands still, so an admission never comes back by itself.
  vi.useFakeTimers({ toFake: ['performance'] });
  stopping = new AbortController();
  ctx = { log: createLog('silent'), signal: stopping.signal, requestId: 'test' };
  const state = createMemoryState();
  const value = records.cluster.encode({ schema: 1, id: 'c1', createdAt: '' });
  await state.transact(ctx, { if: [], then: [{ put: keys.cluster, value }] });
  tokens = new Tokens(state);
  at = { host: '127.0.0.1', port: await freePort() };
  opened = [];
  link = await startAuthorityLink(ctx, { node: 'n1', port: at.port, certificates: () => certificates });
  const membership = () => ({ endpoints: ['https://10.0.0.1:23790'] });
  acceptJoins(ctx, link, { state, tokens, certificates: () => certificates, membership });
  serveEngine(ctx, link, { engineSocket });
});

afterEach(() => {
  stopping.abort();
  for (const socket of opened) socket.destroy();
  vi.useRealTimers();
});

afterAll(() => {
  rmSync(directory, { recursive: true });
});

function open(attack: Attack, count = 1): Socket[] {
  const sockets = Array.from({ length: count }, () => attack(at).on('error', () => undefined));
  opened.push(...sockets);
  return sockets.map((socket) => socket.resume());
}

const closed = (socket: Socket) => new Promise((resolve) => socket.once('close', resolve));

function connectAsHost(more: ConnectionOptions = {}) {
  const { ca, host } = certificates;
  const tls = { ca, cert: host.certificate, key: host.key, servername: 'localhost', allowHalfOpen: true };
  return connect({ ...at, ...tls, ...more });
}

it('handles one request of a connection, and warns once about all of them', async () => {
  const [warn, debug] = [vi.spyOn(ctx.log, 'warn'), vi.spyOn(ctx.log, 'debug')];
  await Promise.all(open(tlsAttacks.pipelined, 3).map(closed));
  expect(warn.mock.calls.length).toBe(1);
  expect(debug.mock.calls.length).toBe(2);
});

it('keeps a limited number of silent connections', async () => {
  // In groups, because the kernel would drop what exceeds the backlog of the port.
  while (opened.length <= MAX_GUESTS) await Promise.all(open(silent, 205).map((one) => once(one, 'connect')));
  await expect.poll(() => opened.filter(({ destroyed }) => !destroyed).length).toBe(MAX_GUESTS);
});

it('lets hosts and holders of tokens through from the address of unauthenticated callers that have used up all admissions', async () => {
  let handshakes = 0;
  const usedUp = Promise.withResolvers<null>();
  for (const socket of open(tlsAttacks.unfinished, ADMISSIONS_AT_ONCE + 20))
    socket.once('secureConnect', () => {
      handshakes += 1;
      if (handshakes === ADMISSIONS_AT_ONCE) usedUp.resolve(null);
    });
  await usedUp.promise;

  const peers = () => [peerAt('n1', 'one', at.port)];
  const other = await startAuthorityLink(ctx, { node: 'n3', certificates: () => certificates, peers });
  expect(await other.request(ctx, 'n1', clockRoute, undefined)).toBeGreaterThan(0);
  const { record, secret } = await tokens.create(ctx);
  const authority = hash('sha256', new X509Certificate(certificates.ca).raw);
  const token = { addresses: [], authority, id: record.id, secret };
  const host = { node: 'n2', hostname: 'two', advertise: '10.0.0.2', port: 23_790, attempt: 'a'.repeat(20) };
  expect(await askToJoin(ctx, [at], { token, ...host })).toMatchObject({ cluster: 'c1' });
  expect(handshakes).toBe(ADMISSIONS_AT_ONCE);
});

it('does not count the admissions of a host without a pass', async () => {
  for (let left = ADMISSIONS_AT_ONCE + 1; left > 0; left--) {
    const socket = connectAsHost();
    socket.write('GET /v1/host/clock HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n');
    expect(await text(socket)).toMatch(/^HTTP\/1.1 200 /);
  }
});

it('gives a host without a pass a tunnel without limits, whose directions end one after the other', async () => {
  const engine = createServer({ allowHalfOpen: true }, (socket) => socket.pipe(socket)).listen(engineSocket);
  onTestFinished(() => void engine.close());
  const sent = 'x'.repeat(2 ** 20);
  const socket = connectAsHost();
  socket.end(`GET /v1/host/engine HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n${sent}`);
  expect((await text(socket)).split('\r\n\r\n')[1]).toHaveLength(sent.length);
});

it('accepts a pass once, and only with the right key of a token that is valid', async () => {
  const trust = new AuthorityTrust({ node: 'n1', certificates: () => certificates, peers: () => [] });
  const kindOfCaller = createPassCheck(ctx, { trust, routes: link });
  const greeting = (holder: string, key: string) => Buffer.from(withPass(holder, key).ALPNProtocols.join());
  const ofHost = greeting(HOST_PASS, certificates.caKey.toString());
  expect(await kindOfCaller(ofHost)).toBe('trusted');
  expect(await kindOfCaller(ofHost)).toBe('unauthenticated');
  const { record } = await tokens.create(ctx);
  expect(await kindOfCaller(greeting(HOST_PASS, record.secretSum))).toBe('unauthenticated');
  expect(await kindOfCaller(greeting(record.id, record.secretSum))).toBe('invited');
  await tokens.revoke(ctx, record.id);
  const read = vi.spyOn(tokens, 'secretSums');
  const many = Array.from({ length: 100 }, () => kindOfCaller(greeting(record.id, record.secretSum)));
  expect(new Set(await Promise.all(many))).toEqual(new Set(['unauthenticated']));
  expect(read).toHaveBeenCalledOnce();
});
