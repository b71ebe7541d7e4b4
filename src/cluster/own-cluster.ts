/**
 * The etcd that the plugin runs itself: the connection to it, the member on this host, and this host's role
 * in the cluster.
 */
import type { Ctx } from '../context.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import { AppError, hasCode } from '../errors.js';
import { KeyedMutex } from '../lib/keyed-mutex.js';
import type { Log } from '../log.js';
import { createEtcdState, type EtcdState } from './state/etcd/etcd-state.js';
import type { State } from './state/state.js';
import { RecordCopy } from './state-backup/record-copy.js';
import { StateBackups, type StateBackupsDeps } from './state-backup/state-backups.js';
import { readRecords } from './state-backup/format.js';
import { recover } from './state-backup/replace-etcd.js';
import { readRotationProgress, type RotationProgress, saveRotationStep } from './certificates/authority.js';
import { type Certificates, ensureCertificates, tlsOf } from './certificates/certificates.js';
import { DatabaseUpkeep } from './database-upkeep.js';
import { Tokens } from './join/tokens.js';
import { Formation, type FormationParts } from './members/formation.js';
import type { FormationView } from './members/formation-view.js';
import { MemberContainer } from './members/member-container.js';
import type { EtcdContainerOptions } from './members/etcd-container.js';
import { MIN_FREE_BYTES, type MemberFailure, readFreeBytes } from './members/member-failure.js';
import { type Membership, openMembership, type SavedMembership, urlOf } from './members/membership.js';
import { Observation } from './members/observation.js';
import type { Recovery } from './transition.js';

export interface OwnClusterParts extends Omit<EtcdContainerOptions, 'advertise' | 'certificates'> {
  readonly log: Log;
  /** If a member is unreachable for this long, the manager replaces it with a member on another host. */
  readonly graceMs: number;
  readonly stateBackup: Pick<StateBackupsDeps, 'everyMs' | 'keep'>;
}

/** Loads the membership and the certificates of this host. It does not start etcd. */
export async function openOwnCluster(parts: OwnClusterParts): Promise<OwnCluster> {
  const membership = await openMembership(parts.paths, parts.port);
  return new OwnCluster(parts, membership, await certificatesOf(parts, membership.current));
}

function certificatesOf({ paths }: OwnClusterParts, { advertise }: Membership): Promise<Certificates> {
  const addresses = advertise === null ? [] : [advertise];
  return withDirectory(paths, (directory) => ensureCertificates(directory, { addresses }));
}

/**
 * Runs an operation on the directory of the certificates. In errors, replaces the directory with its path on
 * the host, which users know.
 */
async function withDirectory<T>(paths: HostPaths, operation: (directory: string) => Promise<T>): Promise<T> {
  const directory = paths.view(paths.certificates);
  try {
    return await operation(directory);
  } catch (reason) {
    const { code, message, cause } = AppError.from(reason);
    // oxlint-disable-next-line openebs/no-message-matching -- only shows another path, whatever the words are
    throw new AppError(code, message.replaceAll(directory, paths.certificates), { cause });
  }
}

/** Holds the connection to the plugin's own etcd, and what this host contributes to it. */
export class OwnCluster {
  /** Client port of etcd on this host. */
  readonly port: number;
  /** Shared state in etcd. If the disk of this host is full, the errors of calls say so. */
  readonly state: State;
  readonly tokens: Tokens;
  readonly stateBackups: StateBackups;
  readonly recordCopy: RecordCopy;
  /**
   * While this host leaves its cluster, the manager removes its etcd member, and it must not register again.
   */
  isLeaving = false;
  readonly #parts: OwnClusterParts;
  readonly #etcd: EtcdState;
  readonly #mutex = new KeyedMutex();
  readonly #membership: SavedMembership;
  readonly #member: MemberContainer;
  readonly #observation: Observation;
  readonly #upkeep: DatabaseUpkeep;
  #alarms: readonly string[] = [];
  #certificates: Certificates;

