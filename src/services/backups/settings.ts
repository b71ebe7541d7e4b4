import type { Setting } from '../../config/config.js';
import { duration } from '../../config/values.js';

/** For how long a scheduled backup may hold the writers of a volume. */
export const maxHoldSetting: Setting<number> = { name: 'BACKUP_MAX_HOLD', type: duration('1s', '1d') };

export const settings = [maxHoldSetting];
