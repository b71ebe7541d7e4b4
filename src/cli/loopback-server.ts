/**
 * An HTTP server of the command on 127.0.0.1, which each user of the host can reach. A caller without the
 * secret has the same bounds as an unauthenticated caller at a port of the plugin (waiting-room.ts).
 * src/GUARDS.md has these numbers.
 */
import { hash, timingSafeEqual } from 'node:crypto';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { listenBounded } from '../lib/bounded-listener.js';
import { answerOnce, WaitingRoom } from '../lib/waiting-room.js';

export interface LoopbackOptions {
  /** Only if the user asks for another IP address than 127.0.0.1. */
  readonly address?: string | undefined;
  /** 0: any free one. */
  readonly port: number;
  readonly secret: string;
  /** Finds the secret in the head of a request, as its first group. */
  readonly secretPattern: RegExp;
  answer(request: IncomingMessage, response: ServerResponse, hasSecret: boolean): void;
}

export interface LoopbackServer {
  readonly port: number;
  /** Resolves after `close`. */
  readonly ended: Promise<unknown>;
  /** Also ends all connections. */
  close(): void;
}

/** A browser loads a page with three requests that cannot have the secret. */
const REQUESTS_PER_SECOND = 50;

/**
 * Starts the server.
 * @throws the error of the system if the port is not available
 */
export async function serveOnLoopback(options: LoopbackOptions): Promise<LoopbackServer> {
  const hasSecret = (head: string) => isEqual(options.secretPattern.exec(head)?.[1] ?? '', options.secret);
  const answerUnauthenticated = answerOnce((request, response) => {
    options.answer(request, response, false);
  });
  const server = createServer((request, response) => {
    if (!hasSecret(headOf(request))) {
      answerUnauthenticated(request, response);
      return;
    }
    // The secret may have arrived after the first packet.
    room.trustCurrent();
    options.answer(request, response, true);
  });
  // The room hands over a trusted connection paused, with its first bytes unread.
  server.on('connection', (socket) => socket.resume());
  const room = new WaitingRoom(server, {
    admissionsPerSecond: REQUESTS_PER_SECOND,
    kindOfCaller: (greeting) =>
      Promise.resolve(hasSecret(greeting.toString('latin1')) ? 'trusted' : 'unauthenticated'),
  });
  await listenBounded(server, { host: options.address ?? '127.0.0.1', port: options.port });
  // Later errors concern single connections, for example if there are no more file descriptors.
  server.on('error', () => undefined);
  return {
    port: (server.address() as AddressInfo).port,
    ended: new Promise((resolve) => server.once('close', resolve)),
    close() {
      room.close();
      server.close().closeAllConnections();
    },
  };
}

function headOf({ method = '', url = '', headers }: IncomingMessage): string {
  const lines = Object.entries(headers).map(([name, value]) => `${name}: ${String(value)}\r\n`);
  return `${method} ${url} HTTP/1.1\r\n${lines.join('')}`;
}

/** Compares in constant time. */
function isEqual(one: string, other: string): boolean {
  return timingSafeEqual(hash('sha256', one, 'buffer'), hash('sha256', other, 'buffer'));
}
