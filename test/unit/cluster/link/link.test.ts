/**
 * The contract of the link (src/cluster/link/link.ts) with both kinds of trust, over real TLS on loopback.
 */
import { hash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PassThrough, Readable } from 'node:stream';
import { buffer, text } from 'node:stream/consumers';
import { connect, type ConnectionOptions } from 'node:tls';
import { afterAll, afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { z } from 'zod';
import { ensureCertificates } from '../../../../src/cluster/certificates/certificates.js';
import { AuthorityTrust } from '../../../../src/cluster/trust/authority-trust.js';
import { createHostKey, type HostKey, KeyTrust } from '../../../../src/cluster/trust/key-trust.js';
import type { Ctx } from '../../../../src/context.js';
import { AppError } from '../../../../src/errors.js';
import { clockRoute } from '../../../../src/cluster/link/clock.js';
import { HostLink } from '../../../../src/cluster/link/host-link.js';
import type { RequestRoute, Route } from '../../../../src/cluster/link/link.js';
import { Routes } from '../../../../src/cluster/link/routes.js';
import { createPassCheck } from '../../../../src/cluster/link/pass-check.js';
import type { Trust } from '../../../../src/cluster/link/trust.js';
import { createLog } from '../../../../src/log.js';
import { openLink } from '../../../../src/app/startup/open-link.js';
import { parseConfig } from '../../../../src/config/config.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { ChangeListener } from '../../../../src/cluster/state/record-cache.js';
import { records } from '../../../../src/cluster/state/records.js';
import { freePort } from '../../../support/free-ports.js';
import { peerAt } from '../../../support/link.js';
import { stub } from '../../../support/stub.js';

/** Hosts that trust each other. Node `n1` has the name `host-n1`. */
interface Hosts {
  /** Records a host, or changes its port. Returns its trust. */
  add(node: string, port: number): Promise<Trust>;
  /**
   * Returns the trust of a host that recognizes the others, and has other keys than its record or their
   * authority says.
   */
  impostor(node: string): Promise<Trust>;
  /** Makes the others stop to trust this host. */
  expel(node: string): Promise<void>;
}

const directory = mkdtempSync(join(tmpdir(), 'link-'));
const certificatesIn = (name: string) => ensureCertificates(join(directory, name), { addresses: [] });

async function withAuthority(): Promise<Hosts> {
  const [ours, foreign] = [await certificatesIn('ours'), await certificatesIn('foreign')];
  const ports = new Map<string, number>();
  const peers = () => [...ports].map(([node, port]) => peerAt(node, `host-${node}`, port));
  let expelled: string | null = null;
  return {
    add(node, port) {
      ports.set(node, port);
      const certificates = () => (expelled === null || expelled === node ? ours : foreign);
      return Promise.resolve(new AuthorityTrust({ node, peers, certificates }));
    },
    impostor(node) {
      const mixed = { ...foreign, ca: Buffer.concat([ours.ca, foreign.ca]) };
      return Promise.resolve(new AuthorityTrust({ node, peers, certificates: () => mixed }));
    },
    expel(node) {
      // The others replace the authority.
      ports.delete(node);
      expelled = node;
      return Promise.resolve();
    },
  };
}

interface HostsWithKeys extends Hosts {
  /** Writes the record of a host. Without a port, it does not listen. */
  publish(node: string, certificate: string, port: number | null): void;
  trustOf(node: string, own: HostKey): Trust;
}

function withKeys(): HostsWithKeys {
  const values = new Map<string, string>();
  const hostKeys = new Map<string, HostKey>();
  const listeners: ChangeListener[] = [];
  const cache = {
    list: () => [...values].map(([key, value]) => ({ key, value, createRevision: 1, modRevision: 1 })),
    onChange: (listener: ChangeListener) => void listeners.push(listener),
  };
  const announce = (node: string) => {
    for (const listener of listeners) listener([keys.node(node)], new Map());
  };
  const hosts: HostsWithKeys = {
    publish(id, certificate, port) {
      const link = { certificate, address: port === null ? null : { host: '127.0.0.1', port } };
      const about = { address: '', engineVersion: '', pluginVersion: '', pools: {}, labels: {} };
      values.set(
        keys.node(id),
        records.node.encode({ schema: 1, id, hostname: `host-${id}`, link, ...about }),
      );
      announce(id);
    },
    trustOf: (node, own) => new KeyTrust({ node, own, cache: stub(cache) }),
    async add(node, port) {
      const own = hostKeys.get(node) ?? (await createHostKey());
      hostKeys.set(node, own);
      hosts.publish(node, own.certificate, port);
      return hosts.trustOf(node, own);
    },
    impostor: async (node) => hosts.trustOf(node, await createHostKey()),
    expel(node) {
      values.delete(keys.node(node));
      announce(node);
      return Promise.resolve();
    },
  };
  return hosts;
}

const greet: RequestRoute<string, string> = {
  name: 'greet',
  action: 'greet',
  input: z.string(),
  output: z.string(),
};
const copy: Route<string> = { name: 'copy', action: 'copy to', input: z.string() };
const aborted = async ({ signal }: Ctx) => signal.aborted || (await once(signal, 'abort'));

let stopping: AbortController;
let ctx: Ctx;

beforeEach(() => {
  stopping = new AbortController();
  ctx = { log: createLog('silent'), signal: stopping.signal, requestId: 'test' };
});

afterEach(() => {
  stopping.abort();
});

afterAll(() => {
  rmSync(directory, { recursive: true });
});

async function start(node: string, trust: Trust, port: number | null, checkMs?: number): Promise<HostLink> {
  const address = port === null ? null : { host: '127.0.0.1', port };
  const link = new HostLink(ctx, { node, trust, address, ...(checkMs !== undefined && { checkMs }) });
  await link.listen();
  return link;
}

describe.each([
  ['the authority of the cluster', withAuthority],
  ['keys in the records', withKeys],
])('with %s', (_name, createHosts) => {
  let hosts: Hosts;
  let port: number;
  let one: HostLink;
  let two: HostLink;

  async function add(node: string, at: number, checkMs?: number): Promise<HostLink> {
    return start(node, await hosts.add(node, at), at, checkMs);
  }

  beforeEach(async () => {
    hosts = await createHosts();
    one = await add('n1', await freePort());
    port = await freePort();
    two = await add('n2', port);
  });

  describe.each([
    ['another host', 'n1', () => one],
    ['the host itself', 'n2', () => two],
  ])('a call from %s', (_caller, node, caller) => {
    it('gets the answer to a request, whose handler knows the caller', async () => {
      two.serveRequest(ctx, greet, (_ctx, { from, input }) => Promise.resolve(`${input}, ${from}`));
      expect(await caller().request(ctx, 'n2', greet, 'grüezi')).toBe(`grüezi, ${node}`);
    });

    it('gets the progress of a request, and then its answer or its error', async () => {
      const gates = { value: Promise.withResolvers<number[]>(), error: Promise.withResolvers<number[]>() };
      two.serveRequest(ctx, greet, async (_ctx, { input }, reportProgress) => {
        reportProgress(1, 4);
        await gates[input as keyof typeof gates].promise;
        if (input === 'error') throw new AppError('no_space', 'its pool is full');
        return 'done';
      });
      const ask = (outcome: keyof typeof gates) =>
        caller().request(ctx, 'n2', greet, outcome, (...progress) => {
          gates[outcome].resolve(progress);
        });
      expect(await Promise.allSettled([ask('value'), ask('error')])).toMatchObject([
        { value: 'done' },
        { reason: { code: 'no_space' } },
      ]);
      expect(await gates.value.promise).toEqual([1, 4]);
    });

    it('gets the code of an error', async () => {
      const fail = () => Promise.reject(new AppError('no_space', 'its pool is full'));
      two.serveRequest(ctx, greet, fail);
      two.serveStream(ctx, copy, fail);
      two.serveTunnel(ctx, copy, fail);
      const error = { code: 'no_space', message: expect.stringContaining('its pool is full') as string };
      await expect(caller().request(ctx, 'n2', greet, '')).rejects.toMatchObject(error);
      await expect(
        caller().stream(ctx, 'n2', copy, { input: '', body: new PassThrough() }),
      ).rejects.toMatchObject(error);
      await expect(caller().tunnel(ctx, 'n2', copy, '')).rejects.toMatchObject(error);
    });

    it('does not reach the handler with a wrong input, or after its route has ended', async () => {
      const serving = new AbortController();
      two.serveRequest({ ...ctx, signal: serving.signal }, greet, () => expect.unreachable());
      const newer = { ...greet, input: z.number() };
      await expect(caller().request(ctx, 'n2', newer, 1)).rejects.toMatchObject({ code: 'invalid_argument' });
      serving.abort();
      await expect(caller().request(ctx, 'n2', greet, '')).rejects.toMatchObject({ code: 'unavailable' });
    });

    it('sends and receives a stream at the same time', async () => {
      two.serveStream(ctx, copy, (_ctx, { body }) => Promise.resolve(body));
      const body = new PassThrough();
      const answer = await caller().stream(ctx, 'n2', copy, { input: '', body });
      body.write('one');
      await once(answer, 'readable');
      expect(String(answer.read())).toBe('one');
      body.end('two');
      expect(await text(answer)).toBe('two');
    });

    it('gets a tunnel, and its handler learns when it closes', async () => {
      const handler = Promise.withResolvers<Ctx>();
      two.serveTunnel(ctx, copy, (own, { input }) => {
        handler.resolve(own);
        const echo = new PassThrough();
        echo.write(input);
        return Promise.resolve(echo);
      });
      const tunnel = await caller().tunnel(ctx, 'n2', copy, 'first ');
      expect((await handler.promise).signal.aborted).toBe(false);
      expect(await text(tunnel.end('second'))).toBe('first second');
      await aborted(await handler.promise);
    });

    it('aborts the handlers when it is canceled, so that they release what they hold', async () => {
      const [ofRequest, ofStream] = [Promise.withResolvers<Ctx>(), Promise.withResolvers<Ctx>()];
      two.serveRequest(ctx, greet, async (own) => {
        ofRequest.resolve(own);
        await aborted(own);
        throw new AppError('canceled', 'canceled');
      });
      two.serveStream(ctx, copy, (own) => {
        ofStream.resolve(own);
        return Promise.resolve(new PassThrough());
      });
      const calling = new AbortController();
      const limited = { ...ctx, signal: calling.signal };
      const request = caller().request(limited, 'n2', greet, '');
      const answer = text(await caller().stream(limited, 'n2', copy, { input: '', body: new PassThrough() }));
      const handlers = await Promise.all([ofRequest.promise, ofStream.promise]);
      expect(handlers.map(({ signal }) => signal.aborted)).toEqual([false, false]);
      calling.abort();
      await Promise.all([
        expect(request).rejects.toThrow(),
        expect(answer).rejects.toThrow(),
        ...handlers.map(aborted),
      ]);
    });
  });

  describe('a stream to another host', () => {
    it('carries far more than a request', async () => {
      const sent = randomBytes(2 ** 23);
      two.serveStream(ctx, copy, async (_ctx, { body }) =>
        Readable.from([hash('sha256', await buffer(body))]),
      );
      const answer = await one.stream(ctx, 'n2', copy, { input: '', body: Readable.from([sent]) });
      expect(await text(answer)).toBe(hash('sha256', sent));
    });

    it('gets the error of a handler that gives up in the middle of an endless body', async () => {
      two.serveStream(ctx, copy, async (_ctx, { body }) => {
        await once(body, 'data');
        body.destroy();
        throw new AppError('no_space', 'its pool is full');
      });
      const body = new Readable({ read: () => body.push(Buffer.alloc(2 ** 16)) });
      const closed = once(body, 'close');
      await expect(one.stream(ctx, 'n2', copy, { input: '', body })).rejects.toMatchObject({
        code: 'no_space',
        message: 'cannot copy to host host-n2: its pool is full',
      });
      await closed;
    });

    it('never looks complete if its body or its answer breaks', async () => {
      const [received, sentBack] = [Promise.withResolvers<string>(), new PassThrough()];
      const body = new PassThrough();
      two.serveStream(ctx, copy, async (_ctx, call) => {
        if (call.input === 'download') return sentBack;
        received.resolve(text(call.body));
        body.destroy(new Error('the disk has failed'));
        return Readable.from([await received.promise]);
      });
      body.write('half');
      const upload = one.stream(ctx, 'n2', copy, { input: 'upload', body });
      await Promise.all([
        expect(upload).rejects.toThrow('the disk has failed'),
        expect(received.promise).rejects.toThrow(),
      ]);
      const answer = await one.stream(ctx, 'n2', copy, { input: 'download', body: Readable.from([]) });
      sentBack.destroy(new Error('the disk has failed'));
      await expect(text(answer)).rejects.toThrow();
    });
  });

  it('ends the connections of a caller that is lost, and those of one that is no longer trusted', async () => {
    const three = await add('n3', await freePort(), 10);
    const handlers = new Map<string, Ctx>();
    three.serveTunnel(ctx, copy, (own, { from }) => {
      handlers.set(from, own);
      return Promise.resolve(new PassThrough());
    });
    for (const caller of [one, two])
      (await caller.tunnel(ctx, 'n3', copy, '')).on('error', () => undefined).resume();
    // Nothing answers at its address any more, and its connection is silent.
    await hosts.add('n1', await freePort());
    await aborted(handlers.get('n1')!);
    expect(handlers.get('n2')!.signal.aborted).toBe(false);
    await hosts.expel('n2');
    await aborted(handlers.get('n2')!);
    await expect(two.tunnel(ctx, 'n3', copy, '')).rejects.toMatchObject({ code: 'unavailable' });
  });

  it('rejects an impostor as a caller, and sends nothing to one that listens', async () => {
    const at = await freePort();
    await hosts.add('n3', at);
    const impostor = await start('n3', await hosts.impostor('n3'), at);
    for (const link of [two, impostor]) link.serveRequest(ctx, greet, () => Promise.resolve('served'));
    two.serveTunnel(ctx, copy, () => Promise.resolve(new PassThrough()));
    const unknown = /host host-n2: it does not know the caller as a host of its cluster/;
    await expect(impostor.request(ctx, 'n2', greet, '')).rejects.toThrow(unknown);
    await expect(impostor.tunnel(ctx, 'n2', copy, '')).rejects.toThrow(unknown);
    await expect(one.request(ctx, 'n3', greet, '')).rejects.toThrow(
      /cannot reach host host-n3 .*certificate/,
    );
  });

  it('does not let one host answer for another one whose address it has', async () => {
    await hosts.add('n3', port);
    await expect(one.request(ctx, 'n3', clockRoute, undefined)).rejects.toMatchObject({
      code: 'unavailable',
    });
  });

  it('does not call a host unreachable that is only late with its answer', async () => {
    const arrived = Promise.withResolvers<undefined>();
    two.serveRequest(ctx, greet, () => {
      arrived.resolve(undefined);
      return new Promise<string>(() => undefined);
    });
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    onTestFinished(() => void vi.useRealTimers());
    const late = one.request(ctx, 'n2', { ...greet, timeoutMs: 1000 }, '');
    await arrived.promise;
    vi.advanceTimersByTime(1000);
    await expect(late).rejects.toThrow('cannot greet host host-n2: it has got the request');
  });

  it('says that a host is not in the cluster', async () => {
    await expect(one.request(ctx, 'n9', greet, '')).rejects.toThrow(
      'cannot greet host n9: it is not in this cluster',
    );
  });

  it('accepts the pass of a host once, and not that of an impostor', async () => {
    const kindOfCaller = createPassCheck(ctx, { trust: await hosts.add('n2', port), routes: new Routes() });
    const greetingOf = (trust: Trust) =>
      Buffer.from((trust.clientTls('n2').ALPNProtocols as string[]).join());
    const greeting = greetingOf(await hosts.add('n1', port));
    expect(await kindOfCaller(greeting)).toBe('trusted');
    expect(await kindOfCaller(greeting)).toBe('unauthenticated');
    const holder = /openebs-pass\.[^.]+/;
    const forged = String(greetingOf(await hosts.impostor('n1'))).replace(
      holder,
      holder.exec(String(greeting))![0],
    );
    expect(await kindOfCaller(Buffer.from(forged))).toBe('unauthenticated');
  });

  const connectUnauthenticated = (options: ConnectionOptions = {}) =>
    connect({ host: '127.0.0.1', port, rejectUnauthorized: false, ...options });

  it('rejects a client without a certificate, also when it resumes its TLS session', async () => {
    const ask = async (options: ConnectionOptions) => {
      const socket = connectUnauthenticated(options);
      let session: Buffer | undefined;
      socket.on('session', (next: Buffer) => (session = next));
      await once(socket, 'secureConnect');
      const isResumed = socket.isSessionReused();
      socket.write(
        'GET /v1/host/clock HTTP/1.1\r\nHost: one\r\nopenebs-from: n1\r\nConnection: close\r\n\r\n',
      );
      return { answer: await text(socket), session, isResumed };
    };
    const first = await ask({});
    const second = await ask({ session: first.session });
    expect(second.isResumed).toBe(true);
    for (const { answer } of [first, second]) expect(answer).toMatch(/^HTTP\/1.1 403 /);
  });

  it('does not let an unauthenticated caller keep its connection open with a body that never ends', async () => {
    const socket = connectUnauthenticated();
    await once(socket, 'secureConnect');
    socket.write('POST /unknown HTTP/1.1\r\nHost: one\r\nContent-Length: 999999\r\n\r\n');
    const sending = setInterval(() => socket.write('x'), 100);
    await new Promise((resolve) =>
      socket
        .on('error', () => undefined)
        .resume()
        .once('close', resolve),
    );
    clearInterval(sending);
  });

  it.each(['/public', '/unknown'])(
    'does not let a removed host keep an endless POST to %s open',
    async (path) => {
      const at = await freePort();
      const trust = await hosts.add('n3', at);
      const identified = vi.spyOn(trust, 'identify');
      const three = new HostLink(ctx, {
        node: 'n3',
        trust,
        address: { host: '127.0.0.1', port: at },
        requestTimeoutMs: 100,
      });
      three.servePublic(ctx, {
        path: '/public',
        maxBytes: 2 ** 20,
        answer: () => expect.unreachable(),
        passKeys: () => Promise.resolve(new Map()),
      });
      await three.listen();
      const socket = connect({ host: '127.0.0.1', port: at, ...(await hosts.add('n1', 1)).clientTls('n3') });
      const closed = new Promise((resolve) =>
        socket
          .on('error', () => undefined)
          .resume()
          .once('close', resolve),
      );
      // The waiting room ends its limits when it recognizes a host.
      await vi.waitFor(() => {
        expect(identified).toHaveReturnedWith(expect.any(String));
      }, 20_000);
      socket.write(
        `POST ${path} HTTP/1.1\r\nHost: three\r\nopenebs-from: n1\r\nContent-Length: 999999\r\n\r\n`,
      );
      // An unknown path is refused at once, while its sender is still a host.
      if (path === '/unknown') await once(socket, 'data');
      await hosts.expel('n1');
      const sending = setInterval(() => socket.write('x'), 20);
      await closed;
      clearInterval(sending);
    },
  );
});

describe("with the user's etcd", () => {
  let hosts: HostsWithKeys;
  let two: HostLink;

  beforeEach(async () => {
    hosts = withKeys();
    const port = await freePort();
    two = await start('n2', await hosts.add('n2', port), port);
    two.serveRequest(ctx, greet, (_ctx, { from }) => Promise.resolve(from));
  });

  it('a host that does not listen can call others, and they learn why they cannot call it', async () => {
    const own = await createHostKey();
    hosts.publish('n1', own.certificate, null);
    const one = await start('n1', hosts.trustOf('n1', own), null);
    expect(await one.request(ctx, 'n2', greet, '')).toBe('n1');
    await expect(two.request(ctx, 'n1', greet, '')).rejects.toThrow(
      /host host-n1: it has no address .*TARGET_ADDRESS/,
    );
  });

  it('a host cannot pose as another one', async () => {
    await hosts.add('n3', 1);
    const posing = await start('n3', await hosts.add('n1', 1), null);
    expect(await posing.request(ctx, 'n2', greet, '')).toBe('n1');
  });

  it('the key of a restarted plugin replaces its former one, and a damaged record of another host does no harm', async () => {
    const before = await start('n1', await hosts.add('n1', 1), null);
    expect(await before.request(ctx, 'n2', greet, '')).toBe('n1');
    const own = await createHostKey();
    hosts.publish('n1', own.certificate, null);
    hosts.publish('n3', 'damaged', null);
    await expect(before.request(ctx, 'n2', greet, '')).rejects.toThrow('it does not know the caller');
    expect(await (await start('n1', hosts.trustOf('n1', own), null)).request(ctx, 'n2', greet, '')).toBe(
      'n1',
    );
  });

  it('a host has an address only if TARGET_ADDRESS is one that others can reach, and publishes no secret', async () => {
    const cache = { list: () => [], onChange: () => undefined };
    const recordWith = async (settings: Record<string, string>) =>
      (await openLink(ctx, { node: 'n1', config: parseConfig(settings), cache: stub(cache), cluster: null }))
        .linkRecord;
    const external = { ETCD_ENDPOINTS: 'http://10.0.0.9:2379' };
    expect(await recordWith({ ...external, TARGET_ADDRESS: '10.0.0.1' })).toEqual({
      address: { host: '10.0.0.1', port: 23_792 },
      certificate: expect.stringMatching(
        /^-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----\n$/,
      ) as string,
    });
    expect(await recordWith(external)).toMatchObject({ address: null });
    expect(await recordWith({ CLUSTER: 'none', TARGET_ADDRESS: '10.0.0.1' })).toBeNull();
  });
});
