import { randomBytes, randomInt } from 'node:crypto';
import { createSocket, type Socket } from 'node:dgram';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import {
  createBoundedDiscovery,
  type Discovery,
  formatAddress,
} from '../../../../src/cluster/discovery/discovery.js';
import {
  announce as announceHost,
  createMulticastSearch,
  neighboursOn,
  ownNetworks,
} from '../../../../src/cluster/discovery/multicast.js';
import {
  clusterDigest,
  DATAGRAM_BYTES,
  decodeDatagram,
  encode,
} from '../../../../src/cluster/discovery/datagram.js';
import type { Ctx } from '../../../../src/context.js';
import { createLog } from '../../../../src/log.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const self = { host: '10.0.0.1', port: 23_792 };
/** As in /proc/net/udp, where the address of a group 239.x.x.x ends with EF. */
const hexOf = (port: number) => port.toString(16).toUpperCase();

describe('discovery by multicast', () => {
  let group: { group: string; port: number };
  let fingerprint: string;
  let announced: AbortController;
  const sockets: Socket[] = [];

  beforeEach(() => {
    group = { group: `239.255.1.${String(randomInt(1, 255))}`, port: randomInt(20_000, 30_000) };
    fingerprint = randomBytes(32).toString('hex');
    announced = new AbortController();
  });
  afterEach(() => {
    for (const socket of sockets.splice(0)) socket.close();
    announced.abort();
  });

  const discover = (cluster = fingerprint): Discovery =>
    createBoundedDiscovery(createMulticastSearch({ ...group, fingerprint: cluster }));
  const announce = (cluster = () => fingerprint, address = self) =>
    announceHost({ ...ctx, signal: announced.signal }, { ...group, self: address, fingerprint: cluster });
  /** A socket on loopback, and the datagrams that it receives. */
  const stranger = async (options: { isMember?: boolean } = {}) => {
    const socket = createSocket({ type: 'udp4', reuseAddr: true });
    sockets.push(socket);
    if (options.isMember === true) socket.bind(group.port, group.group);
    else socket.bind(0, '127.0.0.1');
    await once(socket, 'listening');
    if (options.isMember === true) socket.addMembership(group.group, '127.0.0.1');
    else socket.setMulticastInterface('127.0.0.1');
    const heard: Buffer[] = [];
    socket.on('message', (datagram) => heard.push(datagram));
    const send = (datagram: Buffer) =>
      new Promise((resolve) => {
        socket.send(datagram, group.port, group.group, resolve);
      });
    return { socket, heard, send };
  };
  const query = (cluster = fingerprint) =>
    encode({ nonce: randomBytes(16), cluster: clusterDigest(cluster) });

  it('finds only hosts of its own cluster', async () => {
    await announce();
    await announce(() => 'another', { ...self, host: '10.0.0.2' });
    expect((await discover().find(ctx)).map(formatAddress)).toEqual(['10.0.0.1:23792']);
  });

  it('does not find a host that has ended its announcement', async () => {
    await announce();
    announced.abort();
    expect(await discover().find(ctx)).toEqual([]);
  });

  it('finds a host by the new authority after a rotation', async () => {
    let current = fingerprint;
    await announce(() => current);
    current = 'new';
    expect(await discover('new').find(ctx)).toEqual([self]);
  });

  it('announces a host as soon as another program has released the port', async () => {
    const other = createSocket('udp4');
    other.bind(group.port, group.group);
    await once(other, 'listening');
    const announcing = announce();
    await delay(100);
    other.close();
    await announcing;
    expect(await discover().find(ctx)).toEqual([self]);
  });

  it('can cancel an announcement that has not started yet', async () => {
    const other = createSocket('udp4');
    sockets.push(other);
    other.bind(group.port, group.group);
    await once(other, 'listening');
    const announcing = announce();
    announced.abort();
    await announcing;
  });

  it('never sends more bytes than it received', async () => {
    await announce();
    const { heard, send } = await stranger();
    const asked = query();
    await send(asked);
    await expect.poll(() => heard.length).toBe(1);
    expect(heard[0]).toHaveLength(asked.length);
    expect(decodeDatagram(heard[0]!)?.peer).toEqual(self);
    expect(decodeDatagram(heard[0]!)?.nonce).toEqual(decodeDatagram(asked)?.nonce);
  });

  it('ignores malformed datagrams, replies, and queries of other clusters', async () => {
    await announce();
    const { heard, send } = await stranger();
    const [nonce, cluster] = [randomBytes(16), clusterDigest(fingerprint)];
    for (const datagram of [
      Buffer.alloc(0),
      Buffer.alloc(DATAGRAM_BYTES),
      randomBytes(DATAGRAM_BYTES),
      randomBytes(60_000),
      query('another'),
      query().subarray(1),
      encode({ nonce, cluster, peer: self }),
    ])
      await send(datagram);
    const last = query();
    await send(last);
    await expect.poll(() => heard.length).toBeGreaterThan(0);
    await delay(100);
    expect(heard.map((datagram) => decodeDatagram(datagram)?.nonce)).toEqual([decodeDatagram(last)?.nonce]);
  });

  it('limits its replies to a flood of queries', async () => {
    await announce();
    const { heard, send } = await stranger();
    for (let count = 0; count < 500; count += 1) await send(query());
    await expect.poll(() => heard.length).toBeGreaterThan(0);
    await delay(200);
    // The host sends up to 64 replies per second, and the test may take longer than a second.
    expect(heard.length).toBeLessThan(100);
  });

  it('stops reading during a flood of any datagrams, and answers again after it', async () => {
    await announce();
    const { heard, send } = await stranger();
    const isListening = () => readFileSync('/proc/net/udp', 'utf8').includes(`EF:${hexOf(group.port)} `);
    expect(isListening()).toBe(true);
    for (let left = 500; left > 0 && isListening(); left--) await send(randomBytes(DATAGRAM_BYTES));
    await expect.poll(isListening).toBe(false);
    await expect.poll(isListening, { timeout: 10_000 }).toBe(true);
    await send(query());
    await expect.poll(() => heard.length).toBe(1);
  });

  it('does not answer queries that are sent directly to this host', async () => {
    await announce();
    const { socket, heard } = await stranger();
    await new Promise((resolve) => {
      socket.send(query(), group.port, '127.0.0.1', resolve);
    });
    await delay(200);
    expect(heard).toEqual([]);
  });

  it('ignores malformed replies, and replies without the nonce of the query', async () => {
    const { socket, heard } = await stranger({ isMember: true });
    socket.on('message', (datagram, { port, address }) => {
      const asked = decodeDatagram(datagram);
      if (asked === null) return;
      const lie = (host: string, nonce = asked.nonce) =>
        encode({ nonce, cluster: asked.cluster, peer: { host, port: 1 } });
      for (const answer of [
        lie('10.6.6.6', randomBytes(16)),
        lie('evil.example.org'),
        lie('0.0.0.0'),
        lie('10.6.6.7').subarray(2),
        randomBytes(2000),
        Buffer.alloc(0),
        // Also a lie, but only the joining host can detect it.
        lie('10.7.7.7'),
      ])
        socket.send(answer, port, address);
    });
    expect((await discover().find(ctx)).map(formatAddress)).toEqual(['10.7.7.7:1']);
    expect(heard.length).toBeGreaterThan(1);
  });

  it('limits the number of hosts that it accepts', async () => {
    const { socket } = await stranger({ isMember: true });
    socket.on('message', (datagram, { port, address }) => {
      const asked = decodeDatagram(datagram)!;
      for (let count = 0; count < 500; count += 1)
        socket.send(
          encode({
            ...asked,
            peer: { host: `10.1.${String(count >> 8)}.${String(count & 255)}`, port: 1 },
          }),
          port,
          address,
        );
    });
    expect(await discover().find(ctx)).toHaveLength(64);
  });
});

