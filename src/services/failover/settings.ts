import type { Setting } from '../../config/config.js';
import { duration } from '../../config/values.js';

export const pauseSetting: Setting<number> = {
  name: 'FAILOVER_PAUSE',
  description:
    'How long the projects of this host wait for it after a clean shutdown or a stop of the plugin, 5s to 365d, or 0',
  fallback: '15m',
  type: duration('5s', '365d', '0'),
};

export const settings = [pauseSetting];
