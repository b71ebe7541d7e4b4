/**
 * Forwards the requests of Docker's clients to the engines of the cluster, and returns their answers as text.
 * It also asks all hosts at once, without waiting for those that are unavailable. `engineOf` is for the
 * plugin's work on one host.
 */
import { type IncomingMessage, request as send } from 'node:http';
import type { Duplex } from 'node:stream';
import type { EngineHost, Engines, EngineHosts } from '../engines/engines.js';
import { type Ctx, withDeadline } from '../../context.js';
import type { Filters } from '../../docker/client.js';
import { EngineAgent, isConnectionReset, MAX_ANSWER_BYTES, openEngine } from '../../docker/engine-call.js';
import { HttpDockerClient, inspectionPathOf, listRequestOf } from '../../docker/http-client.js';
import {
  type Collection,
  type Inspection,
  parseInspection,
  parseList,
  type Summary,
} from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import { BACKLOG_WAIT_MS } from '../../lib/bounded-listener.js';
import { type ApiVersions, closestVersion } from '../../docker/engine-api.js';
import { callHttp, type HttpAnswer, openHttp } from '../../lib/http-call.js';
import { parseJson } from '../../lib/json.js';
import { unlessAborted } from '../../lib/sleep.js';

export interface ApiProxyDeps {
  readonly engines: Pick<Engines, 'hosts' | 'open'>;
  /** How long a host has been unavailable, in milliseconds; 0: it is available; null: unknown. */
  readonly unavailableMs: (node: string) => number | null;
  /**
   * How long a host with a heartbeat may take to connect, or to answer a call with `waitsIfBusy`, in
   * milliseconds. Default: 10 s.
   */
  readonly busyMs?: number;
}

export interface EngineRequest {
  readonly method?: string;
  /** With the query, without the version. */
  readonly path: string;
  /** The API version that the client uses. Empty means the engine's newest version. */
  readonly version: string;
  readonly body?: string;
}

export interface EngineAnswer extends HttpAnswer {
  readonly host: EngineHost;
}

/** What the hosts of the cluster have answered. */
export interface HostAnswers {
  readonly found: readonly EngineAnswer[];
  /** Hosts that did not answer, and a sentence that says why. */
  readonly missing: readonly { readonly host: EngineHost; readonly reason: string }[];
}

/** What the hosts of the cluster have, and which of them did not answer. */
export interface HostResults<Value> extends Pick<HostAnswers, 'missing'> {
  readonly found: readonly { readonly host: EngineHost; readonly value: Value }[];
}

/** Which hosts `askAll` queries, and how long it waits. */
export interface AskOptions {
  /** Default: all hosts. */
  readonly hosts?: readonly EngineHost[];
  /** Also wait for hosts that are busy. This is for calls that would fail without their answer. */
  readonly waitsIfBusy?: boolean;
}

interface Connection {
  readonly agent: TunnelAgent;
  readonly engine: HttpDockerClient;
}

interface RecentFailure {
  readonly reason: string;
  /**
   * True if the failed call had the long timeout. If it had not, a call with the long timeout tries the host
   * again.
   */
  readonly waitsIfBusy: boolean;
  /** Other calls skip the host until this time (monotonic clock). */
  readonly until: number;
}

/** The longest time that a call waits for another host, unless it has `waitsIfBusy`. */
export const ANSWER_TIMEOUT_MS = 1800;
const SIZES_MS = 60_000;
const VERSIONS_MS = 60_000;
/**
 * How long calls skip a host that did not answer. A command makes several calls, and only the first one
 * should wait.
 */
const SKIP_HOST_MS = 5000;

/**
 * Keeps a connection to an engine open between requests. Opening one to another host costs both hosts
 * milliseconds of processor time.
 */
class TunnelAgent extends EngineAgent {
  readonly #open: () => Promise<Duplex>;

  constructor(open: () => Promise<Duplex>) {
    super({ keepAlive: true, maxFreeSockets: 1 });
    this.#open = open;
  }

  override createConnection(
    _options: unknown,
    done: (error: Error | null, connection?: Duplex) => void,
  ): null {
    this.#open().then((connection) => {
      // Otherwise it would stay half open, and the next request would fail.
      connection.once('end', () => connection.destroy());
      done(null, connection);
    }, done);
    return null;
  }
}

