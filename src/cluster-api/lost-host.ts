/**
 * Tells a client that the host has been lost which answers it. Otherwise `docker logs` would only print "unexpected EOF", and `docker exec`
 * would succeed.
 */
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import type { EngineHost } from '../cluster/engines/engines.js';
import type { ApiRequest } from './request.js';

/** Call it before the two are connected: the client must get the sentence before its connection is closed. */
export function nameLostHost(
  { action, collection }: Pick<ApiRequest, 'action' | 'collection'>,
  { name }: EngineHost,
  client: Socket,
  engine: Duplex,
): void {
  const sentence = `host ${name} does not answer any more\r\n`;
  const events = ['end', 'error', 'close'];
  let last: Buffer | null = null;
  /** The first bytes of the output tell whether it consists of frames. The last ones can be a part of a frame. */
  let start = '';
  /** The engine may write it in several parts. */
  let head = '';
  const finish = () => {
    for (const event of events) engine.off(event, finish);
    // Such an answer is complete, or the client notices that it is not.
    if (!client.writable || /^content-length:/im.test(head)) return;
    const text = last
      ? lastWords(`${collection}${action}`, { start, last, sentence, hasEnded: engine.readableEnded })
      : unavailable(sentence);
    client.write(text);
  };
  engine.on('data', (chunk: Buffer) => {
    let rest: string;
    [head, rest] = splitHead(head, chunk);
    start = `${start}${rest.slice(0, START_CHARS)}`.slice(0, START_CHARS);
    last = chunk;
  });
  for (const event of events) engine.on(event, finish);
}

/** The size of a chunk, and the beginning of a frame. */
const START_CHARS = 20;

const END_OF_HEAD = '\r\n\r\n';

/** @param before the part of the head that has arrived so far */
function splitHead(before: string, chunk: Buffer): readonly [head: string, rest: string] {
  if (before.endsWith(END_OF_HEAD)) return [before, chunk.toString('latin1', 0, START_CHARS)];
  const text = `${before}${chunk.toString('latin1')}`;
  const end = text.indexOf(END_OF_HEAD);
  if (end < 0) return [text, ''];
  return [text.slice(0, end + END_OF_HEAD.length), text.slice(end + END_OF_HEAD.length)];
}

function unavailable(sentence: string): string {
  const body = JSON.stringify({ message: sentence.trim() });
  const headers = `Content-Type: application/json\r\nContent-Length: ${String(Buffer.byteLength(body))}`;
  return `HTTP/1.1 503 Service Unavailable\r\n${headers}\r\nConnection: close\r\n\r\n${body}`;
}

/** An answer without a known length consists of chunks. The last one is empty. */
const LAST_CHUNK = '0\r\n\r\n';

interface Answered {
  readonly start: string;
  /** What the client got last. */
  readonly last: Buffer;
  readonly sentence: string;
  readonly hasEnded: boolean;
}

function lastWords(path: string, { start, last, sentence, hasEnded }: Answered): Buffer | string {
  const isComplete = last.toString('latin1', last.length - LAST_CHUNK.length) === LAST_CHUNK;
  // `docker wait` and `docker run` print an answer that is not JSON.
  if (path === 'containers/wait') return isComplete ? '' : chunkOf(Buffer.from(sentence));
  // In the log of a terminal, the sentence would look like output.
  const isTerminal = /^[0-9a-f]+\r\n[^\0-\x03]/.test(start);
  if (path === 'containers/logs') return isComplete || isTerminal ? '' : chunkOf(errorFrame(sentence));
  if (hasEnded || !['containers/attach', 'exec/start'].includes(path)) return '';
  return /^[^\0-\x03]/.test(start) ? sentence : errorFrame(sentence);
}

const chunkOf = (data: Buffer) =>
  Buffer.concat([Buffer.from(`${data.length.toString(16)}\r\n`), data, Buffer.from('\r\n')]);

/** The output of a container consists of frames, unless it has a terminal. `docker` fails with the text of this one. */
function errorFrame(text: string): Buffer {
  const header = Buffer.alloc(8);
  header[0] = 3;
  header.writeUInt32BE(Buffer.byteLength(text), 4);
  return Buffer.concat([header, Buffer.from(text)]);
}
