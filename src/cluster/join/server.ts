/**
 * Accepts new hosts on one TCP port, with a TLS certificate from the cluster's own authority. The server gives the same answer
 * for every wrong token. It also answers the other hosts of the cluster (link.ts).
 */
import express, { type ErrorRequestHandler } from 'express';
import { addAbortListener, once } from 'node:events';
import type { IncomingMessage, RequestListener } from 'node:http';
import { createServer, type Server } from 'node:https';
import { isIP } from 'node:net';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { quote } from '../../lib/text.js';
import { retryUntilDone } from '../../lib/retry.js';
import { answerOnce, WaitingRoom } from '../../lib/waiting-room.js';
import { keys } from '../../state/keys.js';
import { records } from '../../state/records.js';
import type { State } from '../../state/state.js';
import type { Certificates } from '../certificates/certificates.js';
import { ENGINE, isTunnel, openEngine, refusalOf, type SharedEngine } from '../engines/own-engine.js';
import { answerHosts, isOfCluster, LINK } from '../link/link.js';
import { expectArrival } from '../rotation/rotation.js';
import { joinPortOf, type Membership, urlsOf } from '../members/membership.js';
import { BODY_LIMIT_BYTES, type JoinAnswer, joinRequest, type JoinRequestBody } from './client.js';
import { createStandingCheck } from './standing.js';
import type { Tokens } from './tokens.js';

export interface JoinServerParts extends SharedEngine {
  readonly advertise: string;
  readonly port: number;
  readonly state: Pick<State, 'get' | 'range' | 'transact' | 'lease'>;
  readonly tokens: Tokens;
  /** Returns the current certificates. Called for each connection, because they can change while the server runs. */
  readonly certificates: () => Certificates;
  readonly membership: { readonly current: Pick<Membership, 'endpoints'> };
}

const ANSWER_MS = 15_000;
/** A handshake and a request cost about 5 ms of processor time. */
const STRANGERS_PER_SECOND = 5;
const WARNING_MS = 60_000;
const HANDSHAKE_MS = 5000;
const TIMEOUT_CHECK_MS = 2000;

/** Resolves when it listens, which it does until the signal aborts. Never rejects. */
export async function serveJoins(ctx: Ctx, parts: JoinServerParts): Promise<void> {
  const app = createJoinApp(ctx, parts);
  const listening = retryUntilDone(ctx, 'accept join requests', () => listen(ctx, app, parts));
  const { server, room } = (await listening.catch(() => null)) ?? {};
  if (!server || !room) return;
  ctx.log.info({ address: parts.advertise, port: joinPortOf(parts.port) }, 'accepting join requests');
  addAbortListener(ctx.signal, () => {
    server.close();
    room.close();
    server.closeAllConnections();
  });
}

interface Listening {
  readonly server: Server;
  readonly room: WaitingRoom;
}

async function listen(ctx: Ctx, app: RequestListener, parts: JoinServerParts): Promise<Listening> {
  const { advertise, port, certificates } = parts;
  const secureContextOf = ({ server, authority, ca }: Certificates) => ({
    ca,
    cert: `${server.certificate.toString()}${authority.toString()}`,
    key: server.key.toString(),
    minVersion: 'TLSv1.3' as const,
  });
  let shown = certificates();
  const timeouts = { handshakeTimeout: HANDSHAKE_MS, connectionsCheckingInterval: TIMEOUT_CHECK_MS };
  // A host that wants to join has no certificate yet.
  const askForCertificate = { requestCert: true, rejectUnauthorized: false };
  // A tunnel must still carry output after the input has ended. All other requests with an upgrade get an ordinary answer.
  const tunnels = {
    allowHalfOpen: true,
    shouldUpgradeCallback: (request: IncomingMessage) => isTunnel(request, parts),
  };
  const options = { ...secureContextOf(shown), ...timeouts, ...askForCertificate, ...tunnels };
  const answerStranger = answerOnce(app);
  const answer: RequestListener = (request, response) => {
    (isOfCluster(request.socket) ? app : answerStranger)(request, response);
  };
  const server = createServer(options, answer).on('upgrade', (request, caller, head) => {
    openEngine(parts, request, { caller, head });
  });
  // Must run before Node's own listener, which starts TLS: so the new connection already uses the current certificates.
  server.prependListener('connection', () => {
    const now = certificates();
    if (now === shown) return;
    server.setSecureContext(secureContextOf(now));
    shown = now;
  });
  const standingOf = createStandingCheck(ctx, parts);
  const room = new WaitingRoom(server, { turnsPerSecond: STRANGERS_PER_SECOND, standingOf });
  // A host has no valid pass while the hosts change to a new certificate authority.
  server.on('secureConnection', (socket) => {
    if (isOfCluster(socket)) room.trustCurrent();
  });
  // Hosts of the cluster may send bodies for as long as they need. The waiting room limits all others.
  server.requestTimeout = 0;
  server.headersTimeout = ANSWER_MS;
  server.listen(joinPortOf(port), advertise).unref();
  await once(server, 'listening');
  server.on('error', () => undefined);
  return { server, room };
}

