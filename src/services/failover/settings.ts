import type { Setting } from '../../config/config.js';
import { duration } from '../../config/values.js';

/**
 * How long the projects of this host do not fail over after its plugin has stopped. 0: no longer than after a
 * failure.
 */
export const pauseSetting: Setting<number> = { name: 'FAILOVER_PAUSE', type: duration('5s', '365d', '0') };

export const settings = [pauseSetting];
