/** The joining host's side of a join: asks hosts of the cluster one after the other until one accepts. */
import { hash, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { request } from 'node:https';
import { connect, type TLSSocket } from 'node:tls';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { BACKLOG_WAIT_MS } from '../../lib/bounded-listener.js';
import { callHttp, type HttpAnswer } from '../../lib/http-call.js';
import { hostPort, isLoopback } from '../../lib/addresses.js';
import type { Address } from '../link/link.js';
import { withPass } from '../link/pass.js';
import type { JoinToken } from './token-text.js';
import { requirePrivate } from '../private-network.js';
import {
  BODY_LIMIT_BYTES,
  JOIN_PATH,
  type JoinAnswer,
  joinAnswer,
  type JoinRequestBody,
  refusal,
} from './protocol.js';

export interface Joining extends Omit<JoinRequestBody, 'id' | 'secret' | 'advertise'> {
  readonly token: JoinToken;
  /**
   * The address of this host for others. If it is null, the local address of the connection to the cluster is
   * used.
   */
  readonly advertise: string | null;
  /** Allows public addresses. */
  readonly isNetworkTrusted?: boolean;
}

const CONNECT_MS = 4000;
const ANSWER_MS = 20_000;
const WRONG_AUTHORITY =
  'the certificate authority of that host is not the one in the token. Either the host belongs to another cluster, or its cluster has replaced ' +
  'the authority since the token was created: then create a new token there with "docker openebs cluster token create"';

/**
 * Asks the candidates in order, until one accepts this host.
 * @throws AppError `invalid_argument` or `conflict` if the cluster rejects this host, `unavailable` with all
 * reasons
 */
export async function askToJoin(ctx: Ctx, candidates: readonly Address[], joining: Joining) {
  const { token, isNetworkTrusted = false, ...host } = joining;
  const { id, secret } = token;
  const failures: string[] = [];
  for (const candidate of candidates) {
    if (ctx.signal.aborted) break;
    const at = hostPort(candidate.host, candidate.port);
    try {
      const { authority, localAddress } = await checkAuthority(ctx, candidate, token);
      const advertise = joining.advertise ?? localAddress;
      if (isLoopback(advertise))
        throw new AppError(
          'invalid_argument',
          `this host reaches ${at} over loopback, so it does not know at which address other hosts can reach it: give that address with --advertise`,
        );
      if (!isNetworkTrusted) requirePrivate([advertise, candidate.host]);
      const { signal } = withDeadline(ctx, ANSWER_MS);
      const options = {
        ...candidate,
        ...tlsFor(token),
        path: JOIN_PATH,
        method: 'POST',
        ca: authority,
        signal,
        agent: false,
      };
      const headers = { 'content-type': 'application/json' };
      const body = JSON.stringify({ ...host, id, secret, advertise } satisfies JoinRequestBody);
      const answer = await callHttp(request, { ...options, headers }, { body, maxBytes: BODY_LIMIT_BYTES });
      return { ...read(answer), advertise };
    } catch (reason) {
      if (reason instanceof AppError && reason.code !== 'unavailable') throw reason;
      failures.push(`${at}: ${AppError.from(reason).message}`);
    }
  }
  throw new AppError(
    'unavailable',
    candidates.length === 0
      ? 'found no host of the cluster: name one with --discovery static:ADDRESS'
      : `could not join through any host of the cluster (${failures.join('; ')}): check that one of them runs and that this ` +
          'host can reach it, or name another host with --discovery static:ADDRESS',
  );
}

/** Runs before the join request, so that a foreign host never gets the secret of the token. */
async function checkAuthority(
  ctx: Ctx,
  { host, port }: Address,
  token: JoinToken,
): Promise<{ authority: string; localAddress: string }> {
  const socket = connect({ host, port, ...tlsFor(token), rejectUnauthorized: false });
  try {
    await reach(ctx, socket, 'connect', CONNECT_MS);
    // The host is reachable, but connections of unauthenticated callers may be queued ahead of this one.
    await reach(ctx, socket, 'secureConnect', BACKLOG_WAIT_MS);
    const { issuerCertificate } = socket.getPeerCertificate(true) as {
      issuerCertificate?: { raw?: Buffer };
    };
    const raw = issuerCertificate?.raw;
    if (!raw || hash('sha256', raw) !== token.authority) throw new AppError('unavailable', WRONG_AUTHORITY);
    return {
      authority: new X509Certificate(raw).toString(),
      localAddress: socket.localAddress?.replace(/^::ffff:/, '') ?? '',
    };
  } finally {
    socket.destroy();
  }
}

/** Waits until a new connection has reached a stage. */
async function reach(
  ctx: Ctx,
  socket: TLSSocket,
  stage: 'connect' | 'secureConnect',
  ms: number,
): Promise<void> {
  const { signal } = withDeadline(ctx, ms);
  try {
    await once(socket, stage, { signal });
  } catch (reason) {
    if (ctx.signal.aborted) throw new AppError('unavailable', 'the request was canceled');
    if (signal.aborted) throw new AppError('unavailable', `no answer within ${String(ms / 1000)} s`);
    throw AppError.from(reason, 'unavailable');
  }
}

function read({ status, text }: HttpAnswer): JoinAnswer {
  const json = parse(text);
  if (status === 200) {
    const answer = joinAnswer.safeParse(json);
    if (answer.success) return answer.data;
    throw new AppError(
      'unavailable',
      'its answer is invalid: check that both hosts run the same version of the plugin',
    );
  }
  const rejected = refusal.safeParse(json);
  if (!rejected.success) throw new AppError('unavailable', `it answered with HTTP status ${String(status)}`);
  const { code, message } = rejected.data.error;
  throw new AppError(code === 'conflict' || code === 'invalid_argument' ? code : 'unavailable', message);
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

/**
 * Returns the TLS options for one connection. The certificates of all hosts are valid for its name, and its
 * pass does not reveal the secret.
 */
function tlsFor({ id, secret }: JoinToken) {
  return { servername: 'localhost', minVersion: 'TLSv1.3', ...withPass(id, hash('sha256', secret)) } as const;
}
