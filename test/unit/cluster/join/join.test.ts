import { hash, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { afterAll, afterEach, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { type Certificates, ensureCertificates } from '../../../../src/cluster/certificates/certificates.js';
import type { Address } from '../../../../src/cluster/link/link.js';
import { askToJoin, type Joining } from '../../../../src/cluster/join/client.js';
import { acceptJoins } from '../../../../src/cluster/join/accept.js';
import { Tokens } from '../../../../src/cluster/join/tokens.js';
import type { JoinToken } from '../../../../src/cluster/join/token-text.js';
import type { Ctx } from '../../../../src/context.js';
import type { AppError } from '../../../../src/errors.js';
import { connectStreams } from '../../../../src/lib/connect-streams.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { records } from '../../../../src/cluster/state/records.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { waitFor } from '../../../support/exec.js';
import { freePort } from '../../../support/free-ports.js';
import { startAuthorityLink } from '../../../support/link.js';
import { MEMORY_DIRECTORY } from '../../../support/memory-directory.js';
import { furtherTest } from '../../../support/exhaustive.js';

const directory = mkdtempSync(join(MEMORY_DIRECTORY, 'join-'));
let stopping: AbortController;
let ctx: Ctx;
let state: State;
let tokens: Tokens;
let now: number;
let certificates: Certificates;
let port: number;
let answered: number;

beforeEach(async () => {
  stopping = new AbortController();
  ctx = { log: createLog('silent'), signal: stopping.signal, requestId: 'test' };
  state = createMemoryState();
  now = Date.UTC(2026, 0, 1);
  answered = 0;
  tokens = new Tokens(state, () => now);
  certificates = await ensureCertificates(join(directory, 'cluster'), { addresses: [] });
  const cluster = { schema: 1, id: 'c1', createdAt: '', incarnation: 3 } as const;
  const then = [{ put: keys.cluster, value: records.cluster.encode(cluster) }];
  await state.transact(ctx, { if: [], then });
  port = await freePort();
  await start();
});

async function start(): Promise<void> {
  const link = await startAuthorityLink(ctx, { node: 'n1', port, certificates: () => certificates });
  acceptJoins(ctx, link, {
    state,
    tokens,
    certificates: () => certificates,
    membership() {
      answered += 1;
      return { endpoints: ['https://10.0.0.1:23790'] };
    },
  });
}

afterEach(async () => {
  stopping.abort();
  await state.close();
});

async function newToken(hosts?: number): Promise<JoinToken> {
  const { record, secret } = await tokens.create(ctx, { hosts });
  const authority = hash('sha256', new X509Certificate(certificates.ca).raw);
  return { addresses: [], authority, id: record.id, secret };
}

const here = (): Address => ({ host: '127.0.0.1', port });

function ask(token: JoinToken, more: Partial<Joining> = {}, candidates: readonly Address[] = [here()]) {
  const joining = { token, node: 'n2', hostname: 'two', advertise: '10.0.0.2', port: 23_790, ...more };
  const attempt = `a secret known only to host ${joining.node}`;
  return askToJoin(ctx, candidates, { ...joining, attempt });
}

function listens(): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect({ host: '127.0.0.1', port });
    socket.once('connect', () => {
      socket.destroy();
      resolve(true);
    });
    socket.once('error', () => {
      resolve(false);
    });
  });
}

async function addPeer(node: string, address: string, alive: boolean): Promise<void> {
  const value = records.peer.encode({
    schema: 1,
    node,
    hostname: `host of ${node}`,
    peerUrl: `https://${address}:23791`,
    clientUrl: `https://${address}:23790`,
    member: null,
    lost: false,
    leaving: false,
    sharesEngine: false,
  });
  const sign = records.alive.encode({ schema: 1, node, since: '', boot: '', addresses: [] });
  const then = [{ put: keys.peer(node), value }, ...(alive ? [{ put: keys.alive(node), value: sign }] : [])];
  await state.transact(ctx, { if: [], then });
}

