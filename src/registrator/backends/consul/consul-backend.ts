/**
 * Registers the services of one owner at the Consul agent of this host, and keeps them registered.
 *
 * The backend lists the services of the agent, and decides for each one whether to register or remove it
 * (registration.ts). It checks all services when all wanted values are known, and every 30 s: a restarted
 * agent may have lost services, and another program may have released an ID that this owner wants.
 */
import { type Ctx, withDeadline } from '../../../context.js';
import { hasCode } from '../../../errors.js';
import { forEachConcurrently } from '../../../lib/concurrently.js';
import { type CloseMode, consulKey, proxiedBy, serviceIdOf } from '../backend.js';
import type { WantedValue } from '../common.js';
import { StoreBackend, type StoreBackendOptions } from '../store-backend.js';
import { type ConsulAgent, MAX_CONCURRENT_CALLS } from './agent.js';
import {
  type AgentService,
  type ConsulStep,
  type IsFormer,
  isOurs,
  marks,
  planService,
} from './registration.js';

export interface ConsulBackendOptions extends StoreBackendOptions {
  readonly agent: Pick<ConsulAgent, 'services' | 'register' | 'deregister' | 'close' | 'tokenDigest'>;
  /**
   * Identifies this registrator. Unique among all programs that use the agent, and the same after a restart.
   */
  readonly owner: string;
  /**
   * Recognizes services of another registrator, to take them over. Missing: those services stay unchanged.
   */
  readonly isFormer?: IsFormer | undefined;
  readonly resyncMs?: number;
}

const RESYNC_MS = 30_000;
/** Time limit for one pass over the services. The next pass does the rest. */
const PASS_MS = 30_000;
/** In a list of keys, this means all services. */
const ALL = '';

/** The backend for Consul. registration.ts decides what to do about a service; this class carries it out. */
export class ConsulBackend extends StoreBackend {
  readonly #options: ConsulBackendOptions;
  /** Services that this process has registered or found up to date. */
  readonly #registered = new Set<string>();
  readonly #resync: NodeJS.Timeout;
  #tokenDigest: string | undefined;

  constructor(options: ConsulBackendOptions) {
    super('Consul', options);
    this.#options = options;
    this.#tokenDigest = options.agent.tokenDigest;
    this.#resync = setInterval(() => {
      this.checkAll();
    }, options.resyncMs ?? RESYNC_MS).unref();
  }

  override async close(how: CloseMode): Promise<void> {
    await super.close(how);
    clearInterval(this.#resync);
    this.#options.agent.close();
  }

  protected checkAll(): void {
    this.markDue([ALL]);
  }

  protected async update(parent: Ctx, due: readonly string[]): Promise<void> {
    const ctx = withDeadline(parent, PASS_MS);
    const services = await this.#options.agent.services(ctx).catch((reason: unknown) => {
      // An agent that has restarted may have forgotten its services.
      this.checkAll();
      throw reason;
    });
    const isNewToken = this.#tokenDigest !== this.#options.agent.tokenDigest;
    if (isNewToken) this.checkAll();
    this.#tokenDigest = this.#options.agent.tokenDigest;
    const all = due.includes(ALL) ? [...this.wanted.keys(), ...this.#leftovers(services)] : [];
    const changed = new Set([...due, ...all].filter((key) => key !== ALL));
    const sourceOf = (key: string) => services.get(serviceIdOf(key) ?? '')?.meta[marks.source];
    await forEachConcurrently(
      [...changed].filter((key) => !this.isTooEarly(key, sourceOf(key))),
      MAX_CONCURRENT_CALLS,
      (key) => this.#updateService(ctx, key, services),
    );
  }

  /**
   * The services of an earlier process that nobody wants now. The sidecar proxies of wanted services are not
   * among them: Consul copies the Meta of the service, and removes both together.
   */
  #leftovers(services: ReadonlyMap<string, AgentService>): string[] {
    return [...services]
      .filter(([id, there]) => {
        const isWanted = this.wanted.has(consulKey(id)) || this.wanted.has(consulKey(proxiedBy(id) ?? ''));
        const isLeft = !isWanted && isOurs(id, { ...this.#options, there }, false);
        return isLeft && !this.keeps(there.meta[marks.source] ?? '');
      })
      .map(([id]) => consulKey(id));
  }

  /**
   * Registers or removes one service if needed.
   * @throws AppError if the agent does not answer
   */
  async #updateService(ctx: Ctx, key: string, services: ReadonlyMap<string, AgentService>): Promise<void> {
    const id = serviceIdOf(key) ?? '';
    const there = services.get(id);
    const wanted = this.wanted.get(key) ?? null;
    const isReturning = there === undefined && this.#registered.has(key);
    if (wanted === null) this.#registered.delete(key);
    try {
      const step = planService(id, wanted, {
        ...this.#options,
        there,
        isReturning,
        tokenDigest: this.#tokenDigest,
      });
      const refusal = await this.#execute(ctx, id, step);
      if (refusal === null) this.#recordSuccess(key, wanted, step);
      else this.#reject(key, refusal);
    } catch (reason) {
      // The previous registration stays: an outdated service is better than none.
      if (!hasCode(reason, 'invalid_argument', 'deadline_exceeded')) throw reason;
      this.#reject(key, reason.message);
    }
  }

  /** Returns the reason if the agent refuses, or null. */
  async #execute(ctx: Ctx, id: string, step: ConsulStep): Promise<string | null> {
    const { agent } = this.#options;
    if (step.kind === 'register') return agent.register(ctx, step.registration);
    if (step.kind !== 'deregister') return null;
    // If the agent refuses this, the removal may still work.
    if (step.first) await agent.register(ctx, step.first);
    return agent.deregister(ctx, id);
  }

  #recordSuccess(key: string, wanted: WantedValue | null, { kind }: ConsulStep): void {
    this.rejected.delete(key);
    if (kind === 'foreign') this.foreign.add(key);
    else this.foreign.delete(key);
    if (kind === 'register' || kind === 'deregister') this.writes += 1;
    if (wanted && kind !== 'foreign') this.#registered.add(key);
    // Do not forget the service after `register`: it may have become unwanted during the call, and then has
    // to be removed.
    if (kind !== 'register') this.forgetRemoved(key);
  }

  /** The service is retried at the next check of all services, or when its wanted value changes. */
  #reject(key: string, problem: string): void {
    this.rejections += 1;
    this.rejected.add(key, { problem }, problem);
  }
}
