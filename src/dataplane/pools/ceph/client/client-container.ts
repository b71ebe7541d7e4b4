/** The one container that runs Ceph's programs for this host (plugin/roles/CephClient.pm). */
import path from 'node:path';
import type { Ctx } from '../../../../context.js';
import type { Engine } from '../../../../docker/engine.js';
import { ROLE_LABEL } from '../../../../docker/container-labels.js';
import { KeyedMutex } from '../../../../lib/keyed-mutex.js';
import type { HostPaths } from '../../../host-paths.js';
import { CEPH_CLIENT_NAME, type RoleContainer, type RoleContainers } from '../../../roles/role-container.js';

export interface ClientContainerOptions {
  readonly roles: Pick<RoleContainers, 'observe' | 'ensure' | 'recreate' | 'remove'>;
  readonly paths: Pick<HostPaths, 'view' | 'container'>;
  readonly engine: Pick<Engine, 'answers' | 'cephImage'>;
  /** ID of the cluster. */
  readonly cluster: string;
}

/** Starts, upgrades and removes the container. */
export class ClientContainer {
  readonly socket: string;
  readonly #options: ClientContainerOptions;
  readonly #locks = new KeyedMutex();
  #isCurrent = false;

  constructor(options: ClientContainerOptions) {
    this.#options = options;
    this.socket = options.paths.view(path.join(options.paths.container(CEPH_CLIENT_NAME), 'ctl'));
  }

  /** True if this process has seen the container run the image of this version. It may have stopped since. */
  get isCurrent(): boolean {
    return this.#isCurrent;
  }

  /**
   * Starts the container unless it runs, and replaces one of another version.
   * @throws `unavailable` if this host has no client, or the container does not start
   */
  start(ctx: Ctx): Promise<void> {
    const { cluster, engine, roles } = this.#options;
    return this.#locks.run(CEPH_CLIENT_NAME, ctx.signal, async () => {
      const { forgotten, status } = await roles.observe(ctx, CEPH_CLIENT_NAME);
      // Checks the image first, so that a host without the client gets no directory for the container.
      if (status?.image !== engine.cephImage.reference) await engine.cephImage.require();
      const isIdleAndForgotten = forgotten === true && status?.holding === 'no';
      const isOutdated =
        status !== null && (status.image !== engine.cephImage.reference || isIdleAndForgotten);
      await (isOutdated
        ? roles.recreate(ctx, containerOf(cluster))
        : roles.ensure(ctx, containerOf(cluster)));
      this.#isCurrent = true;
    });
  }

  /** Like `start`, but does nothing on a host without the client, or while the engine does not answer. */
  async repair(ctx: Ctx): Promise<void> {
    const { engine } = this.#options;
    if ((await engine.cephImage.isOffered()) && (await engine.answers(ctx))) await this.start(ctx);
  }

  /** Removes the container if there is one, and `isNeeded` is false under the lock. */
  removeUnless(ctx: Ctx, isNeeded: () => boolean): Promise<void> {
    const { roles } = this.#options;
    return this.#locks.run(CEPH_CLIENT_NAME, ctx.signal, async () => {
      if (!(await roles.observe(ctx, CEPH_CLIENT_NAME)).present || isNeeded()) return;
      this.#isCurrent = false;
      await roles.remove(ctx, CEPH_CLIENT_NAME, 0);
    });
  }
}

function containerOf(cluster: string): RoleContainer {
  return {
    container: {
      name: CEPH_CLIENT_NAME,
      image: 'ceph',
      command: ['ceph'],
      labels: { [ROLE_LABEL]: 'ceph', 'openebs.cluster': cluster },
      capabilities: [],
      devices: [],
      deviceRules: [],
      securityOptions: ['label=disable', 'no-new-privileges'],
      stopTimeoutSeconds: 5,
    },
    spec: { lines: [], secrets: {} },
  };
}
