/** The container of this host's etcd member: starts it, restarts it when it is outdated, and removes it. */
import { createHash } from 'node:crypto';
import { mkdir } from 'node:fs/promises';
import { type Ctx, withDeadline } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { RoleStatus } from '../../dataplane/roles/role-client.js';
import type { RoleContainer, RoleContainers } from '../../dataplane/roles/role-container.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import type { Members } from '../../state/members.js';
import type { Certificates } from '../certificates/certificates.js';
import { findCrashLoop, isSameFailure, type MemberFailure, readFreeBytes } from './member-failure.js';
import {
  createMemberIdentity,
  type MemberIdentity,
  putAside,
  readMemberIdentity,
  rejectCopiedData,
  rejectForeignData,
  writeMemberIdentity,
} from './member-identity.js';
import { type SavedMembership, urlOf, urlsOf } from './membership.js';

export interface MemberContainerDeps extends Omit<EtcdContainerOptions, 'advertise' | 'certificates'> {
  readonly membership: SavedMembership;
  readonly certificates: () => Certificates;
  readonly members: Members;
}

/** A container that is paused does not answer, and must not delay the status. */
const ASK_MS = 1000;

export class MemberContainer {
  readonly #deps: MemberContainerDeps;
  /** Prevents one task from starting the member while another one removes it. */
  readonly #mutex = new KeyedMutex();
  /** The member needs a restart and waits for its turn. */
  isDue = false;
  #failure: MemberFailure | null = null;
  /** Image and generation of the container when it was last found working. Saves reading files at each check. */
  #lastWorking = '';

  constructor(deps: MemberContainerDeps) {
    this.#deps = deps;
  }

