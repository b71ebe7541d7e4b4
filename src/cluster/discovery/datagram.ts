/**
 * Wire format of the multicast discovery. Query and reply have the same length, so a query with a forged
 * sender cannot be used to amplify an attack.
 *
 * | Bytes  | Query                  | Reply                                      |
 * | ------ | ---------------------- | ------------------------------------------ |
 * | 0-3    | `oebs`                 | the same                                   |
 * | 4      | version, 1             | the same                                   |
 * | 5      | 1                      | 2                                          |
 * | 6-21   | nonce                  | nonce of the query                         |
 * | 22-37  | digest of the cluster  | digest of the query                        |
 * | 38-39  | 0                      | port, big-endian                           |
 * | 40     | 0                      | length of the address text                 |
 * | 41-95  | 0                      | address text, padded with 0                |
 *
 * The zero bytes of a query, and those after the address text of a reply, are reserved for later versions.
 * Readers ignore them.
 */
import { createHash } from 'node:crypto';
import { isPort, readIp } from './discovery.js';
import type { Address } from '../link/link.js';

/** The length of each query and each reply. */
export const DATAGRAM_BYTES = 96;
/** The length of the random number of a search. */
export const NONCE_BYTES = 16;
const DIGEST_BYTES = 16;
const MAGIC = Buffer.from('oebs\x01');
const QUERY = 1;
const REPLY = 2;

export interface Datagram {
  /** Random for each search: only a host that received the query can answer it. */
  readonly nonce: Buffer;
  readonly cluster: Buffer;
  /** Where the sender of a reply listens, as an IP address and a port. A query does not have this field. */
  readonly peer?: Address;
}

/** Identifies a cluster without showing the fingerprint of its authority to the network. */
export function clusterDigest(fingerprint: string): Buffer {
  return createHash('sha256').update(`openebs discovery\0${fingerprint}`).digest().subarray(0, DIGEST_BYTES);
}

export function encode({ nonce, cluster, peer }: Datagram): Buffer {
  const datagram = Buffer.alloc(DATAGRAM_BYTES);
  MAGIC.copy(datagram);
  datagram.writeUInt8(peer ? REPLY : QUERY, 5);
  nonce.copy(datagram, 6);
  cluster.copy(datagram, 22);
  if (peer) {
    datagram.writeUInt16BE(peer.port, 38);
    datagram.writeUInt8(datagram.write(peer.host, 41, 'latin1'), 40);
  }
  return datagram;
}

/** Returns null if the datagram is neither a query nor a reply with a valid address. */
export function decodeDatagram(datagram: Buffer): Datagram | null {
  const isOurs = datagram.length === DATAGRAM_BYTES && datagram.subarray(0, MAGIC.length).equals(MAGIC);
  const type = isOurs ? datagram.readUInt8(5) : 0;
  const query = { nonce: datagram.subarray(6, 22), cluster: datagram.subarray(22, 38) };
  if (type === QUERY) return query;
  if (type !== REPLY) return null;
  // A length beyond the end of the datagram gives a text that is too long for an address, so `readIp` rejects
  // it.
  const host = readIp(datagram.toString('latin1', 41, 41 + datagram.readUInt8(40)));
  const port = datagram.readUInt16BE(38);
  return host !== null && isPort(port) ? { ...query, peer: { host, port } } : null;
}
