/** The spec and the configuration of a container with etcd, and how it starts. */
import { mkdir } from 'node:fs/promises';
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { RoleStatus } from '../../dataplane/roles/role-client.js';
import type { RoleContainer, RoleContainers } from '../../dataplane/roles/role-container.js';
import { failPoint } from '../../lib/fail-points.js';
import type { Certificates } from '../certificates/certificates.js';
import {
  createMemberIdentity,
  type MemberIdentity,
  readMemberIdentity,
  writeMemberIdentity,
} from './member-identity.js';
import { urlsOf } from './membership.js';

/**
 * What the container of a member needs. A member starts as a new one only once. Before the first start the
 * plugin stores a random cluster token in a file outside of the data directory. After the first start it sets
 * `formed` in that file: from then on a missing data directory means a lost member.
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

/** The name of the container with this host's etcd member. */
export const ETCD_CONTAINER = 'openebs-etcd';
/** The name of the temporary container that reads a copy of a member's data. */
export const RESCUE_CONTAINER = 'openebs-etcd-rescue';
/**
 * On shutdown, etcd waits at most this time for the targets to stop first. A longer wait would delay the
 * shutdown.
 */
const DRAIN_SECONDS = 15;
/** The name of etcd's configuration file in the spec of its container. */
export const CONFIGURATION = 'etcd.json';
/** The address at which etcd itself listens. */
export const LOOPBACK = '127.0.0.1';
const AUTHORITIES = 'ca.crt';
/** The size of its database at which etcd rejects writes. */
export const QUOTA_BYTES = 2 * 2 ** 30;

/** Starts the etcd of a host that runs alone, and resolves when it serves requests. Idempotent. */
export async function ensureOwnEtcd(ctx: Ctx, options: EtcdContainerOptions): Promise<boolean> {
  const { paths } = options;
  await mkdir(paths.view(paths.etcdData), { recursive: true, mode: 0o700 });
  const identity = (await readMemberIdentity(paths)) ?? (await createMemberIdentity(paths));
  return runMember(ctx, options, identity, 'may restart');
}

/**
 * Whether this host may restart a healthy member now to change its image, settings or trusted authorities.
 */
export type RestartPermission = 'may restart' | 'must wait';

/**
 * Starts the member, and resolves when it serves requests. Idempotent.
 * @returns false if a restart has to wait for permission
 */
export async function runMember(
  ctx: Ctx,
  options: EtcdContainerOptions,
  identity: MemberIdentity,
  permission: RestartPermission,
): Promise<boolean> {
  const { paths, roles } = options;
  const wanted = containerOf(options, identity);
  const { status: found, forgotten } = await roles.observe(ctx, ETCD_CONTAINER);
  // Some engines report a running container as exited. The plugin then recreates it, as if its image were
  // outdated.
  const status = found && forgotten === true ? { ...found, image: '' } : found;
  if (permission === 'must wait' && (await canWait(options, status, wanted))) return false;
  // It is safe to recreate an outdated container: volumes keep working while etcd restarts, which takes about
  // a second, and acknowledged writes are on disk.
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

/**
 * A member must restart at once if it serves no requests or listens at a former address: others connect to
 * the new one.
 */
async function canWait(
  { roles, image }: EtcdContainerOptions,
  status: RoleStatus | null,
  { spec: { secrets } }: RoleContainer,
): Promise<boolean> {
  if (status?.state !== 'ready') return false;
  const [configuration, authorities] = [
    await roles.readRoleFile(ETCD_CONTAINER, CONFIGURATION),
    await roles.readRoleFile(ETCD_CONTAINER, AUTHORITIES),
  ];
  if (addressesIn(configuration) !== addressesIn(secrets[CONFIGURATION])) return false;
  return (
    status.image !== image || configuration !== secrets[CONFIGURATION] || authorities !== secrets[AUTHORITIES]
  );
}

/** Returns the client URLs in a configuration. The other addresses of etcd are derived from them. */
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
      // The configuration is a secret because of the token: all users of the host can read the arguments of a
      // process.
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

/**
 * JSON is valid YAML. etcd reads its own certificates again for each connection, the trusted ones only at its
 * start.
 */
function configurationOf(
  { port, advertise }: EtcdContainerOptions,
  { token, name, initialCluster }: MemberIdentity,
) {
  // Other hosts reach these ports through the gate, which bounds what unauthenticated callers cost
  // (plugin/roles/gate.c).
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
    // In milliseconds. Each tick wakes etcd, so this is the longest interval that etcd allows with an
    // election timeout of 1 s.
    'heartbeat-interval': 200,
    'auto-compaction-mode': 'periodic',
    // Old revisions use up the quota. Nobody needs them: after a long interruption a watch lists all keys
    // again.
    'auto-compaction-retention': '5m',
    // In nanoseconds. Each write is in the write-ahead log before etcd acknowledges it, so the database need
    // not commit ten times a second.
    'backend-batch-interval': 1e9,
    // etcd keeps each write since its last snapshot in memory. This is the default of version 3.6; that of
    // 3.5 is ten times as much.
    'snapshot-count': 10_000,
    'quota-backend-bytes': QUOTA_BYTES,
    'log-level': 'warn',
  };
}
