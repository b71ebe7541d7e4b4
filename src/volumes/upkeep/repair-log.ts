import type { Log } from '../../log.js';

/** One repair of a container of the plugin. */
export interface Repair {
  /** The time in the format of RFC 3339. */
  readonly time: string;
  /** The data-plane container, e.g. `openebs-target-v1`. */
  readonly container: string;
  /** The name of its volume; empty if the container belongs to none. */
  readonly volume: string;
  readonly what: string;
}

/** The last repairs since the start of the plugin. */
export interface RepairLog {
  /** Records and logs a repair. */
  readonly note: (container: string, volume: string, what: string) => void;
  /** Returns the volume's last repair as its Status shows it, or an empty text if there was none. */
  readonly of: (volume: string) => string;
  /** Returns all repairs, the oldest first. */
  readonly all: () => readonly Repair[];
}

const MAX_REPAIRS = 100;

/** Records the plugin's repairs since its start, so that users can see them. */
export function createRepairLog(log: Log): RepairLog {
  const repairs: Repair[] = [];
  return {
    note(container: string, volume: string, what: string): void {
      log.warn({ container, volume, what }, 'repaired');
      repairs.push({ time: new Date().toISOString(), container, volume, what });
      if (repairs.length > MAX_REPAIRS) repairs.shift();
    },
    of(volume: string): string {
      const last = repairs.findLast((repair) => repair.volume === volume);
      return last ? `${last.time} ${last.container}: ${last.what}` : '';
    },
    all: (): readonly Repair[] => repairs,
  };
}
