import { expect, it, onTestFinished, vi } from 'vitest';
import { parsePointInTime } from '../../../../../src/services/backups/cli/restore/point-in-time.js';

const now = Date.parse('2026-12-27T05:00:00Z');

it.each([
  ['3h', '2026-12-27T02:00:00.000Z'],
  ['2026-12-24', '2026-12-24T22:59:59.999Z'],
  ['2026-12-24 18:30', '2026-12-24T17:30:59.999Z'],
  ['2026-12-24 18:30:05', '2026-12-24T17:30:05.999Z'],
  ['2026-12-24 18:30 UTC', '2026-12-24T18:30:59.999Z'],
  ['2026-12-24T18:30:05.123456789Z', '2026-12-24T18:30:05.999Z'],
  ['2026-12-24T18:30:05-02:00', '2026-12-24T20:30:05.999Z'],
])('reads %s in Berlin as up to %s', (typed, last) => {
  vi.stubEnv('TZ', 'Europe/Berlin');
  onTestFinished(() => void vi.unstubAllEnvs());
  expect(new Date(parsePointInTime(typed, now)!).toISOString()).toBe(last);
});

it.each(['', 'yesterday', '3', '2026-02-30', '2026-13-01', '2026-12-24 25:00', '24.12.2026'])(
  'rejects "%s"',
  (typed) => {
    expect(parsePointInTime(typed, now)).toBeUndefined();
  },
);
