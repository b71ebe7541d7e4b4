/** Decides when a message may suggest to remove a host that does not answer. */

/** Restarts and upgrades take less time. Before that, no message should advise removing the host. */
export const MAY_BE_LOST_SECONDS = 300;

/**
 * Returns the sentence that follows the advice to bring the host back. `silentSeconds` is null if that time
 * is unknown.
 */
export function adviseOnSilentHost(host: string, silentSeconds: number | null): string {
  if (silentSeconds !== null && silentSeconds < MAY_BE_LOST_SECONDS) return 'If it is restarting, wait';
  return `If the host is permanently lost, run "docker openebs host rm ${host}"`;
}
