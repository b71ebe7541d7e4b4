/** Keeps the admin socket open. */
import { mkdir } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../context.js';
import { sleep } from '../lib/sleep.js';
import { createUnixServer } from '../lib/unix-server.js';
import { type AdminDeps, createRouter } from './router.js';

/** The server behind the admin socket. */
export interface AdminServer {
  /**
   * Serves on this path until ctx.signal aborts. Retries if it cannot listen, or if the socket or its directory was deleted.
   * Logs each new problem once.
   */
  serve(ctx: Ctx, socketPath: string): void;
  /** Waits briefly for running requests, then closes the socket. Call it after the signal of `serve` has aborted. */
  close(): Promise<void>;
}

const DRAIN_MS = 1000;
/** How often to check whether the socket still exists. */
const CHECK_MS = 5000;

/** Creates the server of the admin API. It has its own socket, separate from the one for Docker's protocol. */
export function createAdminServer(deps: AdminDeps, checkMs = CHECK_MS): AdminServer {
  const server = createUnixServer(createRouter(deps));
  let serving: Promise<void> | undefined;

  async function keepListening(ctx: Ctx, socketPath: string): Promise<void> {
    let lastProblem = '';
    while (!ctx.signal.aborted) {
      try {
        await mkdir(path.dirname(socketPath), { recursive: true, mode: 0o700 });
        await server.listen(socketPath);
        lastProblem = '';
      } catch (err) {
        const problem = err instanceof Error ? err.message : String(err);
        if (problem !== lastProblem) ctx.log.error({ err }, 'cannot listen on the admin socket; retrying');
        lastProblem = problem;
      }
      await sleep(checkMs, ctx.signal);
    }
  }

  return {
    serve(ctx, socketPath) {
      serving ??= keepListening(ctx, socketPath);
    },
    async close() {
      await serving;
      await server.close(DRAIN_MS);
    },
  };
}