  constructor(parts: OwnClusterParts, membership: SavedMembership, certificates: Certificates) {
    const { cluster, graceMs, image, log, paths, port, roles, targetPorts } = parts;
    this.#parts = parts;
    this.#membership = membership;
    this.#certificates = certificates;
    this.#etcd = createEtcdState({ endpoints: membership.current.endpoints, tls: tlsOf(certificates), log });
    this.#member = new MemberContainer({
      roles,
      paths,
      image,
      cluster,
      port,
      targetPorts,
      membership,
      members: this.members,
      certificates: () => this.#certificates,
    });
    this.#observation = new Observation({ state: this.#etcd, members: this.members, unavailableMs: () => 0 });
    this.#upkeep = new DatabaseUpkeep({
      graceMs,
      members: this.members,
      isMine: () => Promise.resolve(true),
    });
    this.port = port;
    this.state = withFullDiskHint(this.#etcd, paths);
    this.tokens = new Tokens(this.state);
    const read = (ctx: Ctx) => readRecords(ctx, this.#etcd);
    this.stateBackups = new StateBackups({ ...parts.stateBackup, cluster, paths, read });
    this.recordCopy = new RecordCopy({ paths, read, membership: () => membership.current });
  }

  get members(): EtcdState['members'] {
    return this.#etcd.members;
  }

  membership(): Membership {
    return this.#membership.current;
  }

  certificates(): Certificates {
    return this.#certificates;
  }

  /** Starts the member of this host, if it has one. */
  async ensure(ctx: Ctx): Promise<void> {
    await this.#renewCertificates(ctx);
    await this.#member.ensure(ctx);
    if (this.#membership.current.advertise === null) await this.#freeSpace(ctx);
  }

  /** Why the member of this host cannot run; null if it runs, or if there is none. Never rejects. */
  memberFailure(ctx: Ctx): Promise<MemberFailure | null> {
    return this.#member.findFailure(ctx);
  }

  /** Repairs a full etcd of a host that runs alone. In a cluster, the formation does that. */
  async #freeSpace(ctx: Ctx): Promise<void> {
    let hasChanged = true;
    while (hasChanged) {
      const seen = await this.#observation.observe(ctx, await this.members.list(ctx));
      this.#alarms = seen.alarms;
      hasChanged = await this.#upkeep.repair(ctx, seen);
    }
  }

  /** What `Formation.view` returns, for a host that runs alone. */
  viewAlone(): FormationView {
    return {
      role: 'alone',
      voters: 1,
      members: [],
      manager: null,
      problem: null,
      memberRestart: null,
      doing: this.#upkeep.doing,
      alarms: this.#alarms,
    };
  }

  currentRotation(): Promise<RotationProgress | null> {
    return withDirectory(this.#parts.paths, readRotationProgress);
  }

  /**
   * Applies a step of a rotation on this host. Idempotent.
   * @returns false while the member still waits for the restart lock
   */
  async takeRotationStep(ctx: Ctx, rotation: RotationProgress): Promise<boolean> {
    await this.#renewCertificates(ctx, () =>
      withDirectory(this.#parts.paths, (directory) => saveRotationStep(directory, rotation)),
    );
    await this.#member.ensure(ctx);
    return !this.#member.isDue;
  }

  /**
   * Renews the certificates of this host. Only one renewal runs at a time. Otherwise one that has read the
   * files before a rotation step would undo that step.
   */
  #renewCertificates({ signal }: Ctx, first?: () => Promise<void>): Promise<void> {
    return this.#mutex.run('certificates', signal, async () => {
      await first?.();
      const before = this.#certificates;
      const now = await certificatesOf(this.#parts, this.#membership.current);
      this.#certificates = now;
      if (now.renewed.length > 0 || !now.ca.equals(before.ca)) this.#etcd.renew(tlsOf(now));
    });
  }

  /** Carries out a recovery. It is idempotent. Call it before anything else uses etcd. */
  async recover(ctx: Ctx, recovery: Recovery): Promise<void> {
    const { advertise, incarnation: before } = this.#membership.current;
    const { cluster, image, log, paths, port, roles, targetPorts } = this.#parts;
    const incarnation = await recover(ctx, recovery, {
      cluster,
      image,
      log,
      paths,
      port,
      roles,
      targetPorts,
      advertise,
      certificates: this.#certificates,
      incarnation: before,
    });
    if (incarnation === null) return;
    const endpoints = [urlOf(advertise ?? '127.0.0.1', this.port)];
    const now = this.#membership.current;
    await this.#membership.save({
      ...now,
      endpoints,
      incarnation,
      recovery: undefined,
      change: recovery.rescue,
    });
    this.#etcd.moveTo(endpoints);
  }

  /**
   * Starts the tasks of a host in a cluster; null for a host that runs alone. Runs until the signal aborts.
   */
  startFormation(ctx: Ctx, deps: FormationDeps): Formation | null {
    const { advertise } = this.#membership.current;
    if (advertise === null) return null;
    const { graceMs, log, paths, port } = this.#parts;
    const { hostname, knownUrls, node, onReplaced, sharesEngine, unavailableMs } = deps;
    return new Formation(ctx, {
      node,
      hostname,
      advertise,
      port,
      paths,
      graceMs,
      sharesEngine,
      unavailableMs,
      knownUrls,
      onReplaced,
      state: this.state,
      etcd: this.#etcd,
      members: this.members,
      membership: this.#membership,
      member: this.#member,
      isLeaving: () => this.isLeaving,
      connectTo: (url) => createEtcdState({ endpoints: [url], tls: tlsOf(this.#certificates), log }),
    });
  }
}

type FormationDeps = Pick<
  FormationParts,
  'node' | 'sharesEngine' | 'unavailableMs' | 'hostname' | 'knownUrls' | 'onReplaced'
>;

/**
 * Adds a hint to errors if the disk of this host is full. etcd then stops at its next write, and its callers
 * would only see a timeout.
 */
export function withFullDiskHint(state: State, paths: HostPaths, freeBytes = readFreeBytes): State {
  const { readAll } = state;
  const explained = <T>(answer: Promise<T>): Promise<T> =>
    answer.catch(async (reason: unknown) => {
      if (!hasCode(reason, 'unavailable', 'deadline_exceeded')) throw reason;
      const free = await freeBytes(paths.view(paths.etcdData)).catch(() => Infinity);
      if (free >= MIN_FREE_BYTES) throw reason;
      const full = `the disk of this host is full: free some space at ${paths.etcdData}, where less than 64 MiB are left`;
      throw new AppError(reason.code, `${reason.message} (${full})`, { cause: reason });
    });
  return {
    get: (ctx, key) => explained(state.get(ctx, key)),
    range: (ctx, prefix) => explained(state.range(ctx, prefix)),
    readAll: readAll && ((ctx, selections) => explained(readAll(ctx, selections))),
    transact: (ctx, transaction) => explained(state.transact(ctx, transaction)),
    watch: (prefix, listener) => state.watch(prefix, listener),
    lease: (ctx, ttlMs, id) => explained(state.lease(ctx, ttlMs, id)),
    close: () => state.close(),
  };
}
