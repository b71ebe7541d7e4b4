/** Small tar archives in memory, in which files travel from and to a Docker engine. */
import { constants } from 'node:fs';
import { createRequire } from 'node:module';
import { Readable, type Writable } from 'node:stream';
import { AppError } from '../errors.js';

/** The part of the package `tar-stream` that this file uses. Its version has no types. */
interface TarStream {
  extract(): Writable;
  pack(): Readable & { entry(header: Partial<Header>, content?: string | Buffer): void; finalize(): void };
}

interface Header {
  readonly name: string;
  readonly type: string;
  readonly size: number;
  readonly mode: number;
  readonly uid: number;
  readonly gid: number;
  readonly mtime: Date;
  readonly linkname: string | null;
  /** The values that do not fit into the fields above. */
  readonly pax?: Readonly<Record<string, string>>;
}

const tar = createRequire(import.meta.url)('tar-stream') as TarStream;

export interface TarFile {
  readonly name: string;
  readonly content: string;
}

export interface TarLink {
  readonly name: string;
  readonly target: string;
}

/** What an archive says about an entry. `type` is a word such as `file`, `directory` or `fifo`. */
export type TarEntry = Pick<Header, 'name' | 'type' | 'mode' | 'uid' | 'gid' | 'mtime' | 'linkname'>;

/**
 * tar-stream recurses for each header within a chunk, so a large chunk of empty headers would overflow the
 * stack.
 */
const CHUNK_BYTES = 2 ** 15;

/**
 * The regular files of an archive. With `latin1`, each byte of a content is one character.
 * @throws `conflict` if the archive is damaged or incomplete
 */
export async function readTar(archive: Buffer, encoding: 'utf8' | 'latin1' = 'utf8'): Promise<TarFile[]> {
  return (await readFilesAndLinks(archive, encoding)).filter((entry) => 'content' in entry);
}

/** Like `readTar`, with the symbolic links. */
export async function readFilesAndLinks(
  archive: Buffer,
  encoding: 'utf8' | 'latin1' = 'utf8',
): Promise<(TarFile | TarLink)[]> {
  const entries: Extracted[] = [];
  await extract(archive, (entry) => entries.push(entry));
  return entries.flatMap<TarFile | TarLink>(({ header: { name, type, linkname }, chunks }) => {
    if (type === 'symlink') return { name, target: linkname ?? '' };
    return type === 'file' ? { name, content: Buffer.concat(chunks).toString(encoding) } : [];
  });
}

/** An entry of any type. Only a regular file has content. */
export interface TarItem {
  readonly entry: TarEntry;
  readonly content: Buffer;
}

/**
 * All entries of an archive.
 * @throws `conflict` if the archive is damaged or incomplete
 */
export async function readEntries(archive: Buffer): Promise<TarItem[]> {
  const entries: Extracted[] = [];
  await extract(archive, (entry) => entries.push(entry));
  return entries.map(({ header, chunks }) => ({ entry: entryOf(header), content: Buffer.concat(chunks) }));
}

function entryOf({ name, type, linkname, mode, uid, gid, mtime, pax }: Header): TarEntry {
  return {
    name,
    type,
    linkname,
    mode,
    mtime,
    uid: Number(pax?.['uid'] ?? uid),
    gid: Number(pax?.['gid'] ?? gid),
  };
}

interface Extracted {
  readonly header: Header;
  /** Complete when the extraction has ended. */
  readonly chunks: readonly Buffer[];
}

function extract(archive: Buffer, onEntry: (entry: Extracted) => void): Promise<void> {
  return new Promise((resolve, reject) => {
    const extractor = tar.extract();
    extractor.on('entry', (header: Header, content: Readable, next: () => void) => {
      if (header.size < 0) extractor.destroy(new RangeError(`${header.name} has a negative size`));
      const chunks: Buffer[] = [];
      onEntry({ header, chunks });
      content.on('data', (chunk: Buffer) => chunks.push(chunk)).on('end', next);
    });
    const fail = (cause: unknown) => {
      extractor.destroy();
      reject(AppError.from(cause, 'conflict', 'a tar archive is damaged or incomplete'));
    };
    extractor.on('finish', resolve).on('error', fail);
    // For some damaged headers tar-stream throws in a callback of the stream, which would end the process.
    const write = extractor._write.bind(extractor);
    extractor._write = (...args) => {
      try {
        write(...args);
      } catch (cause) {
        fail(cause);
      }
    };
    Readable.from(chunksOf(archive)).pipe(extractor);
  });
}

function* chunksOf(archive: Buffer): Generator<Buffer> {
  for (let start = 0; start < archive.length; start += CHUNK_BYTES)
    yield archive.subarray(start, start + CHUNK_BYTES);
}

/** An archive whose entries belong to root. Whoever unpacks it creates the directories. */
export function writeTar(entries: readonly (TarFile | TarLink)[]): Buffer {
  const pack = tar.pack();
  for (const entry of entries) {
    if ('content' in entry) pack.entry({ name: entry.name }, entry.content);
    else pack.entry({ name: entry.name, type: 'symlink', linkname: entry.target });
  }
  pack.finalize();
  return pack.read() as Buffer;
}

/** An archive of files, directories and symbolic links, with their owners and modes. */
export function writeEntries(items: readonly TarItem[]): Buffer {
  const pack = tar.pack();
  for (const { content, entry } of items) {
    // tar-stream would replace a mode of 0, and an ID with more than six octal digits.
    const pax = { uid: String(entry.uid), gid: String(entry.gid) };
    const mode = entry.mode | (entry.type === 'directory' ? constants.S_IFDIR : constants.S_IFREG);
    pack.entry({ ...entry, mode, pax }, entry.type === 'file' ? content : undefined);
  }
  pack.finalize();
  return pack.read() as Buffer;
}
