/** Adds the devices of a kind of shared pool to those that this host makes from backing files and targets. */
import type { Ctx } from '../../context.js';
import type { SharedPoolKind } from '../pools/pools.js';
import type { Access, DeviceSpec } from './access.js';

/**
 * Routes each volume of a shared pool to `access`, and all other volumes to `others`.
 * @param access its devices have the kind `shared`. Its `observe` and `list` must not wait for the pool,
 * because they are called for every volume
 */
export function addSharedAccess(
  others: Access,
  kind: Pick<SharedPoolKind, 'has'>,
  access: Required<Access>,
): Access {
  const of = ({ pool }: DeviceSpec) => (kind.has(pool) ? access : others);
  // An existing device stays with the adapter that has made it, even if the volume has moved to another pool
  // since.
  const ofDevice = async (ctx: Ctx, volumeId: string) =>
    (await access.observe(ctx, volumeId)).state === 'absent' ? others : access;
  return {
    attach: (ctx, spec) => of(spec).attach(ctx, spec),
    fence: async (ctx, spec) => of(spec).fence?.(ctx, spec),
    grow: (ctx, spec) => of(spec).grow(ctx, spec),
    async observe(ctx, volumeId) {
      const device = await access.observe(ctx, volumeId);
      return device.state === 'absent' ? others.observe(ctx, volumeId) : device;
    },
    detach: async (ctx, volumeId, options) => (await ofDevice(ctx, volumeId)).detach(ctx, volumeId, options),
    list: async (isQuick) => [...new Set([...(await others.list(isQuick)), ...(await access.list(isQuick))])],
    isInitiatorRemoved: async (ctx, volumeId) =>
      (await ofDevice(ctx, volumeId)).isInitiatorRemoved(ctx, volumeId),
  };
}
