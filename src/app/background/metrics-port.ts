/**
 * Serves the metrics, and nothing else, at the TCP address of the setting METRICS_LISTEN. No caller is
 * authenticated.
 */
import { createServer, type RequestListener } from 'node:http';
import type { ListenAddress } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { listenBounded } from '../../lib/bounded-listener.js';
import { reuseFor } from '../../lib/shared-calls.js';
import { answerOnce, WaitingRoom } from '../../lib/waiting-room.js';
import type { MetricsText } from './reporter.js';

const REQUESTS_PER_SECOND = 5;
/**
 * The metrics of many volumes are expensive to collect, so callers must not decide how often that happens.
 */
const REUSE_MS = 2000;

/**
 * Opens the port, which stays open until the signal aborts.
 * @throws `unavailable` if another program has the port, or if this host does not have the address
 */
export async function openMetricsPort(
  ctx: Ctx,
  address: ListenAddress,
  read: () => Promise<MetricsText>,
): Promise<void> {
  const server = createServer(answerOnce(createAnswer(ctx, read)));
  const room = new WaitingRoom(server, { admissionsPerSecond: REQUESTS_PER_SECOND });
  // Later errors concern single connections, for example if there are no more file descriptors.
  server.on('error', () => undefined);
  await listenBounded(server, address).catch((reason: unknown) => {
    const { code = 'unknown error' } = reason as NodeJS.ErrnoException;
    throw new AppError(
      'unavailable',
      `cannot listen on port ${String(address.port)} of ${address.host} (${code}): set METRICS_LISTEN to a free port at an address of this host. Volumes are not affected`,
    );
  });
  const close = () => {
    room.close();
    server.close().closeAllConnections();
  };
  if (ctx.signal.aborted) close();
  else ctx.signal.addEventListener('abort', close);
}

function createAnswer({ log }: Ctx, read: () => Promise<MetricsText>): RequestListener {
  const collect = reuseFor(REUSE_MS, async () => {
    try {
      const { contentType, text } = await read();
      // Slow readers share one buffer. Node would copy a string for each of them.
      return { status: 200, contentType, body: Buffer.from(text) };
    } catch (err) {
      log.warn({ err }, 'cannot collect the metrics');
      return {
        status: 500,
        contentType: 'text/plain',
        body: "cannot collect the metrics: see the plugin's log\n",
      };
    }
  });
  return ({ method, url }, response) => {
    if (method !== 'GET' || url?.split('?')[0] !== '/metrics') {
      response.writeHead(404).end('this port serves only GET /metrics\n');
      return;
    }
    void collect().then(({ status, contentType, body }) =>
      response.writeHead(status, { 'content-type': contentType }).end(body),
    );
  };
}
