/**
 * Reads the names in the index of a git repository, as gitformat-index(5) describes it. A container may have
 * written the file, so this runs only in the worker process (definition/parsers.ts).
 */
import { AppError } from '../../../errors.js';

/** What an index has in some directories. */
export interface IndexFindings {
  /** For each directory, a name that git tracks there; null if there is none. */
  readonly tracked: readonly (string | null)[];
  /** The file beside a split index that has its other entries. */
  readonly sharedIndex: string | null;
}

interface Entry {
  /** Its bytes as Latin-1, because they need not be UTF-8. Without a slash at its end. */
  readonly name: string;
  /** A submodule, or a directory of a sparse index. The index does not list what is in it. */
  readonly isDirectory: boolean;
}

/** These only make git create an empty directory. */
const PLACEHOLDER = /(^|\/)\.(gitkeep|keep|gitignore)$/;
/** SHA-1 and SHA-256. An index does not say which it uses, but only one of them fits its structure. */
const HASH_SIZES = [20, 32];
const HEADER_BYTES = 12;
/** An entry begins with the fields of stat(2). */
const STAT_BYTES = 40;
const MODE_OFFSET = 24;
/** The upper four bits of the mode of a directory and of a submodule. */
const DIRECTORY_TYPES = [0b0100, 0b1110];
const EXTENDED_FLAG = 0x4000;
const NAME_LENGTH_MASK = 0xfff;

/**
 * @param directories relative to the top of the work tree, which itself is the empty text
 * @throws `invalid_argument` if it is not an index of version 2, 3 or 4
 */
export function findInGitIndex(base64: string, directories: readonly string[]): IndexFindings {
  const bytes = Buffer.from(base64, 'base64');
  for (const hashBytes of HASH_SIZES) {
    try {
      return search(new IndexReader(bytes, hashBytes), directories);
    } catch (reason) {
      if (!(reason instanceof RangeError)) throw reason;
    }
  }
  throw new AppError('invalid_argument', 'it has an unknown format');
}

function search(reader: IndexReader, directories: readonly string[]): IndexFindings {
  const wanted = directories.map((directory) => Buffer.from(directory).toString('latin1'));
  const tracked: (string | null)[] = directories.map(() => null);
  for (const entry of reader.entries()) {
    // In a split index, an entry without a name replaces one of the shared index.
    if (entry.name === '' || PLACEHOLDER.test(entry.name)) continue;
    for (const [index, directory] of wanted.entries())
      if (tracked[index] === null && isIn(entry, directory))
        tracked[index] = Buffer.from(entry.name, 'latin1').toString();
  }
  return { tracked, sharedIndex: reader.sharedIndex() };
}

function isIn({ isDirectory, name }: Entry, directory: string): boolean {
  if (directory === '' || name.startsWith(`${directory}/`)) return true;
  return isDirectory && `${directory}/`.startsWith(`${name}/`);
}

/** Reads an index from its start to its end. Throws RangeError where the bytes do not fit the format. */
class IndexReader {
  /** Without the checksum. */
  readonly #bytes: Buffer;
  readonly #hashBytes: number;
  #offset = 0;

  constructor(bytes: Buffer, hashBytes: number) {
    this.#bytes = bytes.subarray(0, -hashBytes);
    this.#hashBytes = hashBytes;
  }

  *entries(): Generator<Entry> {
    const header = this.#take(HEADER_BYTES);
    const version = header.readUInt32BE(4);
    if (header.toString('latin1', 0, 4) !== 'DIRC' || ![2, 3, 4].includes(version))
      throw new RangeError('unknown header');
    let name = '';
    for (let left = header.readUInt32BE(8); left > 0; left -= 1) {
      const start = this.#offset;
      const mode = this.#take(STAT_BYTES + this.#hashBytes).readUInt32BE(MODE_OFFSET);
      const flags = this.#take(2).readUInt16BE();
      if ((flags & EXTENDED_FLAG) !== 0) this.#take(2);
      name = version === 4 ? this.#compressedName(name) : this.#paddedName(start);
      if (Math.min(name.length, NAME_LENGTH_MASK) !== (flags & NAME_LENGTH_MASK))
        throw new RangeError('wrong length of a name');
      yield { name: name.replace(/\/$/, ''), isDirectory: DIRECTORY_TYPES.includes(mode >>> 12) };
    }
  }

  /** Reads the extensions, which follow the entries. */
  sharedIndex(): string | null {
    let hash = '';
    while (this.#offset < this.#bytes.length) {
      const signature = this.#take(4).toString('latin1');
      const content = this.#take(this.#take(4).readUInt32BE());
      if (signature === 'link') hash = content.toString('hex', 0, this.#hashBytes);
    }
    return /^0*$/.test(hash) ? null : `sharedindex.${hash}`;
  }

  /** Zeros fill the entry to a multiple of 8 bytes. */
  #paddedName(entryStart: number): string {
    const name = this.#text();
    this.#take((8 - ((this.#offset - entryStart) % 8)) % 8);
    return name;
  }

  /** A number of variable length says how many bytes of the previous name to replace. */
  #compressedName(previous: string): string {
    let byte = this.#take(1).readUInt8();
    let replaced = byte & 0x7f;
    while (byte >= 0x80) {
      byte = this.#take(1).readUInt8();
      replaced = (replaced + 1) * 0x80 + (byte & 0x7f);
    }
    if (replaced > previous.length) throw new RangeError('the previous name is too short');
    return previous.slice(0, previous.length - replaced) + this.#text();
  }

  /** Reads up to the next zero, and skips it. */
  #text(): string {
    const text = this.#take(this.#bytes.indexOf(0, this.#offset) - this.#offset).toString('latin1');
    this.#take(1);
    return text;
  }

  #take(length: number): Buffer {
    const start = this.#offset;
    if (length < 0 || start + length > this.#bytes.length) throw new RangeError('the index ends too early');
    this.#offset += length;
    return this.#bytes.subarray(start, this.#offset);
  }
}
