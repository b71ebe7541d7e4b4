/**
 * Answers Docker's calls while the plugin starts, and pauses them while the host joins or leaves a cluster.
 */
import { type Ctx, withDeadline } from '../../context.js';
import { IMPORTING } from '../../docker/importing.js';
import { AppError, hasCode } from '../../errors.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import type { VolumeListEntry, VolumeService, VolumeView } from './volume-service.js';

/**
 * Shorter than the engine's shortest timeout for a call, so that users see this plugin's message and not the
 * engine's.
 */
const START_TIMEOUT_MS = 20_000;
const POLL_MS = 20;

/**
 * Accepts calls while the plugin starts, because the engine gives up on a plugin whose socket appears too
 * late. Each call waits for the real service. If that takes too long, the error says what the plugin is
 * waiting for.
 */
export class StartingService implements VolumeService {
  readonly #real = Promise.withResolvers<VolumeService>();
  #service: VolumeService | null = null;
  #waitingFor = 'the other parts of the plugin';
  #refusal: AppError | null = null;
  #etcdStart: Promise<void> | null = null;
  #isImporting = () => false;
  #checkHost: (ctx: Ctx) => Promise<void> = () => Promise.resolve();
  /** Why creates and mounts are rejected now. */
  #paused: string | null = null;
  /** Names of the volumes that are being created or mounted. */
  readonly #inProgress = new Map<symbol, string>();
  /** Names of the volumes whose next `get` is denied. */
  readonly #denied = new Set<string>();

  get waitingFor(): string | null {
    return this.#service ? null : this.#waitingFor;
  }

  waitsFor(what: string): void {
    this.#waitingFor = what;
  }

  /**
   * Passes all calls on to the service from now on.
   * @param refusal why this host may only list its volumes. Each volume shows the reason.
   */
  ready(service: VolumeService, refusal: AppError | null = null): void {
    this.#refusal = refusal;
    this.#service = service;
    this.#real.resolve(service);
  }

  /** Resolves after `ready`. */
  async untilReady(): Promise<void> {
    await this.#real.promise;
  }

  /**
   * Creates wait for this too: on a slow host, the first start of its etcd takes longer than a call to etcd
   * may. Volumes that exist can be mounted without etcd.
   * @param start resolves after the first attempt, even if that has failed: then a create reports the cause
   */
  waitsForEtcd(start: Promise<void>): void {
    this.#etcdStart = start.then(() => void (this.#etcdStart = null));
  }

  /**
   * Makes a create or mount that times out during the image import name the import as the cause. The step
   * that it waited for may not know that.
   */
  waitsForImage(isImporting: () => boolean): void {
    this.#isImporting = isImporting;
  }

  /** Each create runs this check first, so that a new user learns at once if the host is not suitable. */
  checksHost(check: (ctx: Ctx) => Promise<void>): void {
    this.#checkHost = check;
  }

  /**
   * Rejects creates and mounts until the returned function is called. Resolves when those in progress have
   * finished, so that the records no longer change.
   * @throws AppError `conflict` if it is already paused, `in_use` with the volumes in progress if ctx.signal
   * aborts
   */
  async pause(ctx: Ctx, why: string): Promise<() => void> {
    if (this.#paused !== null) throw new AppError('conflict', this.#paused);
    this.#paused = why;
    while (this.#inProgress.size > 0) {
      if (ctx.signal.aborted) {
        this.#paused = null;
        const names = [...new Set(this.#inProgress.values())].join(', ');
        const text = `volumes are being created or mounted on this host: ${names}; try again`;
        throw new AppError('in_use', text);
      }
      await sleep(POLL_MS, ctx.signal);
    }
    return () => {
      this.#paused = null;
    };
  }

  async create(ctx: Ctx, name: string, options: Readonly<Record<string, string>>): Promise<void> {
    await this.#checkHost(ctx);
    const limited = withDeadline(ctx, START_TIMEOUT_MS);
    const service = await this.#waitForService(limited);
    if (this.#etcdStart)
      await unlessAborted(this.#etcdStart, limited.signal).catch(() => {
        throw stillStarting('its image to be imported and its etcd to start; try again');
      });
    await this.unlessPaused(name, () => service.create(ctx, name, options));
  }

  async remove(ctx: Ctx, name: string): Promise<void> {
    await (await this.#waitForService(ctx)).remove(ctx, name);
  }

  async mount(ctx: Ctx, name: string, mountId: string): Promise<string> {
    const service = await this.#waitForService(ctx);
    return this.unlessPaused(name, () => service.mount(ctx, name, mountId));
  }

  async unmount(ctx: Ctx, name: string, mountId: string): Promise<void> {
    await (await this.#waitForService(ctx)).unmount(ctx, name, mountId);
  }

  async get(ctx: Ctx, name: string): Promise<VolumeView> {
    if (this.#denied.delete(name)) throw new AppError('not_found', `volume ${name} gets new labels`);
    const service = await this.#waitForService(ctx, 'to read');
    const etcdStart = this.#etcdStart;
    const view = await service.get(ctx, name).catch(async (reason: unknown) => {
      if (etcdStart === null || hasCode(reason, 'not_found', 'invalid_argument')) throw reason;
      // Compose asks for a volume before it creates it. On a new host, only etcd can say that it does not
      // exist.
      await unlessAborted(etcdStart, withDeadline(ctx, START_TIMEOUT_MS).signal).catch(() => {
        throw reason;
      });
      return service.get(ctx, name);
    });
    return this.#withRefusal(view);
  }

  /**
   * Answers the next `get` of a volume with `not_found`, if it comes during this call. Docker then forgets
   * the labels and the containers of the volume.
   */
  async denyOnce(name: string, call: () => Promise<void>): Promise<void> {
    this.#denied.add(name);
    try {
      await call();
    } finally {
      this.#denied.delete(name);
    }
  }

  list(): readonly VolumeListEntry[] {
    if (!this.#service) throw stillStarting(this.#waitingFor);
    return this.#service.list();
  }

  #withRefusal(view: VolumeView): VolumeView {
    return this.#refusal ? { ...view, status: { ...view.status, error: this.#refusal.message } } : view;
  }

  /**
   * Runs an operation that makes a volume exist or uses it, so that `pause` waits for it.
   * @throws `unavailable` while paused
   */
  async unlessPaused<T>(name: string, operation: () => Promise<T>): Promise<T> {
    if (this.#paused !== null)
      throw new AppError(
        'unavailable',
        `volume ${name} is unavailable: ${this.#paused}; try again in a moment`,
      );
    const key = Symbol(name);
    this.#inProgress.set(key, name);
    try {
      return await operation();
    } catch (reason) {
      if (!hasCode(reason, 'deadline_exceeded') || !this.#isImporting()) throw reason;
      const text = `volume ${name} is unavailable: ${IMPORTING} (${AppError.from(reason).message})`;
      throw new AppError('unavailable', text, { cause: reason });
    } finally {
      this.#inProgress.delete(key);
    }
  }

  async #waitForService(ctx: Ctx, purpose: 'to read' | 'to change' = 'to change'): Promise<VolumeService> {
    const { signal } = withDeadline(ctx, START_TIMEOUT_MS);
    const wait = () =>
      unlessAborted(this.#real.promise, signal).catch(() => {
        throw stillStarting(this.#waitingFor);
      });
    const service = this.#service ?? (await wait());
    if (this.#refusal && purpose === 'to change') throw this.#refusal;
    return service;
  }
}

function stillStarting(waitingFor: string): AppError {
  return new AppError('unavailable', `the driver is still starting: it waits for ${waitingFor}`);
}
