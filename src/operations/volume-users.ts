/** Gives an operation exclusive use of its volumes: finds their containers on any host, and suspends them. */
import { z } from 'zod';
import type { Ctx } from '../context.js';
import type { DockerClient } from '../docker/client.js';
import { restartBlockers, type RunningContainer } from '../docker/container-state.js';
import { AppError, hasCode } from '../errors.js';
import { sleep } from '../lib/sleep.js';
import { few } from '../lib/text.js';
import type { LinkRoutes, RequestRoute } from '../cluster/link/link.js';
import type { VolumeRecord } from '../cluster/state/records.js';
import { isUnavailable } from '../volumes/records/liveness.js';
import type { RunningOperation } from './operation.js';
import { rejectUnlessRestartable } from './suspension/suspensions.js';
import type { ConnectedVolumes } from '../volumes/build.js';

/** What uses some volumes on one host. */
interface Users {
  readonly containers: readonly RunningContainer[];
  /** One of the volumes has a path there, which holds it also without a container. */
  readonly hasPath: boolean;
}

const usersRoute: RequestRoute<readonly string[], Users> = {
  name: 'volume-users',
  action: 'list the containers on',
  input: z.array(z.string()).min(1),
  output: z.object({
    hasPath: z.boolean(),
    containers: z.array(
      z.object({
        id: z.string(),
        name: z.string(),
        startedAtMs: z.number(),
        blocker: z.enum(restartBlockers).nullable(),
      }),
    ),
  }),
  timeoutMs: 10_000,
};

/** Lets other hosts list the containers of this one. */
export function serveVolumeUsers(ctx: Ctx, link: LinkRoutes, engine: DockerClient): void {
  link.serveRequest(ctx, usersRoute, async (caller, { input }) => ({
    containers: await engine.runningUsers(caller, input),
    hasPath: input.some((volume) => engine.pathMounts.of(volume) !== undefined),
  }));
}

/** What an operation does about containers that use its volumes. */
export interface TakeVolumesOptions {
  /** True: stops them. False: fails with their names. */
  readonly restart: boolean;
  /** False if the user's command has no option `--restart`, so that no error may recommend it. */
  readonly offersRestart?: boolean;
}

interface UsersOnHost extends Users {
  readonly node: string;
  readonly volumes: readonly string[];
}

const POLL_MS = 200;
/** Releasing a volume first flushes the page cache, and a lost host keeps its volumes for FAILOVER_AFTER. */
const RELEASE_MS = 120_000;
/** More rounds mean that a program keeps starting containers. */
const MAX_STOPS = 5;

/** Works on any host. */
export class VolumeUsers {
  readonly #volumes: ConnectedVolumes;

  constructor(volumes: ConnectedVolumes) {
    this.#volumes = volumes;
  }

  /**
   * Checks early that `takeVolumes` could succeed. Stops nothing, and returns the names of the containers
   * that it would stop.
   * @throws `in_use` with the names of the containers
   */
  async check(ctx: Ctx, volumes: readonly VolumeRecord[], restart: boolean): Promise<string[]> {
    const found = await this.#find(ctx, volumes);
    for (const users of found) this.#rejectUnlessStoppable(users, restart);
    return found.flatMap(({ containers }) => containers.map(({ name }) => name));
  }

  /**
   * Resolves when the operation holds its volumes exclusively. Also handles containers that start meanwhile.
   * @throws `in_use`
   */
  async takeVolumes(
    ctx: Ctx,
    operation: RunningOperation<unknown>,
    options: TakeVolumesOptions,
  ): Promise<void> {
    const { restart, offersRestart = true } = options;
    const asked = new Set<string>();
    let stops = 0;
    let deadline = performance.now() + RELEASE_MS;
    for (;;) {
      const volumes = await this.#fetch(ctx, operation);
      const found = await this.#find(ctx, volumes);
      for (const users of found)
        this.#rejectUnlessStoppable(users, restart && stops < MAX_STOPS, offersRestart && !restart);
      // A path stays unmounted, so its host needs only one request.
      const due = found.filter(({ containers, node }) => containers.length > 0 || !asked.has(node));
      for (const { containers, node, volumes: names } of due) {
        // Nobody has agreed to stop a container that has started since the search.
        const only = containers.length === 0 ? [] : undefined;
        await operation.containers.suspendUsers(ctx, node, { volumes: names, only, isExclusive: true });
        asked.add(node);
      }
      if (due.length > 0) [stops, deadline] = [stops + 1, performance.now() + RELEASE_MS];
      for (const volume of volumes) await this.#volumes.releaseFromUnavailableHost(ctx, volume);
      if (await tryToHold(ctx, operation, performance.now() > deadline)) return;
      await sleep(POLL_MS, ctx.signal);
      ctx.signal.throwIfAborted();
    }
  }

  async #fetch(ctx: Ctx, { volumes }: RunningOperation<unknown>): Promise<VolumeRecord[]> {
    const found = await Promise.all(volumes.map(({ name }) => this.#volumes.deps.records.fetch(ctx, name)));
    return found.filter((volume) => volume !== null);
  }

  /**
   * Also asks the last user of a free volume, because a container in a crash loop has no mount between two
   * starts. A host that does not answer counts as having no containers; its attachment still protects them.
   */
  async #find(ctx: Ctx, volumes: readonly VolumeRecord[]): Promise<UsersOnHost[]> {
    const { link, liveness, records } = this.#volumes.deps;
    const byNode = Map.groupBy(volumes, (volume) => records.usedBy(volume) ?? volume.lastUse?.node);
    const found = Array.from(byNode, async ([node, used]): Promise<UsersOnHost[]> => {
      if (node === undefined || isUnavailable(liveness, node)) return [];
      const names = used.map(({ name }) => name);
      const users = await link.request(ctx, node, usersRoute, names).catch(() => null);
      return users && (users.hasPath || users.containers.length > 0)
        ? [{ ...users, node, volumes: names }]
        : [];
    });
    return (await Promise.all(found)).flat();
  }

  #rejectUnlessStoppable(
    { node, volumes, containers }: UsersOnHost,
    restart: boolean,
    offersRestart = true,
  ): void {
    const where = ` on host ${this.#volumes.deps.records.nodeName(node)}`;
    if (restart || containers.length === 0) {
      rejectUnlessRestartable(containers, where);
      return;
    }
    const what = volumes.length === 1 ? `volume ${few(volumes)} is` : `volumes ${few(volumes)} are`;
    const names = few(containers.map(({ name }) => name).toSorted(), 10);
    throw new AppError(
      'in_use',
      `${what} in use by ${names}${where}: stop the containers first${offersRestart ? ', or use --restart' : ''}`,
    );
  }
}

/** Returns false while a host has a volume attached, except at the last attempt. */
async function tryToHold(ctx: Ctx, operation: RunningOperation<unknown>, isLast: boolean): Promise<boolean> {
  try {
    await operation.hold(ctx, 'exclusive');
    return true;
  } catch (reason) {
    if (isLast || !hasCode(reason, 'in_use')) throw reason;
    return false;
  }
}
