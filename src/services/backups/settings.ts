import type { Setting } from '../../config/config.js';
import { duration } from '../../config/values.js';

export const maxHoldSetting: Setting<number> = {
  name: 'BACKUP_MAX_HOLD',
  description:
    'How long a scheduled backup may hold the writes to a volume of this host, while its pool copies the snapshot: 1s to 1d',
  fallback: '30s',
  type: duration('1s', '1d'),
};

export const settings = [maxHoldSetting];
