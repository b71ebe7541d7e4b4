/**
 * Tests how a host checks the ports and clocks of other hosts, with real ports on loopback and a real link.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { type Certificates, ensureCertificates } from '../../../src/cluster/certificates/certificates.js';
import { checkNeighbours, type NeighboursDeps } from '../../../src/cluster/neighbours.js';
import type { Ctx } from '../../../src/context.js';
import { createLog } from '../../../src/log.js';
import type { PeerRecord } from '../../../src/cluster/state/records.js';
import { startAuthorityLink } from '../../support/link.js';

const directory = mkdtempSync(join(tmpdir(), 'neighbours-'));
const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let certificates: Certificates;
let others: Certificates;
const servers: Server[] = [];
let joining = new AbortController();

beforeAll(async () => {
  certificates = await ensureCertificates(join(directory, 'ours'), { addresses: [] });
  others = await ensureCertificates(join(directory, 'others'), { addresses: [] });
});

afterEach(() => {
  joining.abort();
  for (const server of servers.splice(0)) server.close();
});

afterAll(() => {
  rmSync(directory, { recursive: true });
});

/**
 * First port of the latest host. Each host needs three ports in a row, and each test process starts at
 * another port.
 */
let next = 21_000 + (process.pid % 300) * 30;

function listen(port: number): Promise<void> {
  const server = createServer((socket) => socket.on('error', () => undefined));
  servers.push(server);
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    server.listen(port, '127.0.0.1', () => {
      resolve();
    });
  });
}

/** A host with a link. `open`: which of its two etcd ports accept connections. */
async function host(more: Partial<PeerRecord> = {}, tls = certificates, open = [0, 1]): Promise<PeerRecord> {
  const port = (next += 3);
  for (const offset of open) await listen(port + offset);
  joining = new AbortController();
  await startAuthorityLink(
    { ...ctx, signal: joining.signal },
    { node: 'n2', port: port + 2, certificates: () => tls },
  );
  return {
    schema: 1,
    node: 'n2',
    hostname: 'two',
    member: '7',
    lost: false,
    leaving: false,
    sharesEngine: false,
    clientUrl: `https://127.0.0.1:${String(port)}`,
    peerUrl: `https://127.0.0.1:${String(port + 1)}`,
    ...more,
  };
}

async function look(peer: PeerRecord, more: Partial<NeighboursDeps> = {}) {
  const link = await startAuthorityLink(ctx, {
    node: 'n1',
    certificates: () => certificates,
    peers: () => [peer],
  });
  const deps = { link, peers: [peer], isAlive: () => true, ...more };
  const [report] = await checkNeighbours(ctx, deps);
  return report!;
}

describe('the check of another host', () => {
  it('reports that its ports answer and its clock is right', async () => {
    const report = await look(await host());
    expect(report).toMatchObject({ node: 'n2', hostname: 'two', address: '127.0.0.1', alive: true });
    expect(report.ports.map(({ purpose, problem }) => [purpose, problem])).toEqual([
      ['etcd', null],
      ['members of etcd', null],
      ['joining', null],
    ]);
    const { aheadMs, withinMs } = report.clock!;
    expect(Math.abs(aheadMs)).toBeLessThanOrEqual(withinMs + 1);
  });

  it('reports a port that refuses connections', async () => {
    const { ports } = await look(await host({}, certificates, [0]));
    expect(ports.map(({ problem }) => problem)).toEqual([null, 'refused', null]);
  });

  it('reports how far its clock is ahead or behind', async () => {
    const peer = await host();
    for (const aheadMs of [7000, -7000]) {
      const { clock } = await look(peer, { now: () => Date.now() - aheadMs });
      expect(Math.abs(clock!.aheadMs - aheadMs)).toBeLessThanOrEqual(clock!.withinMs + 1);
    }
  });

  it('does not check the ports of etcd on a host without a member', async () => {
    const { ports } = await look(await host({ member: null }, certificates, []));
    expect(ports.map(({ purpose }) => purpose)).toEqual(['joining']);
  });

  it("checks only the port of the link with the user's etcd", async () => {
    const { ports, clock } = await look(await host(), { peers: [] });
    expect(ports.map(({ purpose, problem }) => [purpose, problem])).toEqual([['link', null]]);
    expect(clock).not.toBeNull();
  });

  it('ignores the clock of a host in another cluster', async () => {
    expect((await look(await host({}, others))).clock).toBeNull();
  });

  it('times out if a host accepts connections but does not answer', async () => {
    const peer = await host({}, certificates, [0, 1]);
    joining.abort();
    const silent = { ...peer, clientUrl: `https://127.0.0.1:${String((next += 3))}` };
    for (const offset of [0, 1, 2]) await listen(next + offset);
    const report = await look(silent, { timeoutMs: 200, isAlive: () => false });
    expect(report).toMatchObject({ alive: false, clock: null });
  });
});
