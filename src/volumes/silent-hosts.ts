/** Decides when a message may suggest to remove a host that does not answer. */
import { type Advice, advice, adviceOf, command } from '../lib/remedy.js';

/** Restarts and upgrades take less time. Before that, no message should advise removing the host. */
export const MAY_BE_LOST_SECONDS = 300;

/**
 * Returns the sentence that follows the advice to bring the host back. `silentSeconds` is null if that time
 * is unknown.
 */
export function adviseOnSilentHost(host: string, silentSeconds: number | null): Advice {
  if (silentSeconds !== null && silentSeconds < MAY_BE_LOST_SECONDS)
    return adviceOf('If it is restarting, wait');
  const remove = command`docker openebs host rm ${host}`;
  return advice`If the host is permanently lost, run "${remove}"`;
}
