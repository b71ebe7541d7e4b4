/**
 * The contract of the link: the service through which the plugins of a cluster call each other, by node ID. A
 * higher layer declares a route, serves it on each host, and calls it on any host. `clock.ts` is the smallest
 * example.
 *
 * GUARANTEES
 * - Both sides prove who they are (trust.ts), and all bytes are encrypted. Only a public route is open to
 *   anybody else.
 * - A call to this host itself runs the handler directly, so it also works on a host without a cluster, where
 *   nothing listens.
 * - The signal of a handler aborts when its caller disconnects, is lost or is no longer trusted
 *   (connections.ts). So a handler can hold something for its caller, and release it on that signal.
 * - The link retries nothing. After `unavailable`, the handler may have run.
 *
 * ERRORS
 * A call throws the AppError of the handler with the same code, or `unavailable` if the host cannot be
 * reached, does not trust this one, or does not serve the route. The message of another host follows "cannot
 * ACTION host NAME: ", so it can call that host `it`.
 */
import type { Duplex, Readable } from 'node:stream';
import type { z } from 'zod';
import type { Ctx } from '../../context.js';

/** Where a host listens. */
export interface Address {
  /** An IP address (IPv6 without brackets), or a name that the system can resolve. */
  readonly host: string;
  readonly port: number;
}

/** Another host of the cluster. */
export interface LinkHost {
  readonly node: string;
  readonly hostname: string;
  /** Where the host listens. It is null for a host that only calls others. */
  readonly address: Address | null;
}

export interface Route<Input> {
  /** Unique among all routes, and part of the URL. */
  readonly name: string;
  /** Completes "cannot ... host web2" in errors, for example "read the clock of". */
  readonly action: string;
  /** The input travels as JSON: up to 1 MiB for a request, and up to 4 KiB for a stream or a tunnel. */
  readonly input: z.ZodType<Input>;
  /**
   * How long a caller waits for another host to begin its answer. Without it, only the caller's signal limits
   * that.
   */
  readonly timeoutMs?: number;
  /**
   * How long a caller waits for the TCP connection. The other host's kernel accepts it even if the plugin is
   * busy.
   */
  readonly connectTimeoutMs?: number;
}

/** A route whose answer is one JSON value of up to 1 MiB. */
export interface RequestRoute<Input, Output> extends Route<Input> {
  readonly output: z.ZodType<Output>;
}

export interface LinkCall<Input> {
  /** Node ID of the caller. */
  readonly from: string;
  readonly input: Input;
}

/**
 * What the caller of a stream sends. The body can have any length. If it is cut off, its reader gets an
 * error, never an early end.
 */
export interface StreamUpload<Input> {
  readonly input: Input;
  readonly body: Readable;
}

export type OnProgress = (doneBytes: number, totalBytes: number) => void;

/** Answers a request. `reportProgress` is cheap: another host gets the newest report once a second. */
export type RequestHandler<Input, Output> = (
  ctx: Ctx,
  call: LinkCall<Input>,
  reportProgress: OnProgress,
) => Promise<Output>;

/**
 * Returns the answer to a stream, before or after it has read the body. The call ends when the answer ends.
 */
export type StreamHandler<Input> = (
  ctx: Ctx,
  call: LinkCall<Input> & StreamUpload<Input>,
) => Promise<Readable>;

/** Returns the connection at which the tunnel ends on this host, for example to a unix socket. */
export type TunnelHandler<Input> = (ctx: Ctx, call: LinkCall<Input>) => Promise<Duplex>;

/**
 * A request that anybody may send, within the limits of the waiting room. The handler has to check the
 * caller's credentials.
 */
export interface PublicRoute {
  /** The whole path of a POST request. */
  readonly path: string;
  readonly maxBytes: number;
  /** `body` is undefined if it is not JSON. */
  answer(ctx: Ctx, body: unknown): Promise<object>;
  /** Returns the keys of the passes that skip the waiting room, by holder (pass.ts). */
  passKeys(ctx: Ctx): Promise<ReadonlyMap<string, string>>;
}

/** Adds routes on this host. Each is served until the signal of `ctx` aborts. */
export interface LinkRoutes {
  serveRequest<Input, Output>(
    ctx: Ctx,
    route: RequestRoute<Input, Output>,
    handler: RequestHandler<Input, Output>,
  ): void;
  serveStream<Input>(ctx: Ctx, route: Route<Input>, handler: StreamHandler<Input>): void;
  serveTunnel<Input>(ctx: Ctx, route: Route<Input>, handler: TunnelHandler<Input>): void;
  servePublic(ctx: Ctx, route: PublicRoute): void;
}

/** Calls routes on any host. */
export interface LinkCalls {
  /** Lists the other hosts, from the record cache. */
  hosts(): readonly LinkHost[];
  /** Sends a value, and returns the answer. Until then, `onProgress` gets the reports of the handler. */
  request<Input, Output>(
    ctx: Ctx,
    node: string,
    route: RequestRoute<Input, Output>,
    input: Input,
    onProgress?: OnProgress,
  ): Promise<Output>;
  /**
   * Sends bytes, and returns the answer as soon as it begins. The answer can still fail, and the signal ends
   * both directions.
   */
  stream<Input>(ctx: Ctx, node: string, route: Route<Input>, upload: StreamUpload<Input>): Promise<Readable>;
  /**
   * Opens a connection for any bytes, whose directions end separately. The signal only limits the time until
   * it is open.
   */
  tunnel<Input>(ctx: Ctx, node: string, route: Route<Input>, input: Input): Promise<Duplex>;
}

export interface Link extends LinkRoutes, LinkCalls {}
