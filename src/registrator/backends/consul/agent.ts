/** Calls the API of a Consul agent for services. Each call has a deadline. */
import { hash } from 'node:crypto';
import http from 'node:http';
import https from 'node:https';
import { urlToHttpOptions } from 'node:url';
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { callHttp, type HttpAnswer } from '../../../lib/http-call.js';
import { parseJson } from '../../../lib/json.js';
import { type AgentService, agentService, type Registration } from './registration.js';

/** What the client needs to authenticate with the agent, and to trust it. */
export interface Credentials {
  readonly token?: string | undefined;
  /** In PEM format. */
  readonly tls?: Partial<Readonly<Record<'ca' | 'certificate' | 'key', Buffer | undefined>>> | undefined;
}

export interface AgentOptions extends Credentials {
  /** `http://host:8500`, `https://host:8501` or `unix:///path`. */
  readonly address: string;
  /** Reads the credentials again, because users replace their files. */
  readonly reread?: () => Promise<Credentials>;
}

/** The maximum number of concurrent calls to the agent. */
export const MAX_CONCURRENT_CALLS = 8;
const CALL_MS = 5_000;
const MAX_ANSWER_BYTES = 256 * 2 ** 20;

const listed = z.record(
  z.string(),
  z.looseObject({
    Service: z.string(),
    Tags: z.array(z.string()).nullish(),
    Meta: z.record(z.string(), z.string()).nullish(),
    Port: z.number().nullish(),
    Address: z.string().nullish(),
    EnableTagOverride: z.boolean().nullish(),
  }),
);

/**
 * The client for the HTTP API of the Consul agent.
 * @throws AppError in all calls: `unavailable` if the agent does not answer, `deadline_exceeded` after 5 s
 */
export class ConsulAgent {
  readonly #address: string;
  readonly #url: URL;
  readonly #reread: AgentOptions['reread'];
  #credentials: Credentials;
  #connections: http.Agent;

  /** @throws AppError `invalid_argument` for an invalid address */
  constructor({ address, token, tls, reread }: AgentOptions) {
    this.#url = parseAddress(address);
    this.#address = address;
    this.#reread = reread;
    this.#credentials = { token, tls };
    this.#connections = this.#connect();
  }

  /** Identifies the token without revealing it. Undefined: there is none. */
  get tokenDigest(): string | undefined {
    const { token } = this.#credentials;
    return token ? hash('sha256', `openebs ${token}`).slice(0, 16) : undefined;
  }

  #connect(): http.Agent {
    const { tls } = this.#credentials;
    const pool = { keepAlive: true, maxSockets: MAX_CONCURRENT_CALLS };
    return this.#url.protocol === 'https:'
      ? new https.Agent({ ...pool, ca: tls?.ca, cert: tls?.certificate, key: tls?.key })
      : new http.Agent(pool);
  }

  /** Keeps the former credentials while a file is missing, and the former token while its file is empty. */
  async #renewCredentials(): Promise<void> {
    const before = this.#credentials;
    const { token, tls } = (await this.#reread?.().catch(() => null)) ?? before;
    this.#credentials = { token: token === '' ? before.token : token, tls };
    if (isDeepStrictEqual(tls, before.tls)) return;
    this.#connections.destroy();
    this.#connections = this.#connect();
  }

  /** All services of the agent, by ID. Also reads the credentials again. */
  async services(ctx: Ctx): Promise<ReadonlyMap<string, AgentService>> {
    await this.#renewCredentials();
    const { status, text } = await this.#call(ctx, 'GET', '/v1/agent/services');
    const parsed = status === 200 ? listed.safeParse(parseJson(text)) : undefined;
    if (!parsed?.success) {
      const answer = `HTTP ${String(status)}, ${shorten(text)}`;
      throw new AppError('unavailable', `Consul at ${this.#address} does not list its services: ${answer}`);
    }
    return new Map(
      Object.entries(parsed.data).map(([id, service]) => [id, agentService(service.Service, service)]),
    );
  }

  /** Returns the reason if the agent refuses the service, or null. */
  async register(ctx: Ctx, { body }: Registration): Promise<string | null> {
    // Without this parameter, Consul keeps checks that only the previous registration had.
    const path = '/v1/agent/service/register?replace-existing-checks=true';
    return refusalOf(await this.#call(ctx, 'PUT', path, body));
  }

  /** Returns the reason if the agent refuses, or null. Also succeeds if the service does not exist. */
  async deregister(ctx: Ctx, id: string): Promise<string | null> {
    const path = `/v1/agent/service/deregister/${encodeURIComponent(id)}`;
    const answer = await this.#call(ctx, 'PUT', path);
    return /unknown service/i.test(answer.text) ? null : refusalOf(answer);
  }

  close(): void {
    this.#connections.destroy();
  }

  async #call(ctx: Ctx, method: 'GET' | 'PUT', path: string, body?: string): Promise<HttpAnswer> {
    const { signal } = withDeadline(ctx, CALL_MS);
    const { token } = this.#credentials;
    const headers = token ? { 'X-Consul-Token': token } : {};
    try {
      return await callHttp(
        this.#url.protocol === 'https:' ? https.request : http.request,
        { ...targetOf(this.#url), agent: this.#connections, headers, method, path, signal },
        { body, maxBytes: MAX_ANSWER_BYTES },
      );
    } catch (cause) {
      if (ctx.signal.aborted)
        throw new AppError('canceled', 'the request to Consul was canceled or took too long', { cause });
      const server = `Consul at ${this.#address}`;
      if (signal.aborted)
        throw new AppError(
          'deadline_exceeded',
          `${server} does not answer within ${String(CALL_MS / 1000)} s`,
          { cause },
        );
      throw AppError.from(cause, 'unavailable', `${server} does not answer`);
    }
  }
}

function parseAddress(address: string): URL {
  const url = URL.parse(address);
  const isValid = url?.protocol === 'unix:' ? url.pathname.length > 1 : /^https?:$/.test(url?.protocol ?? '');
  if (!url || !isValid) {
    const forms = 'use http://HOST:PORT, https://HOST:PORT or unix:///PATH';
    throw new AppError('invalid_argument', `"${address}" is not a valid address of a Consul agent: ${forms}`);
  }
  return url;
}

function targetOf(url: URL): https.RequestOptions {
  if (url.protocol === 'unix:') return { socketPath: decodeURIComponent(url.pathname) };
  const { protocol, hostname, port } = urlToHttpOptions(url);
  return { protocol, hostname, port };
}

function refusalOf({ status, text }: HttpAnswer): string | null {
  return status === 200 ? null : `HTTP ${String(status)}, ${shorten(text)}`;
}

function shorten(text: string): string {
  return text.trim().slice(0, 300);
}
