import { keys } from '../../cluster/state/keys.js';

export const failoverKeys = {
  /** Where a project with the label `openebs.failover` runs, and which host takes over. */
  failover: (name: string) => `${keys.root}failovers/${name}`,
  failovers: `${keys.root}failovers/`,
  /**
   * Exists for FAILOVER_PAUSE after the plugin of a host has stopped on purpose. Its projects do not fail
   * over meanwhile.
   */
  failoverPause: (node: string) => `${keys.root}failover-pauses/${node}`,
  failoverPauses: `${keys.root}failover-pauses/`,
  /**
   * Transient, so that no state backup has it. After a restore, a stale eviction would remove a project that
   * has returned to its host.
   */
  projectEviction: (node: string, name: string) => `${keys.transient}project-evictions/${node}/${name}`,
  projectEvictions: `${keys.transient}project-evictions/`,
} as const;
