/**
 * Attaches a volume in a Ceph pool, on any host. Its initiator cuts off the previous user of the RBD image,
 * and takes the exclusive lock, before it has a device (plugin/roles/lock.c). So there is only one writer
 * even if the Docker engine starts an initiator without the plugin.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { type Ceph, type CephPool, cephConfig } from '../pools/ceph/client/ceph.js';
import type { HostPaths } from '../host-paths.js';
import { askRole } from '../roles/role-client.js';
import { initiatorName, type RoleContainers } from '../roles/role-container.js';
import { imageOf } from '../pools/ceph/names.js';
import { LostDataError } from '../pools/pool.js';
import { type Access, type Device, type DeviceSpec, LaterEpochError } from './access.js';
import { createInitiatorAccess, type InitiatorOptions, type InitiatorProtocol } from './initiators.js';

export interface RbdAccessOptions extends InitiatorOptions {
  readonly ceph: Pick<Ceph, 'find'>;
}

const SETTINGS = {
  // Ten years, in case librbd itself ever breaks a lock.
  rbd_blocklist_expire_seconds: '315360000',
  // A new QEMU process retries after this timeout. The default is five minutes.
  client_mount_timeout: '10',
  // A timeout would become an I/O error. These settings override any that the monitors set for all clients.
  rados_osd_op_timeout: '0',
  rados_mon_op_timeout: '0',
};

const ABSENT: Device = { kind: 'shared', state: 'absent', path: null, epoch: null, isFor: () => false };

export function createRbdAccess(options: RbdAccessOptions): Required<Access> {
  const { roles } = options;
  const initiators = createInitiatorAccess(options, rbdProtocol(options.ceph));
  const attach = (ctx: Ctx, spec: DeviceSpec) =>
    initiators.attach(ctx, spec).catch((reason: unknown) => explain(ctx, roles, spec, reason));
  return {
    ...initiators,
    attach,
    async fence(ctx, spec) {
      await attach(ctx, spec).catch((reason: unknown) => {
        // Nobody can write to an image that does not exist, and its volume must be removable.
        if (!(reason instanceof LostDataError)) throw reason;
      });
    },
    observe: async (ctx, volumeId) =>
      (await isRbdInitiator(roles, volumeId)) ? initiators.observe(ctx, volumeId) : ABSENT,
    async list(isQuick) {
      const all = await initiators.list();
      // Each change of a record asks for a quick list, and the kind of each initiator costs a read.
      if (isQuick === true) return all;
      const isOwn = await Promise.all(all.map((volumeId) => isRbdInitiator(roles, volumeId)));
      return all.filter((_, index) => isOwn[index]);
    },
  };
}

/**
 * Tells the initiator of a volume, if one runs, where the monitors are now. It uses them if it has lost the
 * ones that it knows (plugin/roles/reopen.c). A new initiator gets them in its spec.
 * @throws like `askRole`
 */
export async function sendMonitors(
  ctx: Ctx,
  paths: Pick<HostPaths, 'container' | 'view'>,
  volumeId: string,
  { monitors }: CephPool,
): Promise<void> {
  await askRole(ctx, paths.view(paths.container(initiatorName(volumeId))), `monitors ${monitors.join(',')}`);
}

/**
 * Initiators have the same names for both protocols. The iSCSI access reports and removes one whose spec is
 * unreadable.
 */
async function isRbdInitiator(roles: RoleContainers, volumeId: string): Promise<boolean> {
  const spec = await roles.readRoleFile(initiatorName(volumeId), 'spec').catch(() => null);
  return spec?.includes('\nrbdimage ') === true;
}

function rbdProtocol(ceph: Pick<Ceph, 'find'>): InitiatorProtocol {
  const poolOf = ({ pool, volume }: DeviceSpec): CephPool => {
    const found = ceph.find(pool);
    if (found) return found;
    const text = `volume ${volume} is in Ceph pool ${pool}, which this host does not know: see "docker openebs pool ls"`;
    throw new AppError('unavailable', text);
  };
  return {
    kind: 'shared',
    program: { command: ['rbd-initiator'], image: 'ceph' },
    peer: 'Ceph: check it (docker openebs status)',
    sessionOf(spec) {
      const { rbdPool, namespace } = poolOf(spec);
      return [
        ['rbdpool', rbdPool],
        ...(namespace === '' ? [] : [['namespace', namespace] as const]),
        ['rbdimage', imageOf(spec.volumeId)],
        ['epoch', String(spec.account.epoch)],
      ];
    },
    loginOf(spec) {
      const { user, replicated } = poolOf(spec);
      return [
        ['cephuser', user],
        ...(replicated ? [['drainport', String(replicated.drainPort)] as const] : []),
      ];
    },
    secretOf: (spec) => cephConfig(poolOf(spec), SETTINGS),
    epochOf: ({ settings }) => (settings.has('epoch') ? Number(settings.get('epoch')) : null),
  };
}

/** Rethrows the initiator's error as the error class that callers handle, such as `LostDataError`. */
async function explain(ctx: Ctx, roles: RoleContainers, spec: DeviceSpec, reason: unknown): Promise<never> {
  const { status } = await roles.observe(ctx, initiatorName(spec.volumeId)).catch(() => ({ status: null }));
  if (status?.state !== 'error') throw AppError.from(reason);
  const text = `volume ${spec.volume} cannot be attached from Ceph pool ${spec.pool}: ${status.error}`;
  if (status.code === 'file_missing') throw new LostDataError(text);
  if (typeof status.epoch === 'number') throw new LaterEpochError(text, status.epoch);
  throw new AppError('unavailable', text, { cause: reason });
}