describe('hosts that join at the same time', () => {
  const withVolume = (number: number): Partial<Joining> => ({
    node: `n${String(number)}`,
    advertise: `10.0.0.${String(number)}`,
    brought: {
      volumes: [{ id: `v${String(number)}`, name: 'db', pool: 'default', generation: 1 }],
      settings: [],
    },
  });

  it('come one after the other if they bring names', async () => {
    const token = await newToken(2);
    const answers = await Promise.allSettled([ask(token, withVolume(2)), ask(token, withVolume(3))]);
    expect(answers.map(({ status }) => status).toSorted()).toEqual(['fulfilled', 'rejected']);
    const [first, second] = answers[0].status === 'fulfilled' ? [2, 3] : [3, 2];
    await expect(ask(token, withVolume(second))).rejects.toThrow(/host two is joining.*repeat the command/);
    await ask(token, withVolume(first));
    await addPeer(`n${String(first)}`, `10.0.0.${String(first)}`, true);
    await expect(ask(token, withVolume(second))).resolves.toMatchObject({ cluster: 'c1' });
  });

  it('do not wait if they bring none', async () => {
    const token = await newToken(2);
    await ask(token, withVolume(2));
    const brought = { volumes: [], settings: [{ key: keys.notification('ntfy'), identity: '' }] };
    await expect(ask(token, { ...withVolume(3), brought })).resolves.toMatchObject({ cluster: 'c1' });
  });
});

