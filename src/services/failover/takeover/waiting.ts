/** Tells a start that only has to wait from one that has failed. */
import { startFailureOf } from '../../../docker/container-state.js';
import { AppError, hasCode, isTemporary } from '../../../errors.js';

/** True if a start has failed because of a volume, the managers of a network, etcd or the engine. */
export function isWaiting(reason: unknown): boolean {
  const failure = startFailureOf(AppError.from(reason).message);
  return failure === 'mount' || failure === 'network' || isTemporary(reason) || hasCode(reason, 'canceled');
}
