/** Reads the files of etcd's write-ahead log. */
import { readdir } from 'node:fs/promises';
import path from 'node:path';
import { readUntrusted } from '../../lib/untrusted-files.js';

/** Paths of etcd's log files, the oldest first. */
export async function logFilesIn(dataDirectory: string): Promise<string[]> {
  const folder = path.join(dataDirectory, 'member', 'wal');
  const names = (await readdir(folder).catch(() => [])).filter((name) => name.endsWith('.wal'));
  return names.toSorted().map((name) => path.join(folder, name));
}

type DataOwner = Readonly<Record<'member' | 'clusterId', string>>;

const METADATA = 1n;
const HEAD_BYTES = 4096;

/**
 * Reads from an etcd log which member it belongs to. The files of the log begin with two records: a checksum,
 * then the IDs of the member and its cluster. Each record starts with eight bytes, little-endian: the length
 * of its protobuf, with the number of padding bytes in the highest byte. The protobuf and the padding follow.
 * Source: etcd's package wal; the format is the same from etcd 3.0 to 3.6.
 *
 * Null if there is no log, or if its beginning is not readable. etcd itself rejects a damaged log.
 */
export async function readDataOwner(dataDirectory: string): Promise<DataOwner | null> {
  const [oldest] = await logFilesIn(dataDirectory);
  if (oldest === undefined) return null;
  const head = await readUntrusted(oldest, HEAD_BYTES);
  return head && ownerIn(head);
}

function ownerIn(head: Buffer): DataOwner | null {
  let at = 0;
  while (at + 8 <= head.length) {
    const word = head.readBigUInt64LE(at);
    const length = Number(word & 0xff_ffff_ffff_ffffn);
    const padding = word >> 63n === 1n ? Number((word >> 56n) & 7n) : 0;
    if (length === 0 || at + 8 + length > head.length) return null;
    const record = fieldsOf(head.subarray(at + 8, at + 8 + length));
    const data = record.get(3);
    if (record.get(1) === METADATA && Buffer.isBuffer(data)) {
      const numbers = fieldsOf(data);
      const [member, clusterId] = [numbers.get(1), numbers.get(2)];
      if (typeof member !== 'bigint' || typeof clusterId !== 'bigint') return null;
      return { member: String(member), clusterId: String(clusterId) };
    }
    at += 8 + length + padding;
  }
  return null;
}

/** Parses a protobuf message that contains only numbers and bytes. The keys are its field numbers. */
function fieldsOf(message: Buffer): Map<number, bigint | Buffer> {
  const fields = new Map<number, bigint | Buffer>();
  let at = 0;
  const varint = (): bigint => {
    let value = 0n;
    for (let shift = 0n; at < message.length; shift += 7n) {
      const byte = BigInt(message[at++] ?? 0);
      value |= (byte & 127n) << shift;
      if (byte < 128n) break;
    }
    return BigInt.asUintN(64, value);
  };
  while (at < message.length) {
    const tag = varint();
    const value = varint();
    const isBytes = (tag & 7n) === 2n;
    if (!isBytes) fields.set(Number(tag >> 3n), value);
    else fields.set(Number(tag >> 3n), message.subarray(at, (at += Number(value))));
  }
  return fields;
}
