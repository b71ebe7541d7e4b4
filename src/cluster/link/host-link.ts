/** Puts the link of this host together. Its contract is in link.ts. */
import { type Duplex, type Readable, addAbortSignal } from 'node:stream';
import { type Ctx, withDeadline } from '../../context.js';
import { retryUntilDone } from '../../lib/retry.js';
import { Client, unknownHost } from './client.js';
import { clockRoute, serveClock } from './clock.js';
import { Connections } from './connections.js';
import type { Address, Link, LinkHost, OnProgress, RequestRoute, Route, StreamUpload } from './link.js';
import { type IncomingCall, Routes } from './routes.js';
import { listen } from './server.js';
import type { Trust } from './trust.js';

export interface HostLinkOptions {
  readonly node: string;
  /** How this host recognizes others; null if there can be none (CLUSTER=none). */
  readonly trust: Trust | null;
  /** Where this host listens; null if no other host can reach it. */
  readonly address: Address | null;
  /** The time between two checks of the hosts that have open connections. */
  readonly checkMs?: number;
  /** The time limit for receiving a request. It does not apply to calls from hosts of the cluster. */
  readonly requestTimeoutMs?: number;
}

/** The default time between two checks, and the time that a host has to answer one. */
const CHECK_MS = 5000;
const REQUEST_TIMEOUT_MS = 15_000;
/** Made once, because the stack trace of a new reason costs more than many a request to this host. */
const ENDED = new DOMException('This operation was aborted', 'AbortError');

/** The link of this host. It works until the signal of its context aborts. */
export class HostLink extends Routes implements Link {
  readonly #ctx: Ctx;
  readonly #options: HostLinkOptions;
  readonly #connections: Connections;
  readonly #client: Client | null;

  constructor(ctx: Ctx, options: HostLinkOptions) {
    super();
    const { node, trust, checkMs = CHECK_MS } = options;
    this.#ctx = ctx;
    this.#options = options;
    this.#connections = new Connections(ctx, (other) => this.#isLost(other), checkMs);
    this.#client = trust && new Client({ node, trust, connections: this.#connections });
    serveClock(ctx, this);
  }

  /**
   * Starts to accept calls, if this host has an address. Retries until the port is free, and then resolves.
   * Never rejects.
   */
  async listen(): Promise<void> {
    const ctx = this.#ctx;
    const { node, trust, address, requestTimeoutMs = REQUEST_TIMEOUT_MS } = this.#options;
    if (trust === null || address === null) return;
    await retryUntilDone(ctx, 'listen for other hosts', async () => {
      await listen(ctx, address, {
        node,
        trust,
        routes: this,
        connections: this.#connections,
        requestTimeoutMs,
      });
      ctx.log.info({ address: address.host, port: address.port }, 'listening for other hosts');
    }).catch(() => undefined);
  }

  hosts(): readonly LinkHost[] {
    return this.#options.trust?.hosts() ?? [];
  }

  async request<Input, Output>(
    ctx: Ctx,
    node: string,
    route: RequestRoute<Input, Output>,
    input: Input,
    onProgress?: OnProgress,
  ): Promise<Output> {
    if (node !== this.#options.node)
      return this.#clientFor(node, route).request(ctx, node, route, input, onProgress);
    const ended = new AbortController();
    try {
      return route.output.parse(
        await this.runRequest(this.#ownCall(route, input, [ctx.signal, ended.signal]), onProgress),
      );
    } finally {
      ended.abort(ENDED);
    }
  }

  async stream<Input>(
    ctx: Ctx,
    node: string,
    route: Route<Input>,
    upload: StreamUpload<Input>,
  ): Promise<Readable> {
    if (node !== this.#options.node) return this.#clientFor(node, route).stream(ctx, node, route, upload);
    const answer = await whileOpen((closed) =>
      this.runStream(this.#ownCall(route, upload.input, [ctx.signal, closed]), upload.body),
    );
    return addAbortSignal(ctx.signal, answer);
  }

  async tunnel<Input>(ctx: Ctx, node: string, route: Route<Input>, input: Input): Promise<Duplex> {
    if (node !== this.#options.node) return this.#clientFor(node, route).tunnel(ctx, node, route, input);
    return whileOpen((closed) => this.runTunnel(this.#ownCall(route, input, [closed])));
  }

  #ownCall({ name }: Route<unknown>, input: unknown, signals: AbortSignal[]): IncomingCall {
    return { name, input, from: this.#options.node, signal: AbortSignal.any(signals) };
  }

  #clientFor(node: string, route: Route<unknown>): Client {
    if (this.#client === null) throw unknownHost(node, route);
    return this.#client;
  }

  /** A host that does not listen cannot be asked. Only the kernel's probes find out that it is gone. */
  async #isLost(node: string): Promise<boolean> {
    if (!this.hosts().some((host) => host.node === node && host.address !== null)) return false;
    return this.request(withDeadline(this.#ctx, CHECK_MS), node, clockRoute, undefined).then(
      () => false,
      () => true,
    );
  }
}

/**
 * Gives a local handler the same signal as a remote one: it aborts when the result closes, or if `open`
 * fails.
 */
async function whileOpen<Result extends Readable>(
  open: (closed: AbortSignal) => Promise<Result>,
): Promise<Result> {
  const closed = new AbortController();
  try {
    return (await open(closed.signal)).once('close', () => {
      closed.abort();
    });
  } catch (reason) {
    closed.abort();
    throw reason;
  }
}
