import { once } from 'node:events';
import type { RequestListener, Server } from 'node:http';
import { lstat, unlink } from 'node:fs/promises';
import { connect, type Server as NetServer } from 'node:net';
import { AppError } from '../errors.js';

// An import would also load Node's WebSocket client. That would delay the plugin's socket (main.ts).
const { createServer } = process.getBuiltinModule('node:http');

/**
 * HTTP on a unix socket (mode 0600) that never closes idle connections. Docker's client keeps connections
 * open without limit. If we closed one while the client sends a request, the client would repeat the request
 * with an empty body. A client that closes its sending side counts as disconnected: on a unix socket, both
 * look the same.
 */
export function createUnixServer(handler: RequestListener) {
  let closing = false;
  const server = createServer(
    // Docker 20.10 sends an empty Host header; other clients send none.
    { requireHostHeader: false, keepAliveTimeout: 0, requestTimeout: 0, headersTimeout: 0 },
    (request, response) => {
      response.once('close', () => {
        // After the answer, the connection stays open but idle, and `server.close` waits for it. So the
        // server closes it here.
        if (closing) {
          setImmediate(() => {
            server.closeIdleConnections();
          });
        }
      });
      handler(request, response);
    },
  );
  server.timeout = 0;

  return {
    /**
     * Does nothing if this server already listens there. If somebody deleted the socket, closes all
     * connections and listens again.
     * @throws AppError `conflict` when another process listens there, or the path is not a socket.
     */
    async listen(socketPath: string) {
      if (server.listening) {
        if (server.address() === socketPath && (await lstat(socketPath).catch(() => undefined))) return;
        await unbind(server);
      }
      await removeStale(socketPath);
      await bind(server, socketPath).catch((reason: unknown) => {
        throw AppError.from(reason, 'unavailable', `cannot listen on ${socketPath}`);
      });
    },
    /**
     * Accepts no new connections. Requests in progress have drainMs to finish, then their connections are
     * closed.
     */
    async close(drainMs: number) {
      if (!server.listening) return;
      closing = true;
      const cut = setTimeout(() => {
        server.closeAllConnections();
      }, drainMs);
      server.close();
      server.closeIdleConnections();
      await once(server, 'close');
      clearTimeout(cut);
    },
  };
}

/** True if a process listens there. Only a missing socket or a refused connection proves that none does. */
export async function isLive(socketPath: string): Promise<boolean> {
  const socket = connect(socketPath);
  try {
    await once(socket, 'connect');
    return true;
  } catch (reason) {
    return !['ECONNREFUSED', 'ENOENT'].includes((reason as NodeJS.ErrnoException).code ?? '');
  } finally {
    socket.destroy();
  }
}

async function removeStale(socketPath: string): Promise<void> {
  const found = await lstat(socketPath).catch(() => undefined);
  if (found === undefined) return;
  if (!found.isSocket()) {
    throw new AppError('conflict', `cannot listen on ${socketPath}: this file is not a socket; remove it`);
  }
  if (await isLive(socketPath)) {
    throw new AppError('conflict', `cannot listen on ${socketPath}: another process listens there; stop it`);
  }
  await unlink(socketPath).catch(() => undefined);
}

/** Listens on a new socket that only this user can access. */
export async function bind(server: NetServer, socketPath: string): Promise<void> {
  // listen() creates the socket before it returns, so nobody ever sees it with other permissions.
  const before = process.umask(0o177);
  server.listen(socketPath);
  process.umask(before);
  await once(server, 'listening');
}

async function unbind(server: Server): Promise<void> {
  server.close();
  server.closeAllConnections();
  await once(server, 'close');
}