  /** Starts the member, if this host has one: its own if it runs alone, in a cluster the one that the manager assigned. */
  async ensure(ctx: Ctx, turn: Turn = 'not its turn'): Promise<void> {
    this.isDue = !(await this.#exclusive(ctx, async () => {
      await this.#rejectWrongData(ctx);
      const options = this.#options();
      if (options.advertise === null) return ensureOwnEtcd(ctx, options);
      const identity = await readMemberIdentity(options.paths);
      return identity === null || runMember(ctx, options, identity, turn);
    }));
  }

  restart(ctx: Ctx): Promise<void> {
    // If the restart fails, the next `ensure` finds out whether the member still needs one.
    this.isDue = false;
    return this.ensure(ctx, 'its turn');
  }

  /** Starts a new member that the manager has assigned to this host. */
  run(ctx: Ctx, identity: MemberIdentity): Promise<boolean> {
    return this.#exclusive(ctx, () => runMember(ctx, this.#options(), identity, 'its turn'));
  }

  retire(ctx: Ctx): Promise<void> {
    const { paths, roles } = this.#deps;
    return this.#exclusive(ctx, async () => {
      await roles.remove(ctx, ETCD_CONTAINER, 0);
      this.#failure = null;
      this.#lastWorking = '';
      await failPoint('before member aside');
      await putAside(paths);
      await failPoint('after member aside');
    });
  }

  /** Why the member cannot run; null if it runs, or if there is none. Repeats its last answer if it cannot find out now. */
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
    const running = `${status.image} ${status.generation}`;
    if (running === this.#lastWorking || (status.crashes ?? 0) > 0) return;
    await this.#exclusive(ctx, async () => {
      const workedWith = await this.#setupOf(status);
      // `ready` only means an open port, which etcd also has just before it crashes.
      await members.status(ctx, urlOf(LOOPBACK, port));
      const identity = await readMemberIdentity(paths);
      if (identity && identity.workedWith !== workedWith)
        await writeMemberIdentity(paths, { ...identity, workedWith });
    });
    this.#lastWorking = running;
  }

  /** See `workedWith` in member-identity.ts. */
  async #setupOf({ image }: RoleStatus): Promise<string> {
    const configuration = await this.#deps.roles.readNote(ETCD_CONTAINER, CONFIGURATION);
    return createHash('sha256')
      .update(JSON.stringify([image, configuration]))
      .digest('hex');
  }

  #exclusive<T>({ signal }: Ctx, operation: () => Promise<T>): Promise<T> {
    return this.#mutex.run(ETCD_CONTAINER, signal, operation);
  }

  #options(): EtcdContainerOptions {
    const { certificates, membership } = this.#deps;
    return { ...this.#deps, certificates: certificates(), advertise: membership.current.advertise };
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

/**
 * A member starts as a new one only once. Before the first start the plugin stores a random cluster token in a file outside of the
 * data directory. After the first start it sets `formed` in that file: from then on a missing data directory means a lost member.
 */
export interface EtcdContainerOptions {
  readonly roles: RoleContainers;
  readonly paths: HostPaths;
  readonly image: string;
  readonly cluster: string;
  /** Client port; the peer port is one higher. */
  readonly port: number;
  readonly targetPorts: { readonly first: number; readonly last: number };
  /** Address at which other hosts reach this one; null if no other host can join. */
  readonly advertise: string | null;
  /** The key of the authority and the plugin's client certificate stay out of the container. */
  readonly certificates: Pick<Certificates, 'ca' | 'server' | 'peer'>;
}

export const ETCD_CONTAINER = 'openebs-etcd';
export const RESCUE_CONTAINER = 'openebs-etcd-rescue';
/** On shutdown, etcd waits at most this time for the targets to stop first. A longer wait would delay the shutdown. */
const DRAIN_SECONDS = 15;
const CONFIGURATION = 'etcd.json';
const LOOPBACK = '127.0.0.1';
const AUTHORITIES = 'ca.crt';
export const QUOTA_BYTES = 2 * 2 ** 30;

/** Starts the etcd of a host that runs alone, and resolves when it serves requests. Idempotent. */
export async function ensureOwnEtcd(ctx: Ctx, options: EtcdContainerOptions): Promise<boolean> {
  const { paths } = options;
  await mkdir(paths.view(paths.etcdData), { recursive: true, mode: 0o700 });
  const identity = (await readMemberIdentity(paths)) ?? (await createMemberIdentity(paths));
  return runMember(ctx, options, identity, 'its turn');
}

/** Whether this host may restart a healthy member now to change its image, settings or trusted authorities. */
export type Turn = 'its turn' | 'not its turn';

/** Starts the member, and resolves when it serves requests. Idempotent. @returns false if a restart has to wait for its turn */
export async function runMember(
  ctx: Ctx,
  options: EtcdContainerOptions,
  identity: MemberIdentity,
  turn: Turn,
): Promise<boolean> {
  const { paths, roles } = options;
  const wanted = containerOf(options, identity);
  const { status: found, forgotten } = await roles.observe(ctx, ETCD_CONTAINER);
  // If the engine reports a running container as exited, the plugin must recreate it, as one with an outdated image.
  const status = found && forgotten === true ? { ...found, image: '' } : found;
  if (turn === 'not its turn' && (await canWait(options, status, wanted))) return false;
  // It is safe to recreate an outdated container: volumes keep working while etcd restarts, which takes about a second, and
  // acknowledged writes are on disk.
  const isOutdated = status !== null && status.state !== 'draining' && status.image !== options.image;
  await failPoint('before etcd run');
  await (isOutdated ? roles.recreate(ctx, wanted) : roles.ensure(ctx, wanted));
  await failPoint('after etcd run');
  if (identity.formed) return true;
  const formed = { ...identity, formed: true };
  await writeMemberIdentity(paths, formed);
  await roles.ensure(ctx, containerOf(options, formed));
  return true;
}

/** A member must restart at once if it serves no requests or listens at a former address: others connect to the new one. */
async function canWait(
  { roles, image }: EtcdContainerOptions,
  status: RoleStatus | null,
  { spec: { secrets } }: RoleContainer,
): Promise<boolean> {
  if (status?.state !== 'ready') return false;
  const [configuration, authorities] = [
    await roles.readNote(ETCD_CONTAINER, CONFIGURATION),
    await roles.readNote(ETCD_CONTAINER, AUTHORITIES),
  ];
  if (addressesIn(configuration) !== addressesIn(secrets[CONFIGURATION])) return false;
  return (
    status.image !== image || configuration !== secrets[CONFIGURATION] || authorities !== secrets[AUTHORITIES]
  );
}

/** Where clients reach etcd. Its other addresses follow from these. */
function addressesIn(configuration: string | null | undefined): string | undefined {
  return /"advertise-client-urls":"[^"]*"/.exec(configuration ?? '')?.[0];
}

