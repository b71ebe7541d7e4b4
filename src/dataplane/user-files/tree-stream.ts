/**
 * A directory of any size as a stream of frames, each of which begins with its length. An entry is a frame
 * of JSON. The frames with the content of a file follow it, up to an empty one. Each frame of a
 * `sparse file` begins with its offset in the file, and the last one has only the size.
 */
import { constants } from 'node:fs';
import { chmod, type FileHandle, lchown, lutimes, mkdir, open, readlink, symlink } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import { AppError } from '../../errors.js';
import { syncPath } from '../../lib/files.js';
import { parseJson } from '../../lib/json.js';
import { quote } from '../../lib/text.js';
import { findData, hasLargeHoles, piecesOf, readRange } from './holes.js';
import { walk, type WalkRules } from './large-trees.js';
import { type OpenFile, pathIn } from './open-path.js';
import { itemOf } from './trees.js';

const entryShape = z.object({
  name: z.string().refine((name) => name.split('/').every((one) => !['', '.', '..'].includes(one))),
  type: z.enum(['file', 'sparse file', 'directory', 'symlink']),
  mode: z.int(),
  uid: z.int(),
  gid: z.int(),
  mtime: z.coerce.date(),
  linkname: z.string().nullable(),
});
type Entry = z.infer<typeof entryShape>;

export interface PackRules extends WalkRules {
  /** False for a host of an earlier version, which knows no `sparse file`. */
  readonly skipsHoles: boolean;
}

const LENGTH_BYTES = 4;
const OFFSET_BYTES = 8;
const MAX_FRAME_BYTES = 2 ** 18;
/** Leaves room for the offset, and is a multiple of a block, so that short holes stay holes. */
const SPARSE_PIECE_BYTES = MAX_FRAME_BYTES / 2;
const EMPTY_BLOCK = Buffer.alloc(4096);

/**
 * Leaves out sockets, pipes and devices. Hard links become files of their own.
 * @param onUnread gets the relative path of an entry that has vanished, or whose name is not UTF-8
 */
export async function* packTree(
  top: OpenFile,
  rules: PackRules,
  onUnread: (name: string) => void,
): AsyncGenerator<Buffer> {
  for await (const { file, name, parent } of walk(top, rules)) {
    if (file === null) {
      onUnread(name);
      continue;
    }
    const { entry } = itemOf(file, name);
    if (entry.type === 'special') continue;
    const isLink = entry.type === 'symlink';
    const linkname = isLink ? await readlink(pathIn(parent.handle, path.basename(name))) : null;
    const type = rules.skipsHoles && hasLargeHoles(file) ? 'sparse file' : entry.type;
    yield frameOf(Buffer.from(JSON.stringify({ ...entry, type, linkname })));
    if (type === 'file') yield* packContent(file);
    else if (type === 'sparse file') yield* packSparseContent(file);
  }
}

async function* packContent({ handle, stats }: OpenFile): AsyncGenerator<Buffer> {
  await using file = await open(pathIn(handle), constants.O_RDONLY | constants.O_NONBLOCK);
  // A log that keeps growing must not keep the stream from its end.
  for (let leftBytes = Number(stats.size); ;) {
    const { buffer, bytesRead } = await file.read(Buffer.alloc(Math.min(leftBytes, MAX_FRAME_BYTES)));
    yield frameOf(buffer.subarray(0, bytesRead));
    if (bytesRead === 0) return;
    leftBytes -= bytesRead;
  }
}

async function* packSparseContent(source: OpenFile): AsyncGenerator<Buffer> {
  await using file = await open(pathIn(source.handle), constants.O_RDONLY | constants.O_NONBLOCK);
  for (const piece of piecesOf(await findData(source), SPARSE_PIECE_BYTES))
    yield frameOf(withOffset(piece[0], await readRange(file, piece)));
  yield frameOf(withOffset(Number(source.stats.size), Buffer.alloc(0)));
  yield frameOf(Buffer.alloc(0));
}

function withOffset(offset: number, content: Buffer): Buffer {
  const start = Buffer.alloc(OFFSET_BYTES);
  start.writeBigUInt64BE(BigInt(offset));
  return Buffer.concat([start, content]);
}