describe('a host that asks to join', () => {
  it('gets the ID, authority and addresses of the cluster, and counts towards the limit of its token', async () => {
    const token = await newToken(2);
    const joined = await ask(token);
    expect(joined).toMatchObject({
      cluster: 'c1',
      incarnation: 3,
      advertise: '10.0.0.2',
      endpoints: ['https://10.0.0.1:23790'],
    });
    expect(joined.authority).toBe(certificates.ca.toString());
    await ask(token, { node: 'n3', advertise: '10.0.0.3' });
    expect(await tokens.list(ctx)).toMatchObject([{ id: token.id, joined: 2 }]);
    await expect(ask(token, { node: 'n4', advertise: '10.0.0.4' })).rejects.toThrow(
      /is valid for 2 hosts, which have joined/,
    );
  });

  furtherTest('waits as long as a full backlog of the other host takes', async () => {
    const delaysMs = [4500];
    const busy = { host: '127.0.0.1', port: await freePort() };
    const backlog = createServer({ pauseOnConnect: true }, (socket) => {
      setTimeout(() => {
        connectStreams(socket, connect(here()));
      }, delaysMs.shift() ?? 0);
    });
    onTestFinished(() => void backlog.close());
    await once(backlog.listen(busy), 'listening');
    expect(await ask(await newToken(), {}, [busy])).toMatchObject({ cluster: 'c1' });
  });

  it('is the only one that can join with a token for one host', async () => {
    const token = await newToken();
    const asked = Array.from({ length: 5 }, (_, index) =>
      ask(token, { node: `m${String(index)}`, advertise: `10.0.1.${String(index)}` }).then(
        () => 'joined',
        (reason: unknown) => (reason as AppError).code,
      ),
    );
    expect((await Promise.all(asked)).toSorted()).toEqual([...Array<string>(4).fill('conflict'), 'joined']);
  });

  it('counts only once towards the limit of its token if it retries, and not at all if it is rejected', async () => {
    const { record, secret } = await tokens.create(ctx);
    await addPeer('n2', '10.0.0.9', true);
    await expect(ask({ ...(await newToken()), id: record.id, secret })).rejects.toThrow(/Cloned/);
    await tokens.use(ctx, record.id, 'one');
    await tokens.use(ctx, record.id, 'one');
    await expect(tokens.use(ctx, record.id, 'another')).rejects.toMatchObject({ code: 'conflict' });
  });

  it('sends no secret to a host with another certificate authority', async () => {
    const token = await newToken(2);
    const other = await ensureCertificates(join(directory, 'other'), { addresses: [] });
    const wrong = { ...token, authority: hash('sha256', new X509Certificate(other.ca).raw) };
    await ask(token);
    await expect(ask(wrong)).rejects.toThrow(
      /the certificate authority of that host is not the one in the token/,
    );
    expect(answered).toBe(1);
    expect(await tokens.list(ctx)).toMatchObject([{ joined: 1 }]);
  });

  it('sees the new authority after a rotation, without a restart of the server', async () => {
    await ask(await newToken());
    certificates = await ensureCertificates(join(directory, 'next'), { addresses: [] });
    await expect(ask(await newToken())).resolves.toMatchObject({ authority: certificates.ca.toString() });
  });

  it('joins through the first host that answers', async () => {
    const token = await newToken(2);
    await ask(token);
    const nobody = { host: '127.0.0.1', port: await freePort() };
    await expect(ask(token, {}, [nobody, here()])).resolves.toMatchObject({ cluster: 'c1' });
    await expect(ask(token, {}, [nobody, nobody])).rejects.toThrow(
      /could not join through any host of the cluster .*ECONNREFUSED/,
    );
    await expect(ask(token, {}, [])).rejects.toThrow(/found no host of the cluster/);
  });

  it.each([
    ['revoked', (token: JoinToken) => tokens.revoke(ctx, token.id), /unknown join token/],
    [
      'expired',
      () => Promise.resolve((now += 3_600_000)),
      /expired at 2026-01-01T01:00:00.000Z \(time on the host that checked the token: 2026-01-01T01:00/,
    ],
  ])('is rejected with a token that is %s', async (_name, spoil, why) => {
    const token = await newToken();
    await spoil(token);
    await expect(ask(token)).rejects.toThrow(why);
    expect(answered).toBe(0);
  });

  it('gets the same answer for a wrong secret and an unknown token, and does not block others', async () => {
    const token = await newToken();
    const failures = [];
    for (let tries = 0; tries < 20; tries++) {
      const wrong = tries % 2 === 0 ? { ...token, secret: 'x'.repeat(32) } : { ...token, id: 'aaaaaaaa' };
      failures.push(await ask(wrong).then(() => 'joined', String));
    }
    expect(new Set(failures).size).toBe(1);
    expect(failures[0]).toContain('unknown join token');
    await expect(ask(token)).resolves.toMatchObject({ cluster: 'c1' });
  });

  it('is rejected if a node with the same ID is alive, as with cloned machines', async () => {
    await addPeer('n2', '10.0.0.9', true);
    await expect(ask(await newToken())).rejects.toThrow(
      /host of n2 of the cluster is alive and has the same node ID n2 as the new host. Cloned/,
    );
    await addPeer('n4', '10.0.0.4', false);
    await expect(ask(await newToken(), { node: 'n4' })).resolves.toMatchObject({ cluster: 'c1' });
  });

  it('is rejected if another host that is alive has the same address', async () => {
    await addPeer('n9', '10.0.0.2', true);
    await expect(ask(await newToken())).rejects.toThrow(
      /host of n9 of the cluster already uses the address 10.0.0.2/,
    );
  });

  it('can retry after it has joined, if the answer was lost', async () => {
    await addPeer('n2', '10.0.0.2', true);
    await expect(ask(await newToken())).resolves.toMatchObject({ cluster: 'c1' });
  });

  it('cannot advertise a loopback address or a host name', async () => {
    const token = await newToken();
    await expect(ask(token, { advertise: null })).rejects.toThrow(
      /over loopback, .*: give that address with --advertise/,
    );
    await expect(ask(token, { advertise: 'two.example' })).rejects.toThrow(
      '"two.example" cannot be advertised: give an IP address',
    );
  });
});

it('the join server does not listen if it is stopped while it starts', async () => {
  stopping.abort();
  await waitFor('the port is free', async () => !(await listens()));
  stopping = new AbortController();
  ctx = { ...ctx, signal: stopping.signal };
  const starting = start();
  stopping.abort();
  await starting;
  await waitFor('the port is free again', async () => !(await listens()));
});

it('a join token cannot be created with an invalid lifetime or number of hosts', async () => {
  await expect(tokens.create(ctx, { ttlMs: 59_999 })).rejects.toMatchObject({ code: 'invalid_argument' });
  await expect(tokens.create(ctx, { ttlMs: 7 * 24 * 3_600_000 + 1 })).rejects.toMatchObject({
    code: 'invalid_argument',
  });
  for (const hosts of [0, 101, 1.5])
    await expect(tokens.create(ctx, { hosts })).rejects.toMatchObject({ code: 'invalid_argument' });
  await expect(tokens.revoke(ctx, 'none')).rejects.toMatchObject({ code: 'not_found' });
  expect(JSON.stringify(await state.range(ctx, '/'))).not.toContain((await newToken()).secret);
});

afterAll(() => {
  rmSync(directory, { recursive: true, force: true });
});

it('a host with a public address joins only if the user trusts the network', async () => {
  const token = await newToken();
  const advertise = '203.0.113.7';
  await expect(ask(token, { advertise })).rejects.toThrow('not a private address');
  expect(answered).toBe(0);
  expect(await ask(token, { advertise, isNetworkTrusted: true })).toMatchObject({ advertise });
});
