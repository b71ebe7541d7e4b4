/**
 * The keeper is one container that waits for disks in place of the plugin (plugin/roles/Keeper.pm). A target does that for its own
 * volume, so a host needs the keeper only while one of its targets is asleep. mounts/mounter.ts says why the plugin must not wait.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { KEEPER_NAME } from '../roles/role-client.js';
import type { RoleContainer, RoleContainers } from '../roles/role-container.js';

export interface KeeperOptions {
  readonly roles: RoleContainers;
  readonly cluster: string;
  /** Name of the image of this version of the plugin. */
  readonly image: string;
}

/** How long the keeper waits for its last unmounts when it stops. */
const DRAIN_SECONDS = 20;
/** After the keeper has not started, targets stay awake for this long. Each attempt takes seconds, and mounts wait for it. */
const RETRY_MS = 60_000;

export class Keeper {
  readonly #options: KeeperOptions;
  readonly #turns = new KeyedMutex();
  /** By the monotonic clock. */
  #failedAt = -Infinity;

  constructor(options: KeeperOptions) {
    this.#options = options;
  }

  /** Starts the keeper, and then lets `fallAsleep` stop a target. One target at a time. */
  takeOver(ctx: Ctx, fallAsleep: () => Promise<void>): Promise<void> {
    return this.#turns.run(KEEPER_NAME, ctx.signal, async () => {
      if (performance.now() - this.#failedAt < RETRY_MS)
        throw new AppError('unavailable', `${KEEPER_NAME} was not ready a moment ago`);
      await this.#ensure(ctx);
      await fallAsleep();
    });
  }

  /** Repairs the keeper while a target is asleep, and removes it afterwards. */
  maintain(ctx: Ctx): Promise<void> {
    const { roles } = this.#options;
    return this.#turns.run(KEEPER_NAME, ctx.signal, async () => {
      const names = await roles.list();
      for (const name of names) if (await roles.isAsleep(name)) return this.#ensure(ctx);
      if (names.includes(KEEPER_NAME) && (await roles.observe(ctx, KEEPER_NAME)).status?.holding !== 'yes')
        await roles.remove(ctx, KEEPER_NAME, 0);
    });
  }

  async #ensure(ctx: Ctx): Promise<void> {
    try {
      await this.#start(ctx);
      this.#failedAt = -Infinity;
    } catch (reason) {
      // A target that has waited long for its turn says nothing about the keeper.
      if (!ctx.signal.aborted) this.#failedAt = performance.now();
      throw reason;
    }
  }

  async #start(ctx: Ctx): Promise<void> {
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
      capabilities: [],
      devices: [],
      deviceRules: [],
      securityOptions: ['label=disable', 'no-new-privileges'],
      stopTimeoutSeconds: DRAIN_SECONDS + 5,
    },
    spec: { lines: [['drain', String(DRAIN_SECONDS)]], secrets: {} },
  };
}
