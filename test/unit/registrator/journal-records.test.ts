import { expect, it } from 'vitest';
import { recordOf } from '../../../src/registrator/journal-records.js';

it('limits the size of a record, whatever the labels contain', () => {
  const attributes = Object.fromEntries(
    Array.from({ length: 200 }, (_, index) => [`l${String(index)}`, '\u0000\u{1F600}"'.repeat(5000)]),
  );
  const event = {
    type: 'container',
    action: 'start',
    actorId: 'a',
    attributes,
    scope: 'local',
    timeNano: '1',
  };
  const record = recordOf('n', event);
  expect(Buffer.byteLength(JSON.stringify(record))).toBeLessThan(20_000);
  expect(record).toMatchObject({ truncated: true });
  expect(Object.keys(record.attributes).length).toBeGreaterThan(5);
});