/** Returns the level for a rejected request. Anybody can cause one, so only one a minute is a warning. */
function createWarningLimit(): () => 'warn' | 'debug' {
  let warnedAt = -Infinity;
  return () => {
    if (performance.now() - warnedAt < WARNING_MS) return 'debug';
    warnedAt = performance.now();
    return 'warn';
  };
}

function createJoinApp(ctx: Ctx, deps: JoinServerParts) {
  const app = express();
  app.disable('x-powered-by').disable('etag');
  const levelOfRejection = createWarningLimit();
  app.use(LINK, answerHosts(deps));
  app.get(`${LINK}${ENGINE}`, (request) => {
    throw refusalOf(request, deps) ?? new AppError('invalid_argument', 'it expects the header Upgrade: tcp');
  });
  app.post(
    '/v1/join',
    express.json({ limit: BODY_LIMIT_BYTES, inflate: false }),
    async (request, response) => {
      const limited = withDeadline(ctx, ANSWER_MS);
      const parsed = joinRequest.safeParse(request.body);
      if (!parsed.success)
        throw new AppError(
          'invalid_argument',
          'invalid join request: check that both hosts run the same version of the plugin',
        );
      const { id, secret, attempt } = parsed.data;
      // The number of attempts is not limited: 192 bits cannot be guessed, and a limit would also block valid tokens.
      await deps.tokens.check(limited, id, secret);
      await rejectDuplicates(limited, deps, parsed.data);
      await deps.tokens.use(limited, id, attempt);
      await expectArrival(limited, deps.state, parsed.data);
      ctx.log.info({ node: parsed.data.node, hostname: parsed.data.hostname }, 'a host joins the cluster');
      response.json(await describeCluster(limited, deps));
    },
  );
  app.use((_request, _response) => {
    throw new AppError('not_found', 'unknown path: send join requests to POST /v1/join');
  });
  const failed: ErrorRequestHandler = (reason: unknown, request, response, _next) => {
    const error = AppError.from(reason, 'invalid_argument');
    // A host with CLUSTER_API=off can refuse its engine many times a minute.
    const level = request.path === `${LINK}${ENGINE}` ? 'debug' : levelOfRejection();
    ctx.log[level]({ err: error }, 'request of another host rejected; at most one warning a minute says so');
    const status = hasCode(error, 'invalid_argument') ? 403 : hasCode(error, 'not_found') ? 404 : 409;
    response.status(status).json({ error: { code: error.code, message: error.message } });
  };
  app.use(failed);
  return app;
}

async function describeCluster(ctx: Ctx, deps: JoinServerParts): Promise<JoinAnswer> {
  const entry = await deps.state.get(ctx, keys.cluster);
  if (!entry)
    throw new AppError('unavailable', 'the cluster has no record in etcd yet: try again in a moment');
  const { id, incarnation = 0 } = records.cluster.decode(entry.key, entry.value);
  const { authority, caKey } = deps.certificates();
  return {
    cluster: id,
    incarnation,
    authority: authority.toString(),
    authorityKey: caKey.toString(),
    endpoints: deps.membership.current.endpoints,
  };
}

/** Cloned machines have the same node ID, and copied settings contain the same address. */
async function rejectDuplicates(
  ctx: Ctx,
  { state }: JoinServerParts,
  newHost: JoinRequestBody,
): Promise<void> {
  if (isIP(newHost.advertise) === 0)
    throw new AppError(
      'invalid_argument',
      `${quote(newHost.advertise)} cannot be advertised: give an IP address`,
    );
  const { peerUrl } = urlsOf(newHost.advertise, newHost.port);
  const { entries } = await state.range(ctx, keys.peers);
  const peers = records.peer.decodeAll(entries);
  const namesake = peers.find(({ node }) => node === newHost.node);
  const isAlive = async (node: string) => (await state.get(ctx, keys.alive(node))) !== null;
  if (namesake && namesake.peerUrl !== peerUrl && (await isAlive(newHost.node)))
    throw new AppError(
      'conflict',
      `host ${namesake.hostname} of the cluster is alive and has the same node ID ${newHost.node} as the new host. Cloned machines have the same ` +
        'engine ID, from which the node ID comes. On the new host, run: docker plugin disable -f openebs; rm /var/lib/openebs/node.json; ' +
        'docker plugin set openebs NODE_ID=NAME; docker plugin enable openebs. Then join again',
    );
  const neighbour = peers.find((peer) => peer.peerUrl === peerUrl && peer.node !== newHost.node);
  if (neighbour && (await isAlive(neighbour.node)))
    throw new AppError(
      'conflict',
      `host ${neighbour.hostname} of the cluster already uses the address ${newHost.advertise} and is alive: give the new host its ` +
        'own address with --advertise',
    );
}
