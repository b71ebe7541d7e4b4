import { randomBytes } from 'node:crypto';
import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import {
  clusterDigest,
  DATAGRAM_BYTES,
  decodeDatagram,
  encode,
} from '../../../../src/cluster/discovery/datagram.js';
import { isPort, readIp } from '../../../../src/cluster/discovery/discovery.js';
import { runsOf } from '../../../support/exhaustive.js';

const nonce = randomBytes(16);
const cluster = clusterDigest('ab:cd');
const query = encode({ nonce, cluster });
const peer = { host: '10.0.0.1', port: 23_792 };
const reply = encode({ nonce, cluster, peer });

describe('datagrams of the multicast discovery', () => {
  it('are decoded as they were encoded', () => {
    expect(decodeDatagram(query)).toEqual({ nonce, cluster });
    expect(decodeDatagram(reply)).toEqual({ nonce, cluster, peer });
    const longest = { host: '1111:2222:3333:4444:5555:6666:7777:8888', port: 65_535 };
    expect(decodeDatagram(encode({ nonce, cluster, peer: longest }))?.peer).toEqual(longest);
  });

  it('have the same length, so that a forged sender cannot amplify an attack', () => {
    expect(query.length).toEqual(DATAGRAM_BYTES);
    expect(reply.length).toEqual(DATAGRAM_BYTES);
  });

  it('identify the cluster without showing its fingerprint', () => {
    expect(clusterDigest('ab:ce')).not.toEqual(cluster);
    expect(query.includes('ab:cd')).toBe(false);
  });

  it('of another version or length are rejected', () => {
    const newer = Buffer.from(query);
    newer.writeUInt8(2, 4);
    expect(decodeDatagram(newer)).toBeNull();
    expect(decodeDatagram(query.subarray(1))).toBeNull();
    expect(decodeDatagram(query.subarray(0, -1))).toBeNull();
    expect(decodeDatagram(Buffer.concat([query, Buffer.alloc(1)]))).toBeNull();
  });

  it.each(['0.0.0.0', '239.0.0.1', '::', 'fe80::1%lo', 'evil.example.org', ''])(
    'with an invalid host address are rejected: %s',
    (host) => {
      expect(decodeDatagram(encode({ nonce, cluster, peer: { host, port: 1 } }))).toBeNull();
    },
  );

  it('with an invalid port or length are rejected', () => {
    expect(decodeDatagram(encode({ nonce, cluster, peer: { ...peer, port: 0 } }))).toBeNull();
    const long = Buffer.from(reply);
    long.writeUInt8(255, 40);
    expect(decodeDatagram(long)).toBeNull();
  });

  it('with random bytes never make the decoder throw', () => {
    const anyBytes = fc.uint8Array({ maxLength: 200 }).map((bytes) => Buffer.from(bytes));
    const almost = fc
      .tuple(fc.constantFrom(query, reply), fc.array(fc.tuple(fc.nat(95), fc.nat(255)), { maxLength: 12 }))
      .map(([good, changes]) => {
        const bytes = Buffer.from(good);
        for (const [at, value] of changes) bytes.writeUInt8(value, at);
        return bytes;
      });
    fc.assert(
      fc.property(fc.oneof(anyBytes, almost), (bytes) => {
        const { peer: read } = decodeDatagram(bytes) ?? {};
        if (read === undefined) return;
        expect(readIp(read.host)).toBe(read.host);
        expect(isPort(read.port)).toBe(true);
      }),
      { numRuns: runsOf(5000) },
    );
  });
});
