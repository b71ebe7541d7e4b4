/**
 * The TCP port of the link. A connection passes the waiting room (lib/waiting-room.ts), then TLS, and then
 * gets its answer (answers.ts).
 */
import { addAbortListener } from 'node:events';
import type { IncomingMessage, RequestListener } from 'node:http';
import { createServer, type Server } from 'node:https';
import type { Ctx } from '../../context.js';
import { listenBounded } from '../../lib/bounded-listener.js';
import { answerOnce, WaitingRoom } from '../../lib/waiting-room.js';
import { Answers, type AnswersDeps } from './answers.js';
import type { Address } from './link.js';
import { createPassCheck } from './pass-check.js';
import { ROUTE_PREFIX } from './protocol.js';
import type { Trust } from './trust.js';

export interface ServerDeps extends AnswersDeps {
  readonly trust: Trust;
  /** How long an unauthenticated caller has to send its request after the head. */
  readonly requestTimeoutMs: number;
}

/** Each handshake costs processor time, also that of an unauthenticated caller. */
const ADMISSIONS_PER_SECOND = 5;
const HANDSHAKE_MS = 5000;
const HEADERS_MS = 15_000;
const TIMEOUT_CHECK_MS = 2000;

/**
 * Listens until the signal aborts.
 * @throws the error of the system if the address is not available
 */
export async function listen(ctx: Ctx, { host, port }: Address, deps: ServerDeps): Promise<void> {
  const { routes, requestTimeoutMs, trust } = deps;
  const server = createTlsServer(trust, new Answers(ctx, deps), requestTimeoutMs);
  const kindOfCaller = createPassCheck(ctx, { trust, routes });
  const room = new WaitingRoom(server, { admissionsPerSecond: ADMISSIONS_PER_SECOND, kindOfCaller });
  // A host has no valid pass while the hosts change to a new certificate authority.
  server.on('secureConnection', (socket) => {
    if (trust.identify(socket, '') !== null) room.trustCurrent();
  });
  await listenBounded(server, { host, port });
  server.unref().on('error', () => undefined);
  addAbortListener(ctx.signal, () => {
    server.close();
    room.close();
    server.closeAllConnections();
  });
}

function createTlsServer(trust: Trust, answers: Answers, requestTimeoutMs: number): Server {
  // A caller of a public route counts as unauthenticated even if it is a host, because connections.ts does
  // not watch such calls for a loss of trust.
  const isFromHost = (request: IncomingMessage) =>
    request.url?.startsWith(ROUTE_PREFIX) === true && answers.callerOf(request) !== null;
  const answerHost: RequestListener = (request, response) => void answers.answer(request, response);
  const answerUnauthenticated = answerOnce((request, response) => {
    limitTime(request, requestTimeoutMs);
    answerHost(request, response);
  });
  let presented = trust.serverTls();
  const options = {
    ...presented,
    minVersion: 'TLSv1.3' as const,
    handshakeTimeout: HANDSHAKE_MS,
    connectionsCheckingInterval: TIMEOUT_CHECK_MS,
    // A host that wants to join has no certificate yet, so `Trust` decides, and not TLS.
    requestCert: true,
    rejectUnauthorized: false,
    // A tunnel must still carry output after the input has ended.
    allowHalfOpen: true,
    // An unauthenticated caller who asks for a tunnel gets an ordinary answer.
    shouldUpgradeCallback: isFromHost,
  };
  const server = createServer(options, (request, response) => {
    (isFromHost(request) ? answerHost : answerUnauthenticated)(request, response);
  });
  server.on('upgrade', (request, caller, head) => void answers.openTunnel(request, caller, head));
  // This runs before Node's own listener, which starts TLS, so the new connection already uses the current
  // certificates.
  server.prependListener('connection', () => {
    const current = trust.serverTls();
    if (current === presented) return;
    server.setSecureContext({ ...current, minVersion: 'TLSv1.3' });
    presented = current;
  });
  // Hosts of the cluster may send bodies for as long as they need.
  server.requestTimeout = 0;
  server.headersTimeout = HEADERS_MS;
  return server;
}

/**
 * Closes the connection unless the request is complete in time. The waiting room sets no time limit for a
 * caller that was a trusted host when it connected.
 */
function limitTime(request: IncomingMessage, ms: number): void {
  const { socket } = request;
  const timer = setTimeout(() => {
    if (!request.complete) socket.destroy();
  }, ms).unref();
  socket.once('close', () => {
    clearTimeout(timer);
  });
}