/** Serves a copy of a member's data. The member itself must not run, because both use the same port. */
export async function runRescueEtcd(
  ctx: Ctx,
  options: EtcdContainerOptions,
  directory: string,
): Promise<void> {
  const identity = { token: 'openebs-rescue', formed: true, name: 'openebs-rescue' };
  const alone = { ...options, advertise: null };
  const base = containerOf(alone, identity);
  const settings = { ...configurationOf(alone, identity), 'force-new-cluster': true };
  await options.roles.ensure(ctx, {
    container: { ...base.container, name: RESCUE_CONTAINER, binds: [{ source: directory, target: '/data' }] },
    spec: { ...base.spec, secrets: { ...base.spec.secrets, [CONFIGURATION]: JSON.stringify(settings) } },
  });
}

function containerOf(options: EtcdContainerOptions, identity: MemberIdentity): RoleContainer {
  const { advertise, certificates, paths, port, targetPorts } = options;
  const gate = advertise === null || advertise === LOOPBACK ? [] : [['gate', advertise] as const];
  return {
    container: {
      name: ETCD_CONTAINER,
      command: ['etcd'],
      labels: { 'openebs.role': 'etcd', 'openebs.cluster': options.cluster },
      binds: [{ source: paths.etcdData, target: '/data' }],
      // None needed: etcd listens above port 1023 and owns its files.
      capabilities: [],
      devices: [],
      deviceRules: [],
      securityOptions: ['label=disable', 'no-new-privileges'],
      stopTimeoutSeconds: DRAIN_SECONDS + 15,
    },
    spec: {
      lines: [
        ['port', String(port)],
        ...gate,
        ['formed', identity.formed ? 'yes' : 'no'],
        ['drain', String(DRAIN_SECONDS)],
        ['after', `${String(targetPorts.first)}-${String(targetPorts.last)}`],
        ['arg', `--config-file=/spec/${CONFIGURATION}`],
      ],
      // The configuration is a secret because of the token: all users of the host can read the arguments of a process.
      secrets: {
        [CONFIGURATION]: JSON.stringify(configurationOf(options, identity)),
        [AUTHORITIES]: certificates.ca.toString(),
        'server.crt': certificates.server.certificate.toString(),
        'server.key': certificates.server.key.toString(),
        'peer.crt': certificates.peer.certificate.toString(),
        'peer.key': certificates.peer.key.toString(),
      },
    },
  };
}

/** JSON is valid YAML. etcd reads its own certificates again for each connection, the trusted ones only at its start. */
function configurationOf(
  { port, advertise }: EtcdContainerOptions,
  { token, name, initialCluster }: MemberIdentity,
) {
  // Other hosts reach these ports through the gate, which bounds what strangers cost (plugin/roles/gate.c).
  const loopback = urlsOf(LOOPBACK, port);
  const { clientUrl, peerUrl } = urlsOf(advertise ?? LOOPBACK, port);
  const security = (side: 'server' | 'peer') => ({
    'client-cert-auth': true,
    'trusted-ca-file': `/spec/${AUTHORITIES}`,
    'cert-file': `/spec/${side}.crt`,
    'key-file': `/spec/${side}.key`,
  });
  return {
    name,
    'data-dir': '/data',
    'listen-client-urls': loopback.clientUrl,
    'advertise-client-urls': clientUrl,
    'listen-peer-urls': loopback.peerUrl,
    // etcd reads the `initial-...` settings only at its first start.
    'initial-advertise-peer-urls': peerUrl,
    'initial-cluster': initialCluster ?? `${name}=${peerUrl}`,
    'initial-cluster-state': initialCluster === undefined ? 'new' : 'existing',
    'initial-cluster-token': token,
    'client-transport-security': security('server'),
    'peer-transport-security': security('peer'),
    // In milliseconds. Each tick wakes etcd. This is the longest that it allows with its election timeout of a second.
    'heartbeat-interval': 200,
    'auto-compaction-mode': 'periodic',
    // Old revisions use up the quota. Nobody needs them: after a long interruption a watch lists all keys again.
    'auto-compaction-retention': '5m',
    // In nanoseconds. The log has each write before it is acknowledged, so the database need not follow ten times a second.
    'backend-batch-interval': 1e9,
    // etcd keeps each write since its last snapshot in memory. This is the default of version 3.6; that of 3.5 is ten times as much.
    'snapshot-count': 10_000,
    'quota-backend-bytes': QUOTA_BYTES,
    'log-level': 'warn',
  };
}
