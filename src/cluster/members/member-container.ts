/** The container of this host's etcd member: starts it, restarts it when it is outdated, and removes it. */
import { createHash } from 'node:crypto';
import { type Ctx, withDeadline } from '../../context.js';
import type { RoleStatus } from '../../dataplane/roles/role-client.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import type { Members } from '../state/members.js';
import type { Certificates } from '../certificates/certificates.js';
import { findCrashLoop, isSameFailure, type MemberFailure, readFreeBytes } from './member-failure.js';
import {
  type MemberIdentity,
  archiveMemberData,
  readMemberIdentity,
  rejectCopiedData,
  rejectForeignData,
  writeMemberIdentity,
} from './member-identity.js';
import { type SavedMembership, urlOf } from './membership.js';
import {
  type EtcdContainerOptions,
  ETCD_CONTAINER,
  CONFIGURATION,
  LOOPBACK,
  ensureOwnEtcd,
  type RestartPermission,
  runMember,
} from './etcd-container.js';

export interface MemberContainerDeps extends Omit<EtcdContainerOptions, 'advertise' | 'certificates'> {
  readonly membership: SavedMembership;
  readonly certificates: () => Certificates;
  readonly members: Members;
}

/** A container that is paused does not answer, and must not delay the status. */
const ASK_MS = 1000;

/** Runs the container of this host's etcd member, one change at a time. */
export class MemberContainer {
  readonly #deps: MemberContainerDeps;
  /** Prevents one task from starting the member while another one removes it. */
  readonly #mutex = new KeyedMutex();
  /** The member needs a restart and waits for the restart lock. */
  isDue = false;
  #failure: MemberFailure | null = null;
  /**
   * Image and spec hash of the container when it was last found working. Saves reading files at each check.
   */
  #lastWorking = '';

  constructor(deps: MemberContainerDeps) {
    this.#deps = deps;
  }

  /**
   * Starts the member, if this host has one: its own if it runs alone, in a cluster the one that the manager
   * assigned.
   */
  async ensure(ctx: Ctx, permission: RestartPermission = 'must wait'): Promise<void> {
    this.isDue = !(await this.#exclusive(ctx, async () => {
      await this.#rejectWrongData(ctx);
      const options = this.#options();
      if (options.advertise === null) return ensureOwnEtcd(ctx, options);
      const identity = await readMemberIdentity(options.paths);
      return identity === null || runMember(ctx, options, identity, permission);
    }));
  }

  restart(ctx: Ctx): Promise<void> {
    // If the restart fails, the next `ensure` finds out whether the member still needs one.
    this.isDue = false;
    return this.ensure(ctx, 'may restart');
  }

  /** Starts a new member that the manager has assigned to this host. */
  run(ctx: Ctx, identity: MemberIdentity): Promise<boolean> {
    return this.#exclusive(ctx, () => runMember(ctx, this.#options(), identity, 'may restart'));
  }

  retire(ctx: Ctx): Promise<void> {
    const { paths, roles } = this.#deps;
    return this.#exclusive(ctx, async () => {
      await roles.remove(ctx, ETCD_CONTAINER, 0);
      this.#failure = null;
      this.#lastWorking = '';
      await failPoint('before member aside');
      await archiveMemberData(paths);
      await failPoint('after member aside');
    });
  }

  /**
   * Why the member cannot run; null if it runs, or if there is none. Repeats its last answer if it cannot
   * find out now.
   */
  async findFailure(ctx: Ctx): Promise<MemberFailure | null> {
    const found = await this.#diagnose(withDeadline(ctx, ASK_MS)).catch(() => this.#failure);
    if (!isSameFailure(found, this.#failure)) this.#failure = found;
    return this.#failure;
  }

  async #diagnose(ctx: Ctx): Promise<MemberFailure | null> {
    const { paths, roles } = this.#deps;
    const { status } = await roles.observe(ctx, ETCD_CONTAINER);
    if (status?.state === 'ready') {
      // The next check retries.
      await this.#noteWorking(ctx, status).catch(() => undefined);
      return null;
    }
    const identity = await readMemberIdentity(paths);
    if (status !== null) {
      const freeBytes = await readFreeBytes(paths.view(paths.etcdData));
      return findCrashLoop(status, {
        freeBytes,
        hasWorked: identity?.workedWith === (await this.#setupOf(status)),
      });
    }
    try {
      if (identity?.formed === true) await rejectForeignData(paths, identity);
      return null;
    } catch (reason) {
      if (!hasCode(reason, 'conflict')) throw reason;
      return { cause: AppError.from(reason).message, isDamaged: true };
    }
  }

  async #noteWorking(ctx: Ctx, status: RoleStatus): Promise<void> {
    const { members, paths, port } = this.#deps;
    const running = `${status.image} ${status.specHash}`;
    if (running === this.#lastWorking || (status.crashes ?? 0) > 0) return;
    await this.#exclusive(ctx, async () => {
      const workedWith = await this.#setupOf(status);
      // `ready` only means that the port is open, which is also true just before etcd crashes.
      await members.status(ctx, urlOf(LOOPBACK, port));
      const identity = await readMemberIdentity(paths);
      if (identity && identity.workedWith !== workedWith)
        await writeMemberIdentity(paths, { ...identity, workedWith });
    });
    this.#lastWorking = running;
  }

  /** Describes what the member runs with, for `workedWith` in member-identity.ts. */
  async #setupOf({ image }: RoleStatus): Promise<string> {
    const configuration = await this.#deps.roles.readRoleFile(ETCD_CONTAINER, CONFIGURATION);
    return createHash('sha256')
      .update(JSON.stringify([image, configuration]))
      .digest('hex');
  }

  #exclusive<T>({ signal }: Ctx, operation: () => Promise<T>): Promise<T> {
    return this.#mutex.run(ETCD_CONTAINER, signal, operation);
  }

  #options(): EtcdContainerOptions {
    const { certificates, cluster, image, membership, paths, port, roles, targetPorts } = this.#deps;
    const { advertise } = membership.current;
    return { advertise, certificates: certificates(), cluster, image, paths, port, roles, targetPorts };
  }

  async #rejectWrongData(ctx: Ctx): Promise<void> {
    const { members, membership, paths, port, roles } = this.#deps;
    const { advertise, endpoints } = membership.current;
    if ((await roles.observe(ctx, ETCD_CONTAINER)).status !== null) return;
    const { member, clusterId, formed } = (await readMemberIdentity(paths)) ?? {};
    if (member === undefined || formed !== true) return;
    await rejectForeignData(paths, { member, clusterId });
    if (advertise === null) return;
    await rejectCopiedData(
      ctx,
      { members, paths },
      { member, own: urlOf(advertise, port), known: endpoints },
    );
  }
}
