/**
 * Connects other hosts of the cluster with the Docker engine of this host, if CLUSTER_API is on. It only copies bytes: Docker's API
 * upgrades connections in several ways, and a proxy that interprets them breaks some.
 */
import type { IncomingMessage } from 'node:http';
import { connect } from 'node:net';
import type { Duplex } from 'node:stream';
import { TLSSocket } from 'node:tls';
import { AppError } from '../../errors.js';
import { type Certificates, isHost } from '../certificates/certificates.js';
import { connectStreams, FOR_NODE, FROM_NODE, LINK } from '../link/link.js';
import type { Tunnels } from './tunnels.js';

/** Path of the tunnel, without `LINK`. */
export const ENGINE = '/engine';

export interface SharedEngine {
  readonly node: string;
  readonly certificates: () => Pick<Certificates, 'ca'>;
  readonly tunnels: Pick<Tunnels, 'keep'>;
  /** Docker's socket; null if CLUSTER_API is off. */
  readonly engineSocket: string | null;
}

export function isTunnel(request: IncomingMessage, shared: SharedEngine): boolean {
  const { url } = request;
  return url === `${LINK}${ENGINE}` && refusalOf(request, shared) === null;
}

/** The messages call this host `it`. */
export function refusalOf(
  { headers, socket }: IncomingMessage,
  { certificates, node, engineSocket }: SharedEngine,
): AppError | null {
  if (!(socket instanceof TLSSocket && isHost(socket, certificates())))
    return new AppError('invalid_argument', 'only the plugins of the cluster may use it');
  if (engineSocket === null)
    return new AppError(
      'invalid_argument',
      'its setting CLUSTER_API is off. To share its Docker engine with the cluster, run there: ' +
        'docker plugin disable -f openebs; docker plugin set openebs CLUSTER_API=on; docker plugin enable openebs',
    );
  if ((headers[FOR_NODE] ?? node) === node) return null;
  return new AppError(
    'unavailable',
    'another host has its address now. To find out why, run: docker openebs cluster status',
  );
}

/** Answers the request for a tunnel. `head` is what the other host has already sent after it. */
export function openEngine(
  shared: SharedEngine,
  request: IncomingMessage,
  { caller, head }: { readonly caller: Duplex; readonly head: Buffer },
): void {
  // Node before 24.9 ignores `shouldUpgradeCallback`, and would let everybody in.
  if (!isTunnel(request, shared)) {
    caller.destroy();
    return;
  }
  shared.tunnels.keep(String(request.headers[FROM_NODE]), { stream: caller, isAccepted: true });
  // At once: after the end of the input it would be too late.
  caller.unshift(head);
  const engine = connect({ path: shared.engineSocket ?? '', allowHalfOpen: true });
  const refuse = ({ message }: Error) => {
    const error = { message: `its Docker engine does not answer (${message}): start Docker there` };
    caller.end(`HTTP/1.1 503 Unavailable\r\nConnection: close\r\n\r\n${JSON.stringify({ error })}`);
  };
  caller.on('error', () => engine.destroy());
  engine.once('error', refuse).once('connect', () => {
    engine.off('error', refuse);
    caller.write('HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n');
    connectStreams(caller, engine);
  });
}
