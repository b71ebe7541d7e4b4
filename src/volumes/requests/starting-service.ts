/** Answers Docker's calls while the plugin starts, and passes them on afterwards. */
import { type Ctx, withDeadline } from '../../context.js';
import { IMPORTING } from '../../docker/importing.js';
import { AppError, hasCode } from '../../errors.js';
import { urgently } from '../../lib/overload.js';
import { unlessAborted } from '../../lib/sleep.js';
import { CallGate } from './call-gate.js';
import type { VolumeListEntry, VolumeService, VolumeView } from './volume-service.js';

/**
 * Shorter than the engine's shortest timeout for a call, so that users see this plugin's message and not the
 * engine's.
 */
const START_TIMEOUT_MS = 20_000;

/** The result of the plugin's start. */
interface Started {
  readonly service: VolumeService;
  /** Why this host may only list its volumes. Each volume shows the reason. */
  readonly refusal?: AppError;
  /** True while Docker imports the image of the plugin's containers. */
  readonly isImporting?: () => boolean;
  /**
   * Set until this host has tried once to start its etcd. On a slow host, that takes longer than a call to
   * etcd may, so creates wait for it. Volumes that exist can be mounted without etcd.
   */
  etcdStart?: Promise<void> | undefined;
}

/**
 * Accepts calls while the plugin starts, because the engine gives up on a plugin whose socket appears too
 * late. Each call waits for the real service. If that takes too long, the error says what the plugin is
 * waiting for.
 */
export class StartingService implements VolumeService {
  /** Paused while the host joins or leaves a cluster. */
  readonly gate = new CallGate();
  /** Null until `ready`, which also resolves `#whenStarted`. */
  #started: Started | null = null;
  readonly #whenStarted = Promise.withResolvers<Started>();
  #waitingFor = 'the other parts of the plugin';
  #checkHost: (ctx: Ctx) => Promise<void> = () => Promise.resolve();
  /** Names of the volumes whose next `get` is denied. */
  readonly #denied = new Set<string>();

  get waitingFor(): string | null {
    return this.#started ? null : this.#waitingFor;
  }

  waitsFor(what: string): void {
    this.#waitingFor = what;
  }

  /** Passes all calls on to the service from now on. */
  ready(started: Started): void {
    this.#started = started;
    this.#whenStarted.resolve(started);
    void started.etcdStart?.then(() => (started.etcdStart = undefined));
  }

  async untilReady(): Promise<void> {
    await this.#whenStarted.promise;
  }

  /** Each create runs this check first, so that a new user learns at once if the host is not suitable. */
  checksHost(check: (ctx: Ctx) => Promise<void>): void {
    this.#checkHost = check;
  }

  async create(ctx: Ctx, name: string, options: Readonly<Record<string, string>>): Promise<void> {
    await this.#checkHost(ctx);
    const limited = withDeadline(ctx, START_TIMEOUT_MS);
    const { etcdStart, service } = await this.#awaitStart(limited, 'to change');
    if (etcdStart)
      await unlessAborted(etcdStart, limited.signal).catch(() => {
        throw stillStarting('its image to be imported and its etcd to start; try again');
      });
    await this.unlessPaused(name, () => service.create(ctx, name, options));
  }

  async remove(ctx: Ctx, name: string): Promise<void> {
    const { service } = await this.#awaitStart(ctx, 'to change');
    await this.unlessPaused(name, () => service.remove(ctx, name));
  }

  async mount(ctx: Ctx, name: string, mountId: string): Promise<string> {
    const { service } = await this.#awaitStart(ctx, 'to change');
    return this.unlessPaused(name, () =>
      urgently(() => service.mount({ ...ctx, isUrgent: true }, name, mountId)),
    );
  }

  async unmount(ctx: Ctx, name: string, mountId: string): Promise<void> {
    const { service } = await this.#awaitStart(ctx, 'to change');
    await service.unmount({ ...ctx, isUrgent: true }, name, mountId);
  }

  async get(ctx: Ctx, name: string): Promise<VolumeView> {
    if (this.#denied.delete(name)) throw new AppError('not_found', `volume ${name} gets new labels`);
    const { etcdStart, refusal, service } = await this.#awaitStart(ctx, 'to read');
    const view = await service.get(ctx, name).catch(async (reason: unknown) => {
      if (!etcdStart || hasCode(reason, 'not_found', 'invalid_argument')) throw reason;
      // Compose asks for a volume before it creates it. On a new host, only etcd can say that it does not
      // exist.
      await unlessAborted(etcdStart, withDeadline(ctx, START_TIMEOUT_MS).signal).catch(() => {
        throw reason;
      });
      return service.get(ctx, name);
    });
    return refusal ? { ...view, status: { ...view.status, error: refusal.message } } : view;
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
    if (!this.#started) throw stillStarting(this.#waitingFor);
    return this.#started.service.list();
  }

  /**
   * Runs a call through the gate. If it times out during the import of the image, the error names the
   * import, of which the step that timed out may not know.
   */
  async unlessPaused<T>(name: string, call: () => Promise<T>): Promise<T> {
    try {
      return await this.gate.run(name, call);
    } catch (reason) {
      if (!hasCode(reason, 'deadline_exceeded') || !this.#started?.isImporting?.()) throw reason;
      const text = `volume ${name} is unavailable: ${IMPORTING} (${AppError.from(reason).message})`;
      throw new AppError('unavailable', text, { cause: reason });
    }
  }

  /** All calls wait in this one method, so that they keep their order. */
  async #awaitStart(ctx: Ctx, purpose: 'to read' | 'to change'): Promise<Started> {
    const started =
      this.#started ??
      (await unlessAborted(this.#whenStarted.promise, withDeadline(ctx, START_TIMEOUT_MS).signal).catch(
        () => {
          throw stillStarting(this.#waitingFor);
        },
      ));
    if (started.refusal && purpose === 'to change') throw started.refusal;
    return started;
  }
}

function stillStarting(waitingFor: string): AppError {
  return new AppError('unavailable', `the driver is still starting: it waits for ${waitingFor}`);
}
