/** The checksums that a btrfs superblock can have. Of the four, Node has only SHA-256. They are slow, which does not matter for 4 KiB. */
import { createHash } from 'node:crypto';

/** Returns a checksum in the byte order of the disk. The length of the data must be a multiple of 32. */
type Checksum = (data: Buffer) => Buffer;

/** By the number that a superblock has for its kind of checksum. */
export const BTRFS_CHECKSUMS: readonly Checksum[] = [
  crc32c,
  xxhash64,
  (data) => createHash('sha256').update(data).digest(),
  blake2b256,
];

const u64 = (value: bigint) => BigInt.asUintN(64, value);
const rotateLeft = (value: bigint, bits: bigint) => u64((value << bits) | (value >> (64n - bits)));
const bytesOf = (words: readonly bigint[]) => Buffer.concat(words.map(littleEndian));

function littleEndian(word: bigint): Buffer {
  const bytes = Buffer.alloc(8);
  bytes.writeBigUInt64LE(word);
  return bytes;
}

function crc32c(data: Buffer): Buffer {
  let crc = ~0;
  for (const byte of data) {
    crc ^= byte;
    for (let bit = 0; bit < 8; bit += 1) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0);
  }
  return littleEndian(BigInt(~crc >>> 0)).subarray(0, 4);
}

const [PRIME_1, PRIME_2, PRIME_3, PRIME_4] = [
  0x9e3779b185ebca87n,
  0xc2b2ae3d27d4eb4fn,
  0x165667b19e3779f9n,
  0x85ebca77c2b2ae63n,
];

/** XXH64 with the seed 0. */
function xxhash64(data: Buffer): Buffer {
  const round = (lane: bigint, word: bigint) => u64(rotateLeft(u64(lane + word * PRIME_2), 31n) * PRIME_1);
  let lanes = [PRIME_1 + PRIME_2, PRIME_2, 0n, -PRIME_1].map(u64);
  for (let at = 0; at < data.length; at += 32)
    lanes = lanes.map((lane, index) => round(lane, data.readBigUInt64LE(at + 8 * index)));
  let hash = u64(
    [1n, 7n, 12n, 18n].reduce((sum, bits, index) => sum + rotateLeft(lanes[index] ?? 0n, bits), 0n),
  );
  for (const lane of lanes) hash = u64((hash ^ round(0n, lane)) * PRIME_1 + PRIME_4);
  hash = u64(hash + BigInt(data.length));
  hash = u64((hash ^ (hash >> 33n)) * PRIME_2);
  hash = u64((hash ^ (hash >> 29n)) * PRIME_3);
  return littleEndian(hash ^ (hash >> 32n));
}

/** The constants of RFC 7693. Each digit of the two tables is an index. */
const BLAKE_IV = [
  0x6a09e667f3bcc908n,
  0xbb67ae8584caa73bn,
  0x3c6ef372fe94f82bn,
  0xa54ff53a5f1d36f1n,
  0x510e527fade682d1n,
  0x9b05688c2b3e6c1fn,
  0x1f83d9abfb41bd6bn,
  0x5be0cd19137e2179n,
];
const BLAKE_SIGMA = digitsOf(
  '0123456789abcdef ea489fd61c02b753 b8c052fdae367194 7931dcbe265a40f8 905724afe1bc683d ' +
    '2c6a0b834d75fe19 c51fed4a0763928b db7ec13950f4862a 6fe9b308c2d714a5 a2847615fb9e3cd0',
);
const BLAKE_LANES = digitsOf('048c 159d 26ae 37bf 05af 16bc 278d 349e');
const BLAKE_BLOCK_BYTES = 128;
/** No key, and a digest of 32 bytes. */
const BLAKE_PARAMETERS = 0x01010020n;

function digitsOf(text: string): number[][] {
  return text.split(' ').map((row) => Array.from(row, (digit) => Number.parseInt(digit, 16)));
}

function blake2b256(data: Buffer): Buffer {
  let state = BLAKE_IV.map((word, index) => (index === 0 ? word ^ BLAKE_PARAMETERS : word));
  for (let at = 0; at < data.length; at += BLAKE_BLOCK_BYTES) {
    const block = Buffer.alloc(BLAKE_BLOCK_BYTES);
    const end = at + data.copy(block, 0, at);
    const flags = [0n, 0n, 0n, 0n, BigInt(end), 0n, end === data.length ? u64(-1n) : 0n, 0n];
    const work = [...state, ...BLAKE_IV.map((word, index) => word ^ (flags[index] ?? 0n))];
    for (const order of [...BLAKE_SIGMA, ...BLAKE_SIGMA.slice(0, 2)]) {
      const words = order.map((index) => block.readBigUInt64LE(8 * index));
      for (const lane of BLAKE_LANES) mix(work, lane, words.splice(0, 2));
    }
    state = state.map((word, index) => word ^ (work[index] ?? 0n) ^ (work[index + 8] ?? 0n));
  }
  return bytesOf(state.slice(0, 4));
}

/** The function G of RFC 7693, on the four words of `work` that `lane` names. */
function mix(work: bigint[], lane: readonly number[], words: readonly bigint[]): void {
  let [a = 0n, b = 0n, c = 0n, d = 0n] = lane.map((index) => work[index]);
  for (const [half, word] of words.entries()) {
    a = u64(a + b + word);
    d = rotateLeft(d ^ a, half === 0 ? 32n : 48n);
    c = u64(c + d);
    b = rotateLeft(b ^ c, half === 0 ? 40n : 1n);
  }
  for (const [position, index] of lane.entries()) work[index] = [a, b, c, d][position] ?? 0n;
}
