/**
 * Connects other hosts of the cluster with the Docker engine of this host, if CLUSTER_API is on. It only
 * copies bytes: Docker's API upgrades connections in several ways, and a proxy that interprets them breaks
 * some.
 */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { BACKLOG_WAIT_MS } from '../../lib/bounded-listener.js';
import type { LinkRoutes, Route } from '../link/link.js';

/**
 * The command `docker` waits 2 s for its first answer. Afterwards it would connect again, and wait once more.
 */
export const OPEN_MS = 1500;

/** The tunnel to the Docker engine of a host. */
export const engineRoute: Route<undefined> = {
  name: 'engine',
  action: 'use the Docker engine of',
  input: z.undefined(),
  timeoutMs: OPEN_MS,
};

/**
 * The same tunnel with a longer timeout, for a host with a heartbeat. If its kernel accepts the connection,
 * the host is only busy: unauthenticated callers may fill its backlog.
 */
export const liveEngineRoute: Route<undefined> = {
  ...engineRoute,
  connectTimeoutMs: OPEN_MS,
  timeoutMs: BACKLOG_WAIT_MS,
};

/** Whether and where this host shares its engine. */
export interface SharedEngine {
  /** Docker's socket; null if CLUSTER_API is off. */
  readonly engineSocket: string | null;
}

/** Serves the tunnel to this host's engine. If CLUSTER_API is off, callers learn how to turn it on. */
export function serveEngine(ctx: Ctx, link: LinkRoutes, shared: SharedEngine): void {
  link.serveTunnel(ctx, engineRoute, async (caller) => {
    if (shared.engineSocket === null)
      throw new AppError(
        'invalid_argument',
        'its setting CLUSTER_API is off. To share its Docker engine with the cluster, run there: ' +
          'docker plugin disable -f openebs; docker plugin set openebs CLUSTER_API=on; docker plugin enable openebs',
      );
    return connectEngine(caller, shared.engineSocket).catch((reason: unknown) => {
      throw new AppError(
        'unavailable',
        `its Docker engine does not answer (${AppError.from(reason).message}): start Docker there`,
      );
    });
  });
}

/**
 * Connects to Docker's socket on this host.
 * @throws the error of the system or of the signal
 */
export async function connectEngine({ signal }: Ctx, path: string): Promise<Socket> {
  const socket = connect({ path, allowHalfOpen: true });
  try {
    await once(socket, 'connect', { signal });
    return socket;
  } catch (reason) {
    socket.destroy();
    throw reason;
  }
}
