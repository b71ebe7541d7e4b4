/** An engine in memory whose containers mount their volumes through the plugin. */
import { AppError } from '../../src/errors.js';
import { type FakeContainer, MemoryEngine } from './memory-engine.js';

export interface MountingHost {
  mount(volume: string, container: string): Promise<unknown>;
  unmount(volume: string, container: string): Promise<unknown>;
  /** Gets `start NAME` or `stop NAME` when that begins. */
  beforeAction(action: string): Promise<void>;
}

/** The first container with a name also has that as its ID. */
export class MountingEngine extends MemoryEngine {
  /** Name of a container -> the error of its starts. */
  readonly startErrors = new Map<string, string>();
  readonly #host: MountingHost;
  readonly #takenIds = new Set<string>();
  #starts = 0;

  constructor(host: MountingHost) {
    super();
    this.#host = host;
  }

  override async startContainer(ctx: unknown, key: string): Promise<void> {
    await this.#host.beforeAction(`start ${this.nameOf(key)}`);
    await this.startAsUser(ctx, key);
  }

  override async stopContainer(ctx: unknown, key: string): Promise<void> {
    await this.#host.beforeAction(`stop ${this.nameOf(key)}`);
    await this.stopAsUser(ctx, key);
  }

  async startAsUser(ctx: unknown, key: string): Promise<void> {
    const name = this.nameOf(key);
    const error = this.startErrors.get(name);
    if (error !== undefined) throw new AppError('internal', error);
    const container = this.containers.get(name);
    for (const volume of container?.isRunning === false ? this.#volumesOf(container) : [])
      await this.#host.mount(volume, name).catch((cause: unknown) => {
        const text = `error while mounting volume '': ${AppError.from(cause).message}`;
        throw new AppError('internal', text, { cause });
      });
    await super.startContainer(ctx, key);
    this.#starts += 1;
    if (container) container.startedAt = new Date(this.#starts * 1000).toISOString();
  }

  async stopAsUser(ctx: unknown, key: string): Promise<void> {
    const container = this.containers.get(this.nameOf(key));
    if (container?.isRunning !== true) return;
    await super.stopContainer(ctx, key);
    for (const volume of this.#volumesOf(container)) await this.#host.unmount(volume, container.name);
  }

  protected override newId(name: string): string {
    if (this.#takenIds.has(name)) return super.newId(name);
    this.#takenIds.add(name);
    return name;
  }

  #volumesOf(container: FakeContainer): string[] {
    return this.mountsOf(container).flatMap(({ Driver, Name }) => (Driver === 'openebs' ? String(Name) : []));
  }
}
