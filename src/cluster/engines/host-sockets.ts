/**
 * The Docker engine of each host of the cluster as a unix socket of this host. Whoever can use such a socket
 * is root on that host, so only root has access.
 */
import { readdir, rm } from 'node:fs/promises';
import type { Socket } from 'node:net';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { serveSockets } from '../../lib/socket-server.js';
import type { EngineHost, Engines } from './engines.js';
import { connectClient, refuse } from './docker-client.js';

export interface HostSocketsDeps {
  readonly directory: string;
  readonly engines: Pick<Engines, 'hosts' | 'open'>;
  /** Gets the names of all hosts regularly. */
  readonly onHosts?: (names: readonly string[]) => void;
}

/** Serves one socket for each host. Follows the records until the signal aborts. */
export async function serveHostSockets(ctx: Ctx, deps: HostSocketsDeps): Promise<void> {
  const { directory } = deps;
  // An earlier process can have left the sockets of hosts that are no longer in the cluster.
  for (const file of await readdir(directory).catch(() => []))
    await rm(path.join(directory, file), { force: true, recursive: true }).catch(() => undefined);
  await serveSockets(ctx, () => {
    const hosts = hostsByFile(deps);
    deps.onHosts?.([...hosts.values()].map(({ name }) => name));
    const files = [...hosts.keys()];
    return new Map(files.map((file) => [file, (client) => void serve(ctx, deps, { client, file })]));
  });
}

function hostsByFile({ directory, engines }: HostSocketsDeps): Map<string, EngineHost> {
  // This host gets a socket too, so that a script works on every host.
  return new Map(engines.hosts().map((host) => [path.join(directory, `${host.name}.sock`), host]));
}

interface Connection {
  readonly client: Socket;
  readonly file: string;
}

async function serve(ctx: Ctx, deps: HostSocketsDeps, { client, file }: Connection): Promise<void> {
  // The address of the host can have changed.
  const host = hostsByFile(deps).get(file);
  if (!host) {
    client.destroy();
    return;
  }
  try {
    connectClient(client, await deps.engines.open(ctx, host));
  } catch (reason) {
    refuse(client, AppError.from(reason));
  }
}
