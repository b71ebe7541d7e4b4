import { expect, it, onTestFinished, vi } from 'vitest';
import { findPoint, parsePointInTime } from '../../../src/cli/point-in-time.js';

const now = Date.parse('2026-12-27T05:00:00Z');

it.each([
  ['3h', '2026-12-27T02:00:00.000Z'],
  ['yesterday', '2026-12-26T22:59:59.999Z'],
  ['today 03:00', '2026-12-27T02:00:59.999Z'],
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

it.each(['', 'tomorrow', '3', '2026-02-30', '2026-13-01', '2026-12-24 25:00', '24.12.2026'])(
  'rejects "%s"',
  (typed) => {
    expect(parsePointInTime(typed, now)).toBeUndefined();
  },
);

const points = [
  { name: 'good', createdAt: '2026-01-01T09:00:00Z', kind: 'manual' },
  { name: 'discarded', createdAt: '2026-01-01T10:30:00Z', kind: 'rollback' },
  { name: '2026-01-01', createdAt: '2026-01-05T00:00:00Z', kind: 'manual' },
];

it.each([
  ['2026-01-01 12:00 UTC', 'good'],
  ['discarded', 'discarded'],
  ['2026-01-01', '2026-01-01'],
  ['absent', undefined],
])('finds the point %s', (at, name) => {
  expect(findPoint(points, at, 'snapshot')?.name).toBe(name);
});

it('names the oldest point if a time is before it', () => {
  expect(() => findPoint(points, '2025-06-01', 'snapshot of volume db')).toThrow(
    'there is no snapshot of volume db as old as "2025-06-01": the oldest one is from 2026-01-01T09:00:00Z',
  );
});
