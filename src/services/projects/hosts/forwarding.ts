/**
 * Lets a command on any host call the routes for projects on the host that has the project, or its files.
 * These routes take paths and run containers, so that host needs CLUSTER_API=on.
 */
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { z } from 'zod';
import type { AdminRoute } from '../../../admin/route.js';
import type { Route } from '../../../cluster/link/link.js';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { parseJson } from '../../../lib/json.js';
import type { Core } from '../../core.js';
import { requireSharedEngine } from '../../shared-engine.js';

export const routeNameShape = z.object({ method: z.enum(['GET', 'POST', 'DELETE']), path: z.string() });
/** The path is as the route declares it. */
export type RouteName = z.infer<typeof routeNameShape>;

/** The body is the input of the route, and the answer its result. Both can be too large for a request. */
const forwardRoute: Route<RouteName> = {
  name: 'project-request',
  action: 'reach the project on',
  input: routeNameShape,
};

export class Forwarding {
  readonly #core: Core;
  readonly #routes: AdminRoute[] = [];

  constructor(life: Ctx, core: Core) {
    this.#core = core;
    core.link.serveStream(life, forwardRoute, async (_caller, { input, body }) => {
      requireSharedEngine(core);
      const answer = await this.#run(input, parseJson(await text(body)));
      return Readable.from([Buffer.from(JSON.stringify(answer ?? {}))]);
    });
  }

  /** Lets other hosts call these routes, and returns them. */
  share<Routes extends readonly AdminRoute[]>(routes: Routes): Routes {
    this.#routes.push(...routes);
    return routes;
  }

  /** Calls a shared route on any host, and returns its answer. */
  async call(ctx: Ctx, node: string, route: RouteName, input: unknown): Promise<unknown> {
    if (node === this.#core.node) return this.#run(route, input);
    // The answer can name files, which a rollback on this host then writes.
    requireSharedEngine(this.#core);
    const body = Readable.from([Buffer.from(JSON.stringify(input))]);
    return parseJson(
      await text(await this.#core.link.stream(ctx, node, forwardRoute, { input: route, body })),
    );
  }

  #run({ method, path }: RouteName, input: unknown): unknown {
    const route = this.#routes.find((one) => one.method === method && one.path === path);
    // The error of a parser could quote a password.
    const parsed = route?.input.safeParse(input);
    if (route && parsed?.success) return route.handle(parsed.data);
    throw new AppError(
      'invalid_argument',
      'it does not understand the request: give both hosts the same version',
    );
  }
}