/** Asks one engine or all of them, with a version of the API that each one knows. */
export class ApiProxy {
  readonly #deps: ApiProxyDeps;
  /** The key is the node ID and the address. */
  readonly #connections = new Map<string, Connection>();
  /** Node -> the versions that its engine speaks. */
  readonly #versions = new Map<string, { readonly until: number; readonly found: Promise<ApiVersions> }>();

  /** The hosts that did not answer, by node. */
  readonly #silent = new Map<string, RecentFailure>();
  readonly #busyMs: number;

  constructor(deps: ApiProxyDeps) {
    this.#deps = deps;
    this.#busyMs = deps.busyMs ?? BACKLOG_WAIT_MS;
  }

  hosts(): EngineHosts {
    return this.#deps.engines.hosts();
  }

  own(): EngineHost {
    return this.hosts()[0];
  }

  /** How long the host has had no heartbeat, in milliseconds; 0 if it has one. */
  unavailableMs({ node, peer }: EngineHost): number {
    return peer === null ? 0 : (this.#deps.unavailableMs(node) ?? 0);
  }

  isUnavailable(host: EngineHost): boolean {
    return this.unavailableMs(host) > 0;
  }

  /**
   * Returns the API version closest to `wanted` that the host's engine supports. Engines of different
   * releases may have no version in common.
   */
  async versionFor(ctx: Ctx, host: EngineHost, wanted: string): Promise<string> {
    // The client has already negotiated its version with the engine of this host.
    if (host.peer === null || wanted === '') return wanted;
    let known = this.#versions.get(host.node);
    if (!known || performance.now() >= known.until) {
      // Other callers share this request, so it must not use this caller's signal.
      const signal = AbortSignal.timeout(this.isUnavailable(host) ? ANSWER_TIMEOUT_MS : this.#busyMs);
      const found = this.#send({ ...ctx, signal }, host, { path: '/version', version: '' }).then(
        ({ text }) => (parseJson(text) ?? {}) as ApiVersions,
      );
      known = { until: performance.now() + VERSIONS_MS, found };
      this.#versions.set(host.node, known);
      found.catch(() => this.#versions.delete(host.node));
    }
    return closestVersion(wanted, await unlessAborted(known.found, ctx.signal));
  }

  async ask(ctx: Ctx, host: EngineHost, request: EngineRequest): Promise<EngineAnswer> {
    const version = await this.versionFor(ctx, host, request.version);
    return this.#send(ctx, host, { ...request, version });
  }

  /** Asks all hosts at once, and does not wait for unavailable ones. */
  async askAll(
    ctx: Ctx,
    request: EngineRequest | ((host: EngineHost) => EngineRequest),
    { hosts = this.hosts(), waitsIfBusy = false }: AskOptions = {},
  ): Promise<HostAnswers> {
    const requestFor = typeof request === 'function' ? request : () => request;
    // `docker ps --size` reads all files of each container.
    const hasSizes = /[?&]size=(1|true)/.test(requestFor(this.own()).path);
    const usualMs = waitsIfBusy ? this.#busyMs : ANSWER_TIMEOUT_MS;
    const timeoutMs = hasSizes ? SIZES_MS : usualMs;
    const limited = withDeadline(ctx, timeoutMs);
    const answers = await Promise.all(
      hosts.map(async (host) => {
        if (host.peer === null) return this.ask(ctx, host, requestFor(host));
        if (this.isUnavailable(host)) return { host, reason: `host ${host.name} is unavailable` };
        const silent = this.#silent.get(host.node);
        if (silent && performance.now() < silent.until && (silent.waitsIfBusy || !waitsIfBusy))
          return { host, reason: silent.reason };
        try {
          const answer = await this.ask(limited, host, requestFor(host));
          this.#silent.delete(host.node);
          return answer;
        } catch (cause) {
          const late = `host ${host.name} did not answer within ${String(timeoutMs / 1000)} s`;
          const reason = limited.signal.aborted ? late : AppError.from(cause).message;
          if (!ctx.signal.aborted)
            this.#silent.set(host.node, { reason, waitsIfBusy, until: performance.now() + SKIP_HOST_MS });
          return { host, reason };
        }
      }),
    );
    return {
      found: answers.filter((answer) => 'status' in answer),
      missing: answers.filter((answer) => 'reason' in answer),
    };
  }

  /**
   * Inspects the object that a client names. Unlike in `DockerClient`, the reference can be an ID prefix.
   * Returns null after any error of the engine: one broken container must not fail the command.
   */
  async inspect<Of extends Collection>(
    ctx: Ctx,
    host: EngineHost,
    collection: Of,
    reference: string,
  ): Promise<Inspection<Of> | null> {
    const { status, text } = await this.ask(ctx, host, {
      path: inspectionPathOf(collection, reference),
      version: '',
    });
    return status === 200 ? parseInspection(collection, parseJson(text)) : null;
  }

  /** Like `inspect`, on all hosts. */
  async inspectAll<Of extends Collection>(
    ctx: Ctx,
    collection: Of,
    reference: string,
    asking?: AskOptions,
  ): Promise<HostResults<Inspection<Of>>> {
    const request = { path: inspectionPathOf(collection, reference), version: '' };
    const { found, missing } = await this.askAll(ctx, request, asking);
    return {
      found: found
        .filter(({ status }) => status === 200)
        .map(({ host, text }) => ({ host, value: parseInspection(collection, parseJson(text)) })),
      missing,
    };
  }

  /**
   * Lists the objects of all hosts. A host whose engine answers with a server error counts as missing, not as
   * empty.
   */
  async listAll<Of extends Collection>(
    ctx: Ctx,
    collection: Of,
    filters?: Filters,
    asking?: AskOptions,
  ): Promise<HostResults<Summary<Of>[]>> {
    const { path, query } = listRequestOf(collection, filters);
    const request = { path: `${path}?${new URLSearchParams(query).toString()}`, version: '' };
    const { found, missing } = await this.askAll(ctx, request, asking);
    const failed = found
      .filter(({ status }) => status >= 500)
      .map(({ host, text }) => ({ host, reason: `the engine of host ${host.name} failed: ${text.trim()}` }));
    return {
      found: found
        .filter(({ status }) => status < 500)
        .map(({ host, text }) => ({ host, value: parseList(collection, parseJson(text)) })),
      missing: [...missing, ...failed],
    };
  }

  /** Resolves when the headers of the answer arrive. Reading the body can still fail. */
  async stream(ctx: Ctx, host: EngineHost, request: EngineRequest): Promise<IncomingMessage> {
    const version = await this.versionFor(ctx, host, request.version);
    const options = this.#optionsOf(ctx, host, { ...request, version });
    return unlessAborted(openHttp(send, options, request.body), ctx.signal);
  }

  async #send(ctx: Ctx, host: EngineHost, request: EngineRequest): Promise<EngineAnswer> {
    const options = this.#optionsOf(ctx, host, request);
    // A request that waits for its connection would ignore the signal until that connection opens or fails.
    const call = () =>
      unlessAborted(callHttp(send, options, { body: request.body, maxBytes: MAX_ANSWER_BYTES }), ctx.signal);
    const answer = await call().catch((reason: unknown) => {
      if (isConnectionReset(reason) && options.method === 'GET') return call();
      throw reason;
    });
    return { host, ...answer };
  }

  #optionsOf(ctx: Ctx, host: EngineHost, { method = 'GET', path, version, body }: EngineRequest) {
    return {
      method,
      path: `${version === '' ? '' : `/v${version}`}${path}`,
      ...(body !== undefined && { headers: { 'content-type': 'application/json' } }),
      agent: this.#connectionTo(ctx, host).agent,
      signal: ctx.signal,
    };
  }

  /** The client for the plugin's own requests to the engine of a host. */
  engineOf(ctx: Ctx, host: EngineHost): HttpDockerClient {
    return this.#connectionTo(ctx, host).engine;
  }

  #connectionTo(ctx: Ctx, host: EngineHost): Connection {
    const key = `${host.node} ${host.peer?.clientUrl ?? ''}`;
    let connection = this.#connections.get(key);
    if (!connection) {
      const { engines } = this.#deps;
      // Later callers reuse the connection, so it must not use this caller's signal.
      const agent = new TunnelAgent(() =>
        engines.open({ ...ctx, signal: AbortSignal.timeout(this.#busyMs) }, host),
      );
      connection = { agent, engine: new HttpDockerClient(openEngine(agent)) };
      this.#connections.set(key, connection);
    }
    return connection;
  }
}
