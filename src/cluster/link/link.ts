/**
 * The channel between the hosts of a cluster: HTTP with certificates of the cluster's own authority on both sides, on the port that
 * also accepts new hosts. Bodies are streams in both directions, and a tunnel carries any bytes. The host that is asked decides what it
 * answers (engines/own-engine.ts).
 */
import { Router } from 'express';
import type { IncomingMessage } from 'node:http';
import { request, type RequestOptions } from 'node:https';
import type { Duplex, Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { TLSSocket } from 'node:tls';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { openHttp } from '../../lib/http-call.js';
import { asObject, asText, parseJson } from '../../lib/json.js';
import type { Certificates } from '../certificates/certificates.js';
import type { Address } from '../discovery/discovery.js';
import { HOST_PASS, withPass } from './pass.js';

const PROBE_AFTER_MS = 15_000;

/** All paths of the channel begin with it. */
export const LINK = '/v1/host';

export interface HostRequest extends Address {
  /** Without `LINK`. */
  readonly path: string;
  readonly certificates: Pick<Certificates, 'ca' | 'caKey' | 'host'>;
  /** Without it, this is a GET request, otherwise POST. */
  readonly body?: string | Readable;
}

/**
 * Asks another host, and returns its answer as a stream, which can still fail. The port is that for join requests.
 * @throws AppError `unavailable` if the host cannot be reached, belongs to another cluster, or rejects the request
 */
export async function askHost(
  { signal }: Pick<Ctx, 'signal'>,
  { body, ...to }: HostRequest,
): Promise<IncomingMessage> {
  const method = body === undefined ? 'GET' : 'POST';
  try {
    const answer = await openHttp(request, { ...optionsOf(to), method, signal }, body);
    if (answer.statusCode === 200) return answer;
    answer.destroy();
    throw new AppError('unavailable', `it answered with HTTP status ${String(answer.statusCode)}`);
  } catch (reason) {
    throw AppError.from(reason, 'unavailable', `cannot ask the host at ${to.host}`);
  }
}

/** Header with the node ID of the host that a tunnel is for: another host may have its address now. */
export const FOR_NODE = 'openebs-node';
/** Header with the node ID of the host that asks. */
export const FROM_NODE = 'openebs-from';

/**
 * Opens a connection for any bytes to what another host offers at this path. The signal only limits the time until it is open.
 * @throws AppError with the reason why the host refuses, which calls the host `it`: `invalid_argument` if a retry cannot succeed,
 *   otherwise `unavailable`. Any other error if the host does not answer.
 */
export function openTunnel(
  { signal }: Pick<Ctx, 'signal'>,
  { from, node, ...to }: HostRequest & { readonly from: string; readonly node: string },
): Promise<Duplex> {
  const headers = { Connection: 'Upgrade', Upgrade: 'tcp', [FOR_NODE]: node, [FROM_NODE]: from };
  // The other host may still send after this one has finished.
  const options = { ...optionsOf(to), headers, signal, allowHalfOpen: true };
  return new Promise((resolve, reject) => {
    const sent = request(options).on('error', reject);
    sent.on('upgrade', (_answer, socket, head) => {
      socket.unshift(head);
      resolve(socket);
    });
    sent.on('response', (answer) => {
      readRefusal(answer).then(reject, reject);
    });
    sent.end();
  });
}

async function readRefusal(answer: IncomingMessage): Promise<AppError> {
  const { code, message } = asObject(asObject(parseJson(await text(answer)))['error']);
  return new AppError(
    code === 'invalid_argument' ? code : 'unavailable',
    asText(message) || `it answered with HTTP status ${String(answer.statusCode)}`,
  );
}

function optionsOf({ host, port, path, certificates: own }: HostRequest): RequestOptions {
  const tls = { ca: own.ca, cert: own.host.certificate, key: own.host.key, servername: 'localhost' };
  const pass = withPass(HOST_PASS, own.caKey.toString());
  return { host, port, path: `${LINK}${path}`, agent: false, ...tls, ...pass, minVersion: 'TLSv1.3' };
}

/**
 * Copies bytes in both directions. Each direction ends on its own: after `echo x | docker run -i`, the output comes when the input
 * has ended. If one connection breaks, the other one is closed.
 */
export function connectStreams(one: Duplex, other: Duplex): void {
  const copy = (from: Duplex, to: Duplex) => {
    // A tunnel may be silent for hours. The kernel's probes end it if the other host is gone.
    if (from instanceof TLSSocket) from.setKeepAlive(true, PROBE_AFTER_MS);
    // A late error, after both directions have ended, must not end the process.
    from.on('error', () => undefined);
    // Both pipelines, HTTP and TLS wait for the end of the connection: that is one more than Node expects.
    from.setMaxListeners(20);
    pipeline(from, to).catch(() => undefined);
  };
  copy(one, other);
  copy(other, one);
}

export function answerHosts({ node }: { readonly node: string }): Router {
  const router = Router();
  router.use(({ socket }, _response, next) => {
    if (!isOfCluster(socket))
      throw new AppError('invalid_argument', 'only hosts of the cluster may ask this');
    next();
  });
  router.get('/', (_request, response) => {
    response.json({ node, now: Date.now() });
  });
  return router;
}

export function isOfCluster(socket: unknown): boolean {
  return socket instanceof TLSSocket && socket.authorized;
}
