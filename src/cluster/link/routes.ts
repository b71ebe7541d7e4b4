/** The routes that this host serves. Calls from the network and calls from this host itself both end here. */
import { addAbortListener } from 'node:events';
import type { Duplex, Readable } from 'node:stream';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import type {
  LinkCall,
  LinkRoutes,
  OnProgress,
  PublicRoute,
  RequestHandler,
  RequestRoute,
  Route,
  StreamHandler,
  TunnelHandler,
} from './link.js';

/** A call whose input has not been checked yet. */
export interface IncomingCall extends LinkCall<unknown> {
  /** The name of the route. */
  readonly name: string;
  /** Aborts when the caller is gone. */
  readonly signal: AbortSignal;
}

/** A public route, with the context of the layer that serves it. */
export interface ServedPublicRoute {
  readonly ctx: Ctx;
  readonly route: PublicRoute;
}

/**
 * The table of routes. Its methods that run a handler throw `unavailable` if there is none, and
 * `invalid_argument` for a wrong input.
 */
export class Routes implements LinkRoutes {
  readonly #requests = new Map<string, (call: IncomingCall, onProgress: OnProgress) => Promise<unknown>>();
  readonly #streams = new Map<string, (call: IncomingCall, body: Readable) => Promise<Readable>>();
  readonly #tunnels = new Map<string, (call: IncomingCall) => Promise<Duplex>>();
  readonly #public = new Map<string, ServedPublicRoute>();

  serveRequest<Input, Output>(
    ctx: Ctx,
    route: RequestRoute<Input, Output>,
    handler: RequestHandler<Input, Output>,
  ): void {
    add(ctx, this.#requests, route.name, (call, onProgress) =>
      handler(contextOf(ctx, call), check(route, call), onProgress),
    );
  }

  serveStream<Input>(ctx: Ctx, route: Route<Input>, handler: StreamHandler<Input>): void {
    add(ctx, this.#streams, route.name, (call, body) =>
      handler(contextOf(ctx, call), { ...check(route, call), body }),
    );
  }

  serveTunnel<Input>(ctx: Ctx, route: Route<Input>, handler: TunnelHandler<Input>): void {
    add(ctx, this.#tunnels, route.name, (call) => handler(contextOf(ctx, call), check(route, call)));
  }

  servePublic(ctx: Ctx, route: PublicRoute): void {
    add(ctx, this.#public, route.path, { ctx, route });
  }

  async runRequest(call: IncomingCall, onProgress: OnProgress = () => undefined): Promise<unknown> {
    return find(this.#requests, call)(call, onProgress);
  }

  async runStream(call: IncomingCall, body: Readable): Promise<Readable> {
    return find(this.#streams, call)(call, body);
  }

  async runTunnel(call: IncomingCall): Promise<Duplex> {
    return find(this.#tunnels, call)(call);
  }

  findPublic(path: string): ServedPublicRoute | undefined {
    return this.#public.get(path);
  }

  /** Returns the keys for passes of all public routes, by holder. */
  async passKeys(ctx: Ctx): Promise<ReadonlyMap<string, string>> {
    const found = await Promise.all([...this.#public.values()].map(({ route }) => route.passKeys(ctx)));
    return new Map(found.flatMap((keys) => [...keys]));
  }
}

function add<Entry>({ signal }: Ctx, table: Map<string, Entry>, name: string, entry: Entry): void {
  if (table.has(name)) throw new AppError('internal', `the link already has a route ${name}`);
  table.set(name, entry);
  addAbortListener(signal, () => table.delete(name));
}

/**
 * A missing route is not `not_found`: the caller would conclude that the object of its call does not exist.
 */
function find<Entry>(table: ReadonlyMap<string, Entry>, { name }: IncomingCall): Entry {
  const entry = table.get(name);
  if (entry !== undefined) return entry;
  throw new AppError(
    'unavailable',
    `it does not serve the route ${name}: wait until its plugin has started, and check that both hosts run the same version`,
  );
}

function check<Input>(route: Route<Input>, { from, input }: IncomingCall): LinkCall<Input> {
  const parsed = route.input.safeParse(input);
  if (parsed.success) return { from, input: parsed.data };
  throw new AppError(
    'invalid_argument',
    `invalid request (${z.prettifyError(parsed.error)}): check that both hosts run the same version of the plugin`,
  );
}

function contextOf({ log, signal }: Ctx, call: IncomingCall): Ctx {
  return { log, signal: AbortSignal.any([signal, call.signal]), requestId: `link ${call.name}` };
}
