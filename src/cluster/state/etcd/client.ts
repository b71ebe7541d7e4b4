/**
 * Creates the etcd3 clients. The plugin uses this npm package only for its protocol definitions and its
 * channels. Its other features do not fit, so they are disabled or replaced here:
 *
 * - It retries writes, and its circuit breaker also blocks reads. Here, its retry policy does nothing: this
 *   client retries by itself, and distinguishes reads from writes. member-selector.ts replaces the circuit
 *   breaker, and avoids members that do not serve requests.
 * - It has no deadlines. Each call gets one from gRPC and a second one from our own timer, because a call can
 *   hang before it reaches gRPC.
 * - Its password login leaks a channel per login, can hang for ever, and loops without a pause if a token has
 *   expired. So this client gets the token itself, adds it to each call, and hides etcd's text for "expired"
 *   from etcd3.
 * - It does not require a leader, so a member without connection to the majority would keep a watch open that
 *   never reports anything. `hasleader` makes such a member end streams and refuse calls.
 *
 * The client connects at the first call, so creating a State neither waits nor throws. Clients do not share
 * connections (gRPC's sub-channels), so each client can close a dead one without disturbing the others.
 */
import { Etcd3, type IOptions, type KVClient } from 'etcd3';
import type { Ctx } from '../../../context.js';
import type { AppError } from '../../../errors.js';
import { stretched } from '../../../lib/overload.js';
import { createBackoff } from '../../../lib/retry.js';
import { createBudget, type Budget } from '../budget.js';
import { EtcdError } from '../etcd-error.js';
import { classify, describeEtcd, type EtcdFailure, etcdReports, expiredToken } from './errors.js';
import { MemberSelector, type HostPolicy, plainPolicy } from './member-selector.js';
import { RetryQueue } from './retry-queue.js';

/** Where etcd is, and how to authenticate with it. */
export interface EtcdOptions {
  /** http://host:port or https://host:port, one per member. */
  readonly endpoints: readonly string[];
  /** Also use a member that follows no leader: it can still report about itself. */
  readonly leaderless?: boolean;
  readonly tls?: {
    readonly ca: Buffer;
    readonly certificate?: Buffer;
    readonly key?: Buffer;
    /** Name in the server's certificate, if it differs from the endpoint. */
    readonly serverName?: string;
  };
  readonly auth?: {
    readonly username: string;
    readonly password: string;
    /**
     * Reads the password before each login, because users can change it. If that fails, the client uses
     * `password`.
     */
    readonly reread?: () => Promise<string | undefined>;
  };
}

/** The options of one gRPC call, such as its deadline. */
export type CallOptions = NonNullable<Parameters<KVClient['range']>[1]>;
/** One request to etcd. */
export type Send<T> = (etcd: Etcd3, options: CallOptions) => Promise<T>;
type Interceptor = NonNullable<CallOptions['interceptors']>[number];
/** gRPC's class for a call that passes an interceptor. etcd3 does not export it. */
type InterceptedCall = Interceptor extends (...args: never[]) => infer Call ? Call : never;

/** Part of the remaining time for one try. The rest is for another try, perhaps with another member. */
const shareOfOneTry = 0.4;
const shortestTryMs = 500;
/**
 * Our own timer ends this much later than gRPC's deadline, so that gRPC's error arrives first: it names the
 * member that did not answer.
 */
const LATE_MS = 100;
const CLOSE_DELAY_MS = 2000;

/** Sends requests to etcd, with deadlines, login and retries. */
export class EtcdClient {
  #options: EtcdOptions;
  readonly #timeoutMs: number;
  #etcd: Etcd3 | undefined;
  #token: string | undefined;
  #login: Promise<string> | undefined;
  #closed = false;
  readonly #hosts = new MemberSelector();
  readonly #retries = new RetryQueue();

  constructor(options: EtcdOptions, timeoutMs: number) {
    this.#options = options;
    this.#timeoutMs = timeoutMs;
  }

