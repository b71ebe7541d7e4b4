/** Serves a client of Docker's API: connects it to an engine, or answers in the engine's place. */
import { createServer as createHttpServer, type RequestListener } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import type { AppError, ErrorCode } from '../../errors.js';
import { connectStreams } from '../../lib/connect-streams.js';

/** Copies bytes between a client and an engine until both have finished. */
export function connectClient(client: Socket, engine: Duplex): void {
  // The end of the input does not show whether the client is still reading. If the client has disconnected,
  // even an empty write fails, which closes the connection to the engine. Otherwise a silent `docker attach`
  // would stay open there.
  engine.once('finish', () => {
    if (client.writable) client.write('');
  });
  connectStreams(client, engine);
}

const STATUSES: Partial<Record<ErrorCode, number>> = {
  invalid_argument: 403,
  not_found: 404,
  conflict: 409,
  unavailable: 503,
};

/** Returns the HTTP status with which Docker's API reports an error. */
export function httpStatusFor({ code }: AppError): number {
  return STATUSES[code] ?? 500;
}

/**
 * Answers the requests of a client in place of an engine.
 * @param requests after this number of requests the connection ends, because the next one may reach an engine
 */
export function answerClient(client: Socket, requests: number, answer: RequestListener): void {
  // Docker 20.10 sends an empty Host header; other clients send none. The passwords of all registries are in
  // one header.
  const server = createHttpServer({ requireHostHeader: false, maxHeaderSize: 2 ** 20 }, answer);
  server.maxRequestsPerSocket = requests;
  server.emit('connection', client);
  client.resume();
}

/**
 * Answers with an error in the format of Docker's API, so that `docker` prints the message.
 * @param requests how many requests to answer: after an error, `docker` asks four times for the API version,
 * and then sends its command
 */
export function refuse(client: Socket, error: AppError, requests = 5): void {
  const body = JSON.stringify({ message: error.message });
  // With the length, a client can also reuse the connection after HEAD.
  const headers = { 'content-type': 'application/json', 'content-length': Buffer.byteLength(body) };
  answerClient(client, requests, (request, response) => {
    // A client that is still sending its request could miss the answer.
    request.resume().once('end', () => {
      response.writeHead(httpStatusFor(error), headers).end(body);
    });
  });
}