function frameOf(payload: Buffer): Buffer {
  const length = Buffer.alloc(LENGTH_BYTES);
  length.writeUInt32BE(payload.length);
  return Buffer.concat([length, payload]);
}

/**
 * Writes a tree durably into an empty directory that only root can enter.
 * @throws `invalid_argument` if the stream is damaged
 */
export async function unpackTree(
  stream: AsyncIterable<Buffer>,
  into: FileHandle,
  advance: () => void,
): Promise<void> {
  const frames = framesOf(stream, advance);
  const directories = new Map<string, Entry | null>([['.', null]]);
  for await (const frame of frames) {
    const entry = entryShape.safeParse(parseJson(frame.toString())).data;
    // Only a directory of this stream can have entries, so nothing is written through one of its links.
    if (entry === undefined || !directories.has(path.dirname(entry.name)))
      throw damaged(`it has the invalid entry ${quote(entry?.name ?? '', 200)}`);
    const target = pathIn(into, entry.name);
    if (entry.type === 'directory') {
      await mkdir(target, 0o700);
      directories.set(entry.name, entry);
    } else if (entry.type === 'symlink') {
      await symlink(entry.linkname ?? '', target);
      await setAttributes(target, entry);
    } else await unpackFile(frames, target, entry);
  }
  for (const [name, entry] of [...directories].toReversed()) {
    if (entry) await setAttributes(pathIn(into, name), entry);
    await syncPath(pathIn(into, name));
    advance();
  }
}

async function unpackFile(frames: AsyncIterator<Buffer, void>, target: string, entry: Entry): Promise<void> {
  await using file = await open(target, 'wx', 0o600);
  let offset = 0;
  for (;;) {
    const frame = await frames.next();
    if (frame.done) throw damaged('it ends within a file');
    if (frame.value.length === 0) break;
    const isSparse = entry.type === 'sparse file';
    if (isSparse) offset = offsetIn(frame.value, offset);
    const content = frame.value.subarray(isSparse ? OFFSET_BYTES : 0);
    await writeData(file, content, offset);
    offset += content.length;
  }
  await file.truncate(offset);
  await setAttributes(target, entry);
  await file.sync();
}

function offsetIn(frame: Buffer, minOffset: number): number {
  const offset = frame.length < OFFSET_BYTES ? -1 : Number(frame.readBigUInt64BE());
  if (offset >= minOffset && Number.isSafeInteger(offset + frame.length)) return offset;
  throw damaged('a sparse file has an invalid offset');
}

/** Skips each block of zeros, so that a sparse file stays sparse. */
async function writeData(file: FileHandle, content: Buffer, offset: number): Promise<void> {
  const isEmptyAt = (at: number) => content.subarray(at, at + EMPTY_BLOCK.length).equals(EMPTY_BLOCK);
  for (let start = 0; start < content.length;) {
    let end = start;
    while (end < content.length && !isEmptyAt(end)) end = Math.min(content.length, end + EMPTY_BLOCK.length);
    if (end === start) start += EMPTY_BLOCK.length;
    else start += (await file.write(content, start, end - start, offset + start)).bytesWritten;
  }
}

async function setAttributes(target: string, { gid, mode, mtime, type, uid }: Entry): Promise<void> {
  await lchown(target, uid, gid);
  if (type !== 'symlink') await chmod(target, mode);
  await lutimes(target, mtime, mtime);
}

async function* framesOf(stream: AsyncIterable<Buffer>, advance: () => void): AsyncGenerator<Buffer, void> {
  let pending = Buffer.alloc(0);
  for await (const chunk of stream) {
    pending = Buffer.concat([pending, chunk]);
    while (pending.length >= LENGTH_BYTES) {
      const end = LENGTH_BYTES + pending.readUInt32BE();
      if (end > LENGTH_BYTES + MAX_FRAME_BYTES) throw damaged('a frame is too long');
      if (pending.length < end) break;
      advance();
      yield pending.subarray(LENGTH_BYTES, end);
      pending = pending.subarray(end);
    }
  }
  if (pending.length > 0) throw damaged('it ends within a frame');
}

function damaged(why: string): AppError {
  return new AppError('invalid_argument', `the copy of a directory is damaged: ${why}`);
}
