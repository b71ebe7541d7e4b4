/**
 * Splits a large tar archive of the engine into its entries. Unlike tar.ts, it keeps their bytes, so a copy
 * of an entry has all attributes, and also a name that is not UTF-8.
 */
import { AppError } from '../errors.js';

export interface RawEntry {
  readonly name: string;
  /** Set for a symbolic link. */
  readonly target: string | undefined;
  readonly size: number;
  /** Its header, after any extended ones. */
  readonly head: Buffer;
  /** Its content with the padding. It is skipped unless it is read before the next entry. */
  readonly body: () => AsyncIterable<Buffer>;
}

const BLOCK_BYTES = 512;
export const END_OF_ARCHIVE = Buffer.alloc(2 * BLOCK_BYTES);

/** The offset and the length of each field of a header. */
const FIELDS = { name: [0, 100], size: [124, 12], type: [156, 1], target: [157, 100], prefix: [345, 155] };
const INCOMPLETE = 'the engine has sent an incomplete archive';
const TYPES = { symbolicLink: '2', extended: 'x' };

/** @throws `unavailable` if the archive ends too early */
export async function* rawEntriesOf(archive: AsyncIterable<Buffer>): AsyncGenerator<RawEntry> {
  const chunks = archive[Symbol.asyncIterator]();
  try {
    yield* readRawEntries(new ByteReader(chunks));
  } finally {
    // The engine does not remove a container while it exports its files.
    await chunks.return?.();
  }
}

async function* readRawEntries(reader: ByteReader): AsyncGenerator<RawEntry> {
  let extension: Buffer = Buffer.alloc(0);
  for (;;) {
    const header = await reader.read(BLOCK_BYTES);
    if (header.equals(END_OF_ARCHIVE.subarray(BLOCK_BYTES))) return;
    const extended = parseExtension(extension.subarray(BLOCK_BYTES));
    const size = Number(extended.get('size') ?? Number.parseInt(fieldOf(header, 'size'), 8));
    const paddedBytes = Math.ceil(size / BLOCK_BYTES) * BLOCK_BYTES;
    const type = fieldOf(header, 'type');
    if (type === TYPES.extended) {
      extension = Buffer.concat([header, await reader.read(paddedBytes)]);
      continue;
    }
    const end = reader.position + paddedBytes;
    const target = extended.get('linkpath') ?? fieldOf(header, 'target');
    yield {
      name: extended.get('path') ?? `${fieldOf(header, 'prefix')}/${fieldOf(header, 'name')}`,
      target: type === TYPES.symbolicLink ? target : undefined,
      size,
      head: Buffer.concat([extension, header]),
      body: () => reader.chunksUpTo(end),
    };
    while (reader.position < end) await reader.take(end - reader.position);
    extension = Buffer.alloc(0);
  }
}

function fieldOf(header: Buffer, field: keyof typeof FIELDS): string {
  const [offset = 0, length = 0] = FIELDS[field];
  return header.toString('utf8', offset, offset + length).split('\0', 1)[0] ?? '';
}

/** Each record is `LENGTH KEY=VALUE` and a newline. The length counts all of that. */
function parseExtension(records: Buffer): Map<string, string> {
  const values = new Map<string, string>();
  for (let rest = records; ;) {
    const [space, equals] = [rest.indexOf(' '), rest.indexOf('=')];
    const length = Number(rest.toString('utf8', 0, Math.max(0, space)));
    if (!(length > 0)) return values;
    values.set(rest.toString('utf8', space + 1, equals), rest.toString('utf8', equals + 1, length - 1));
    rest = rest.subarray(length);
  }
}

class ByteReader {
  position = 0;
  readonly #chunks: AsyncIterator<Buffer>;
  #rest: Buffer = Buffer.alloc(0);

  constructor(chunks: AsyncIterator<Buffer>) {
    this.#chunks = chunks;
  }

  async read(bytes: number): Promise<Buffer> {
    const chunks: Buffer[] = [];
    for await (const chunk of this.chunksUpTo(this.position + bytes)) chunks.push(chunk);
    return Buffer.concat(chunks);
  }

  async *chunksUpTo(end: number): AsyncGenerator<Buffer> {
    while (this.position < end) yield await this.take(end - this.position);
  }

  async take(maxBytes: number): Promise<Buffer> {
    if (this.#rest.length === 0) {
      const next = await this.#chunks.next().catch((cause: unknown) => {
        throw AppError.from(cause, 'unavailable', INCOMPLETE);
      });
      if (next.done === true) throw new AppError('unavailable', INCOMPLETE);
      this.#rest = next.value;
    }
    const taken = this.#rest.subarray(0, maxBytes);
    this.#rest = this.#rest.subarray(taken.length);
    this.position += taken.length;
    return taken;
  }
}
