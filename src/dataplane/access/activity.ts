/** Tells whether block devices read and write, without a request to them. */
import { readFile } from 'node:fs/promises';

/** The requests of one device. */
export interface DeviceActivity {
  /** Changes with each finished request: read, write, discard or flush. */
  readonly ended: string;
  /** Number of requests in progress. */
  readonly waiting: number;
}

/** Returns the activity of all devices, by their name in /dev. It uses fields 1, 5, 9, 12 and 16 of the kernel's admin-guide/iostats.rst. */
export async function readActivities(): Promise<ReadonlyMap<string, DeviceActivity>> {
  const lines = (await readFile('/proc/diskstats', 'utf8')).trim().split('\n');
  return new Map(
    lines.map((line) => {
      const [, , name = '', ...fields] = line.trim().split(/\s+/);
      const ended = [0, 4, 11, 15].map((field) => fields[field] ?? '').join(' ');
      return [name, { ended, waiting: Number(fields[8] ?? 0) }];
    }),
  );
}
