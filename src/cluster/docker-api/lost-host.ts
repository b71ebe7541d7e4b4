/**
 * Tells a client that the host which serves its request has been lost. Most clients notice that themselves,
 * because their answer is incomplete. But the output of a process has no marked end, so `docker exec` would
 * seem to succeed.
 */
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import type { EngineHost } from '../engines/engines.js';
import type { ApiRequest } from './request.js';

/** After the head of the answer to these requests, the connection carries the output of a process. */
const STREAMING_REQUESTS = ['containers/attach', 'exec/start'];
const END_OF_HEAD = '\r\n\r\n';

/**
 * Sends the client an error if the connection to the engine breaks before the answer begins, or during the
 * output of a process. Call it before the two are connected, so that the client gets the error before its
 * connection is closed.
 */
export function reportLostHost(
  { action, collection }: Pick<ApiRequest, 'action' | 'collection'>,
  { name }: EngineHost,
  client: Socket,
  engine: Duplex,
): void {
  const message = `host ${name} does not answer any more`;
  const isStreaming = STREAMING_REQUESTS.includes(`${collection}${action}`);
  /** The head of the answer, which may arrive in parts, and at least the first byte after it. */
  let start = '';
  engine.on('data', (chunk: Buffer) => {
    if (firstOutputByte(start) === undefined) start += chunk.toString('latin1');
  });
  const events = ['end', 'error', 'close'];
  const finish = () => {
    for (const event of events) engine.off(event, finish);
    if (!client.writable) return;
    if (start === '') client.write(unavailableResponse(message));
    else if (isStreaming && !engine.readableEnded) client.write(streamError(start, `${message}\r\n`));
  };
  for (const event of events) engine.on(event, finish);
}

function firstOutputByte(answer: string): number | undefined {
  const headLength = answer.indexOf(END_OF_HEAD);
  return headLength < 0 ? undefined : answer.codePointAt(headLength + END_OF_HEAD.length);
}

function unavailableResponse(message: string): string {
  const body = JSON.stringify({ message });
  const headers = `Content-Type: application/json\r\nContent-Length: ${String(Buffer.byteLength(body))}`;
  return `HTTP/1.1 503 Service Unavailable\r\n${headers}\r\nConnection: close\r\n\r\n${body}`;
}

/**
 * The first byte of a frame names its stream. 0 to 2 are those of the process. `docker` fails with the text
 * of this one.
 */
const ERROR_STREAM = 3;

/** The error in the format of the output: plain text for a terminal, and otherwise a frame. */
function streamError(start: string, text: string): Buffer | string {
  // An answer with Content-Length is an error of the engine, not the output of a process.
  if (/^content-length:/im.test(start.split(END_OF_HEAD)[0] ?? '')) return '';
  const isTerminal = (firstOutputByte(start) ?? 0) > ERROR_STREAM;
  if (isTerminal) return text;
  const header = Buffer.alloc(8);
  header[0] = ERROR_STREAM;
  header.writeUInt32BE(Buffer.byteLength(text), 4);
  return Buffer.concat([header, Buffer.from(text)]);
}
