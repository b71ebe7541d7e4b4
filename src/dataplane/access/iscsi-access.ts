/** Attaches a volume over iSCSI, on any host. */
import { AppError } from '../../errors.js';
import type { RoleObservation } from '../roles/role-directory.js';
import type { Access, DeviceSpec } from './access.js';
import { createInitiatorAccess, type InitiatorOptions } from './initiators.js';

/** Creates the access through initiators that log in to the targets of their volumes. */
export function createIscsiAccess(options: InitiatorOptions): Access {
  return createInitiatorAccess(options, {
    kind: 'iscsi',
    program: { command: ['initiator'] },
    peer: 'the host that stores its data: check that host',
    sessionOf,
    secretOf: ({ account }) => account.chapSecret,
    epochOf,
  });
}

/** Account names end with the epoch of their attachment. */
function epochOf({ settings }: RoleObservation): number | null {
  const epoch = /-(\d+)$/.exec(settings.get('user') ?? '')?.[1];
  return epoch === undefined ? null : Number(epoch);
}

function sessionOf({ volume, target, account }: DeviceSpec): [key: string, value: string][] {
  if (target === null) throw new AppError('internal', `volume ${volume} has no target for iSCSI`);
  return [
    ['iqn', target.iqn],
    ['portal', target.portal],
    ['initiator', account.initiatorIqn],
    ['user', account.chapUser],
  ];
}