  budget(ctx: Ctx): Budget {
    return createBudget(ctx, stretched(this.#timeoutMs));
  }

  /** One try. Throws the original error, which `failed` translates. */
  async attempt<T>(budget: Budget, send: Send<T>): Promise<T> {
    const ms = Math.max(shortestTryMs, budget.remainingMs() * shareOfOneTry);
    const sent = async () => {
      const etcd = await this.#ready();
      return send(etcd, { deadline: Date.now() + Math.min(ms, budget.remainingMs()) });
    };
    const answer = await budget.race(sent(), ms + LATE_MS);
    this.#retries.passAll();
    return answer;
  }

  /** For calls that must not be repeated. */
  async once<T>(ctx: Ctx, send: Send<T>): Promise<T> {
    try {
      return await this.attempt(this.budget(ctx), send);
    } catch (reason) {
      throw this.failed(reason).error;
    }
  }

  /** For idempotent calls. */
  query<T>(ctx: Ctx, doing: string, send: Send<T>): Promise<T> {
    return this.retry(this.budget(ctx), doing, send);
  }

  /** For idempotent calls. Retries until success, a final error, or the end of the budget. */
  async retry<T>(budget: Budget, doing: string, send: Send<T>): Promise<T> {
    const backoff = createBackoff({ minMs: 20, maxMs: 500 });
    let last: AppError | undefined;
    while (!budget.spent()) {
      try {
        return await this.attempt(budget, send);
      } catch (reason) {
        const { outcome: verdict, error } = this.failed(reason);
        if (verdict === 'final' || verdict === 'no_space') throw error;
        last = mostInformative(last, error);
        await budget.pause(backoff.nextMs());
        if (verdict === 'refused') await this.#retries.wait(budget);
      }
    }
    throw budget.failure(doing, last);
  }

  /** Opens a stream. It carries the login token that is valid now. */
  async stream<S>(open: (etcd: Etcd3) => Promise<S>): Promise<S> {
    return open(await this.#ready());
  }

  /** Translates an error. Forgets the login token if the error is about the token. */
  failed(reason: unknown): EtcdFailure {
    const failure = classify(reason, this.#options);
    if (failure.outcome === 'token') this.#token = undefined;
    return failure;
  }

  /**
   * Uses other members from now on. Calls to the former ones have 2 s to finish; open streams stay until
   * their member ends them.
   */
  moveTo(endpoints: readonly string[]): void {
    const now = [...endpoints].sort().join();
    if (this.#closed || now === [...this.#options.endpoints].sort().join()) return;
    this.#options = { ...this.#options, endpoints };
    this.#reconnect();
  }

  useCertificates(tls: NonNullable<EtcdOptions['tls']>): void {
    this.#options = { ...this.#options, tls };
    this.#reconnect();
  }

  #reconnect(): void {
    const former = this.#etcd;
    this.#etcd = undefined;
    setTimeout(() => former?.close(), CLOSE_DELAY_MS).unref();
  }

  close(): void {
    this.#closed = true;
    this.#etcd?.close();
    this.#retries.passAll();
  }

  async #ready(): Promise<Etcd3> {
    if (this.#closed) {
      throw new EtcdError(
        'unavailable',
        `the connection to ${describeEtcd(this.#options)} was closed by this process`,
      );
    }
    this.#etcd ??= this.#connect();
    const { auth } = this.#options;
    if (auth && this.#token === undefined) {
      this.#login ??= this.#authenticate(this.#etcd, auth).finally(() => {
        this.#login = undefined;
      });
      await this.#login;
    }
    return this.#etcd;
  }

  async #authenticate(etcd: Etcd3, auth: NonNullable<EtcdOptions['auth']>): Promise<string> {
    const password = (await auth.reread?.().catch(() => undefined)) ?? auth.password;
    const deadline = Date.now() + Math.max(shortestTryMs, this.#timeoutMs * shareOfOneTry);
    const { token } = await etcd.auth.authenticate({ name: auth.username, password }, { deadline });
    this.#token = token;
    return token;
  }

  #connect(): Etcd3 {
    const { endpoints, tls } = this.#options;
    const interceptors = [this.#interceptor()];
    const hosts = endpoints.map((endpoint) => endpoint.replace(/\/+$/, ''));
    this.#hosts.use(hosts);
    try {
      return new Etcd3({
        hosts,
        ...(tls ? { credentials: credentialsOf(tls) } : {}),
        grpcOptions: {
          ...channelOptions,
          ...(hosts.every((host) => LOOPBACK.test(host)) && loopbackOptions),
          ...(tls?.serverName === undefined ? {} : { 'grpc.ssl_target_name_override': tls.serverName }),
        },
        defaultCallOptions: { interceptors },
        faultHandling: {
          host: (endpoint) => this.#hosts.policy(endpoint),
          global: plainPolicy as HostPolicy,
        },
      });
    } catch (cause) {
      const why = cause instanceof Error ? cause.message : String(cause);
      throw new EtcdError(
        'invalid_argument',
        `${describeEtcd(this.#options)} cannot be used with these settings (${why}): check the endpoints, and check that CA, ` +
          'certificate and key are PEM files that belong together',
        { cause },
      );
    }
  }

  #interceptor(): Interceptor {
    return (options, nextCall) => {
      const call = nextCall(options);
      const start = call.start.bind(call);
      call.start = (metadata, listener) => {
        if (this.#options.leaderless !== true) metadata.set('hasleader', 'true');
        if (this.#token !== undefined) metadata.set('token', this.#token);
        start(metadata, {
          onReceiveMetadata: (received) => listener?.onReceiveMetadata?.(received),
          onReceiveMessage: (message) => listener?.onReceiveMessage?.(message),
          onReceiveStatus: (status) => listener?.onReceiveStatus?.(hideExpiry(status)),
        });
      };
      // gRPC only uses the interface of this object.
      // oxlint-disable-next-line typescript/no-unsafe-class-instance-assignment -- etcd3 does not export its class
      return call as InterceptedCall;
    };
  }
}

/**
 * Chooses which error of two tries to report. The budget often cuts the last try short, and then the earlier
 * error says more.
 */
export function mostInformative(before: AppError | undefined, now: AppError): AppError {
  return before !== undefined && now.code === 'deadline_exceeded' ? before : now;
}

const channelOptions: NonNullable<IOptions['grpcOptions']> = {
  // Detects connections that died silently. etcd disconnects clients that ping more often than every 5 s.
  'grpc.keepalive_time_ms': 10_000,
  'grpc.keepalive_timeout_ms': 5_000,
  'grpc.initial_reconnect_backoff_ms': 100,
  'grpc.min_reconnect_backoff_ms': 100,
  'grpc.max_reconnect_backoff_ms': 1_000,
  'grpc.max_receive_message_length': -1,
  'grpc.max_send_message_length': -1,
  'grpc.use_local_subchannel_pool': 1,
  'grpc.enable_http_proxy': 0,
};

const LOOPBACK = /^https?:\/\/(127\.[\d.]+|localhost|\[::1\]):/;
/**
 * There, no connection dies silently, and no other member could take over. A late answer to a ping is more
 * likely the fault of this process, and a new connection makes all watches read their keys again.
 */
const loopbackOptions: NonNullable<IOptions['grpcOptions']> = { 'grpc.keepalive_timeout_ms': 60_000 };

function credentialsOf(tls: NonNullable<EtcdOptions['tls']>): NonNullable<IOptions['credentials']> {
  return {
    rootCertificate: tls.ca,
    ...(tls.key ? { privateKey: tls.key } : {}),
    ...(tls.certificate ? { certChain: tls.certificate } : {}),
  };
}

function hideExpiry<S extends { details: string }>(status: S): S {
  if (!etcdReports(status.details, 'invalid_token')) return status;
  return { ...status, details: expiredToken };
}
