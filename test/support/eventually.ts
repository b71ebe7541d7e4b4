import { vi } from 'vitest';

/**
 * Waits until `holds` does not throw. The default of `vi.waitFor`, one second, is too short on a busy
 * machine.
 */
export const eventually = <T>(holds: () => T | Promise<T>, timeoutMs = 10_000): Promise<T> =>
  vi.waitFor(holds, timeoutMs);

/** Like `eventually`, for a condition. An error ends the wait. */
export const untilTrue = (holds: () => boolean | Promise<boolean>): Promise<boolean> =>
  vi.waitUntil(holds, 10_000);
