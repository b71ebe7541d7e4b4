/**
 * The keeper is one container that waits for disks in place of the plugin (plugin/roles/Keeper.pm). It starts
 * with the first volume that a host stores, and always runs from then on. mounts/mounter.ts says why the
 * plugin must not wait.
 */
import type { Ctx } from '../../context.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import {
  type RoleContainer,
  type RoleContainers,
  KEEPER_NAME,
  parseRoleName,
} from '../roles/role-container.js';

export interface KeeperOptions {
  readonly roles: RoleContainers;
  readonly cluster: string;
  /** Name of the image of this version of the plugin. */
  readonly image: string;
}

/** How long the keeper waits for its last unmounts when it stops. */
const DRAIN_SECONDS = 20;
/**
 * After a failed start, creates continue without the keeper for this long, because each attempt takes
 * seconds.
 */
const RETRY_MS = 60_000;

/** Starts and repairs the keeper of this host. */
export class Keeper {
  readonly #options: KeeperOptions;
  readonly #locks = new KeyedMutex();
  /** By the monotonic clock. */
  #failedAt = -Infinity;
  /** How many checks have begun, and the number of the last one that has succeeded. */
  readonly #checks = { begun: 0, passed: 0 };

  constructor(options: KeeperOptions) {
    this.#options = options;
  }

  /**
   * Starts the keeper unless it runs. Volumes also work without it, so this rejects only if the caller's
   * signal aborts.
   */
  start(ctx: Ctx): Promise<void> {
    const { begun } = this.#checks;
    return this.#locks.run(KEEPER_NAME, ctx.signal, async () => {
      // The volumes of a snapshot all ask at once, and any check that began after their call serves them all.
      if (this.#checks.passed > begun) return;
      if (performance.now() - this.#failedAt < RETRY_MS) return;
      await this.#ensure(ctx).catch((err: unknown) => {
        if (ctx.signal.aborted) throw err;
        ctx.log.warn({ err }, 'the keeper does not start, so a disk that hangs can block the plugin');
      });
    });
  }

  /** Repairs the keeper, unless this host has never stored a volume. */
  maintain(ctx: Ctx): Promise<void> {
    return this.#locks.run(KEEPER_NAME, ctx.signal, async () => {
      const names = await this.#options.roles.list();
      if (names.some((name) => name === KEEPER_NAME || parseRoleName(name)?.role === 'target'))
        await this.#ensure(ctx);
    });
  }

  async #ensure(ctx: Ctx): Promise<void> {
    this.#checks.begun += 1;
    try {
      await this.#run(ctx);
      this.#checks.passed = this.#checks.begun;
      this.#failedAt = -Infinity;
    } catch (reason) {
      // A timeout of the caller, for example after a long wait for the lock, does not mean that the keeper
      // has failed.
      if (!ctx.signal.aborted) this.#failedAt = performance.now();
      throw reason;
    }
  }

  async #run(ctx: Ctx): Promise<void> {
    const { roles, image } = this.#options;
    const { status, forgotten } = await roles.observe(ctx, KEEPER_NAME);
    const isOutdated = status?.holding === 'no' && (status.image !== image || forgotten === true);
    const container = containerOf(this.#options);
    await (isOutdated ? roles.recreate(ctx, container) : roles.ensure(ctx, container));
  }
}

function containerOf({ cluster }: KeeperOptions): RoleContainer {
  return {
    container: {
      name: KEEPER_NAME,
      command: ['keeper'],
      labels: { 'openebs.role': 'keeper', 'openebs.cluster': cluster },
      // To freeze a file system for a snapshot.
      capabilities: ['SYS_ADMIN'],
      devices: [],
      deviceRules: [],
      securityOptions: ['label=disable', 'no-new-privileges'],
      stopTimeoutSeconds: DRAIN_SECONDS + 5,
    },
    spec: { lines: [['drain', String(DRAIN_SECONDS)]], secrets: {} },
  };
}
