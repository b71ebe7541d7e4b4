/** Reads the I/O statistics of block devices. It sends no request to them, so it cannot hang. */
import { readFile } from 'node:fs/promises';

/** The requests of one device. */
export interface DeviceActivity {
  /** Changes with each finished request: read, write, discard or flush. */
  readonly ended: string;
  /** Number of requests in progress. */
  readonly waiting: number;
}

/**
 * What a device has read and written. The counters do not begin at 0, so only their differences have a
 * meaning.
 */
export interface DeviceCounters {
  readonly reads: number;
  readonly writes: number;
  readonly readBytes: number;
  readonly writtenBytes: number;
}

/** The kernel counts in this unit, whatever the sectors of the device are. */
const SECTOR_BYTES = 512;

/**
 * Returns the activity of all devices, by their name in /dev. It uses fields 1, 5, 9, 12 and 16 of the
 * kernel's admin-guide/iostats.rst.
 */
export async function readActivities(): Promise<ReadonlyMap<string, DeviceActivity>> {
  return new Map(
    Array.from(await readStatistics(), ([name, fields]) => {
      const ended = [0, 4, 11, 15].map((field) => fields[field] ?? '').join(' ');
      return [name, { ended, waiting: Number(fields[8] ?? 0) }];
    }),
  );
}

/**
 * Returns the counters of the device with this name in /dev, from fields 1, 3, 5 and 7; null if there is no
 * such device.
 */
export async function readCounters(name: string): Promise<DeviceCounters | null> {
  const fields = (await readStatistics()).get(name);
  if (!fields) return null;
  return {
    reads: Number(fields[0]),
    readBytes: Number(fields[2]) * SECTOR_BYTES,
    writes: Number(fields[4]),
    writtenBytes: Number(fields[6]) * SECTOR_BYTES,
  };
}

async function readStatistics(): Promise<ReadonlyMap<string, readonly string[]>> {
  const lines = (await readFile('/proc/diskstats', 'utf8')).trim().split('\n');
  return new Map(
    lines.map((line) => {
      const [, , name = '', ...fields] = line.trim().split(/\s+/);
      return [name, fields];
    }),
  );
}
