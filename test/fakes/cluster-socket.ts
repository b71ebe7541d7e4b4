/** The socket for all hosts, in front of the fake engines of engine-cluster.ts. */
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { type IncomingMessage, request } from 'node:http';
import { text } from 'node:stream/consumers';
import { expect } from 'vitest';
import { type ClusterApiDeps, serveClusterApi } from '../../src/cluster/docker-api/server.js';
import type { Ctx } from '../../src/context.js';

interface Cluster extends Omit<ClusterApiDeps, 'reserveName' | 'scheduling' | 'storedOn'> {
  readonly ctx: Ctx;
}

export interface SocketAnswer {
  readonly status: number | undefined;
  readonly body: never;
}

/** Sends one request. The default client is Compose. */
export type Ask = (method: string, path: string, body?: object, userAgent?: string) => Promise<SocketAnswer>;

/**
 * Host two stores the volume `db`. The scheduler takes the host that a label names, and otherwise prefers the
 * last one.
 */
export async function startClusterSocket(cluster: Cluster): Promise<Ask> {
  const { ctx, engines, socketPath } = cluster;
  void serveClusterApi(ctx, {
    ...cluster,
    scheduling: {
      rankForContainer: (_ctx, { node: wanted }) =>
        Promise.resolve(
          engines
            .hosts()
            .toReversed()
            .map(({ name, node }) => ({
              host: node,
              hostname: name,
              isPossible: (wanted ?? name) === name,
              reason: 'its name',
            })),
        ),
    },
    storedOn: (volume) => (volume === 'db' ? 'node-two' : null),
    reserveName: (_ctx, _name, action) => action(),
  });
  await expect.poll(() => existsSync(socketPath), { interval: 2 }).toBe(true);
  return async (method, path, body, userAgent = 'compose') => {
    const options = { socketPath, method, path, headers: { 'user-agent': userAgent }, agent: false };
    const [answer] = (await once(request(options).end(JSON.stringify(body)), 'response')) as [
      IncomingMessage,
    ];
    // The cast: each test says which shape it expects.
    return { status: answer.statusCode, body: JSON.parse((await text(answer)) || 'null') as never };
  };
}
