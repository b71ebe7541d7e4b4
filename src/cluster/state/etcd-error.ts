/** Lets callers tell a failure of etcd from other failures, also after another error has wrapped it. */
import { AppError } from '../../errors.js';

/** A call to etcd has failed. The message names the endpoints. */
export class EtcdError extends AppError {}

/** Returns the EtcdError that `reason` is, or that has caused it; null if there is none. */
export function findEtcdError(reason: unknown): EtcdError | null {
  if (reason instanceof EtcdError) return reason;
  return reason instanceof Error ? findEtcdError(reason.cause) : null;
}
