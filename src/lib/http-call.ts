import type { IncomingMessage, request as sendRequest } from 'node:http';
import type { RequestOptions } from 'node:https';
import type { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { AppError } from '../errors.js';

/** The status and the whole body of an answer. */
export interface HttpAnswer {
  readonly status: number;
  readonly text: string;
}

/** Sends a request, and returns the answer as soon as it begins. The answer can still fail. */
export function openHttp(
  send: typeof sendRequest,
  options: RequestOptions,
  body?: string | Readable,
): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    // This listener must stay: without it, a connection error during the answer ends the process. The reader
    // of the answer gets that error too.
    const sent = send(options, resolve).on('error', reject);
    if (typeof body === 'object') pipeline(body, sent).catch(reject);
    else sent.end(body);
  });
}

/**
 * Sends a request and reads the whole answer.
 * @param send `request` of node:http or node:https
 * @throws AppError `unavailable` if the answer has more than `maxBytes`; otherwise the error of the
 * connection or of the signal
 */
export async function callHttp(
  send: typeof sendRequest,
  options: RequestOptions,
  { body, maxBytes }: { readonly body?: string | undefined; readonly maxBytes: number },
): Promise<HttpAnswer> {
  const response = await openHttp(send, options, body);
  // An answer that is too long also destroys the connection.
  const text = await readText(response, `the answer to ${options.path ?? '/'}`, maxBytes);
  return { status: response.statusCode ?? 0, text };
}

/**
 * Reads a whole stream as text. `what` names it in the error.
 * @throws AppError `unavailable` if the stream has more than `maxBytes`
 */
export async function readText(
  stream: AsyncIterable<Buffer>,
  what: string,
  maxBytes: number,
): Promise<string> {
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of stream) {
    size += chunk.length;
    if (size > maxBytes) throw new AppError('unavailable', `${what} has more than ${String(maxBytes)} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString('utf8');
}
