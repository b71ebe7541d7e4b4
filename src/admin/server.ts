/** Keeps the admin socket and the read-only socket open. */
import { mkdir } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../context.js';
import { sleep } from '../lib/sleep.js';
import { createUnixServer } from '../lib/unix-server.js';
import { createReadOnlyRouter, followEngineSocket, type ReadOnlyAccess } from './read-only.js';
import { type AdminApi, createRouter } from './router.js';

export interface AdminServer {
  /**
   * Serves on this path until ctx.signal aborts. Retries if it cannot listen, or if the socket or its
   * directory was deleted. Logs each new problem once.
   * @param readOnly also serves the read-only socket
   */
  serve(ctx: Ctx, socketPath: string, readOnly?: ReadOnlyAccess): void;
  /**
   * Waits briefly for running requests, then closes the sockets. Call it after the signal of `serve` has
   * aborted.
   */
  close(): Promise<void>;
}

interface Server {
  close(drainMs: number): Promise<void>;
}

const DRAIN_MS = 1000;
/** How often to check whether the sockets still exist, and who may use Docker's socket. */
const CHECK_MS = 5000;

/**
 * Creates the server of the admin API. It has its own socket, separate from the one for Docker's protocol.
 */
export function createAdminServer(api: AdminApi, checkMs = CHECK_MS): AdminServer {
  const serving: Promise<Server>[] = [];

  /** Resolves to the server when ctx.signal has aborted. */
  async function keepListening(ctx: Ctx, name: string, server: Server, listen: () => Promise<void>) {
    let lastProblem = '';
    while (!ctx.signal.aborted) {
      try {
        await listen();
        lastProblem = '';
      } catch (err) {
        const problem = err instanceof Error ? err.message : String(err);
        if (problem !== lastProblem) ctx.log.error({ err }, `cannot listen on the ${name} socket; retrying`);
        lastProblem = problem;
      }
      await sleep(checkMs, ctx.signal);
    }
    return server;
  }

  return {
    serve(ctx, socketPath, readOnly) {
      if (serving.length > 0) return;
      const admin = createUnixServer(createRouter(api));
      serving.push(
        keepListening(ctx, 'admin', admin, async () => {
          await mkdir(path.dirname(socketPath), { recursive: true, mode: 0o700 });
          await admin.listen(socketPath);
        }),
      );
      if (readOnly === undefined) return;
      const limited = createUnixServer(createReadOnlyRouter(api, readOnly));
      serving.push(
        keepListening(ctx, 'read-only', limited, () =>
          followEngineSocket(readOnly, () => limited.listen(readOnly.socketPath)),
        ),
      );
    },
    async close() {
      await Promise.all(serving.map(async (server) => (await server).close(DRAIN_MS)));
    },
  };
}
