import { expect, it } from 'vitest';
import { nameByTime, parseSnapshotName, parseSnapshotReference } from '../../../src/lib/snapshot-names.js';

it.each(['', '.hidden', '-f', '..', 'a/b', 'a b', 'a@b', 'ä', 'a\n', 'x'.repeat(65)])(
  'rejects the name %j',
  (name) => {
    expect(() => parseSnapshotName(name)).toThrow('is not allowed');
    expect(() => parseSnapshotReference(`db@${name}`)).toThrow('is not allowed');
  },
);

it('splits VOLUME@NAME, and needs both', () => {
  expect(parseSnapshotReference('shop_db@v1.2-rc')).toEqual({ volume: 'shop_db', name: 'v1.2-rc' });
  for (const text of ['db', '@first']) expect(() => parseSnapshotReference(text)).toThrow('use VOLUME@NAME');
});

it('makes a name from the time that is not taken', () => {
  const time = new Date('2026-01-02T03:04:05.678Z');
  expect(nameByTime(time, new Set(), 'daily-')).toBe('daily-20260102-030405');
  expect(nameByTime(time, new Set(['20260102-030405', '20260102-030405-2']))).toBe('20260102-030405-3');
});
