/** Guards the calls by which another host decides what root runs and writes on this one. */
import { AppError } from '../errors.js';
import type { Core } from './core.js';

/** @throws `invalid_argument` if CLUSTER_API is off */
export function requireSharedEngine({ config, node, records }: Core): void {
  if (config.clusterApi) return;
  throw new AppError(
    'invalid_argument',
    `the setting CLUSTER_API of host ${records.nodeName(node)} is off: run "sudo docker openebs set CLUSTER_API=on" there. ` +
      'Both hosts need it, and it makes root on any host root on them',
  );
}