describe('networks of a host', () => {
  it("are those with an IPv4 address, except Docker's own", () => {
    const entry = (address: string, cidr: string) => ({ family: 'IPv4' as const, address, cidr });
    const six = { family: 'IPv6' as const, address: 'fd00::1', cidr: 'fd00::1/64', scopeid: 0 };
    const more = { netmask: '', mac: '', internal: false };
    expect(
      ownNetworks({
        lo: [{ ...entry('127.0.0.1', '127.0.0.1/8'), ...more, internal: true }],
        eth0: [
          { ...entry('10.0.0.1', '10.0.0.1/24'), ...more },
          { ...entry('10.0.1.1', '10.0.1.1/24'), ...more },
          { ...six, ...more },
        ],
        'br-lan': [{ ...entry('10.0.2.1', '10.0.2.1/24'), ...more }],
        docker0: [{ ...entry('172.17.0.1', '172.17.0.1/16'), ...more }],
        docker_gwbridge: [{ ...entry('172.18.0.1', '172.18.0.1/16'), ...more }],
        'br-0123456789ab': [{ ...entry('172.19.0.1', '172.19.0.1/16'), ...more }],
      }).map(({ address }) => address),
    ).toEqual(['127.0.0.1', '10.0.0.1', '10.0.1.1', '10.0.2.1']);
  });

  it('distinguish neighbours from other hosts', () => {
    const isNeighbour = neighboursOn([{ address: '10.0.0.1', cidr: '10.0.0.1/24' }]);
    expect(isNeighbour('10.0.0.255')).toBe(true);
    expect(isNeighbour('10.0.1.1')).toBe(false);
    expect(neighboursOn([])('10.0.0.1')).toBe(false);
  });

  it('are found on this machine', () => {
    expect(
      Object.values(networkInterfaces())
        .flat()
        .map((one) => one?.address),
    ).toEqual(expect.arrayContaining(ownNetworks().map(({ address }) => address)));
  });
});
