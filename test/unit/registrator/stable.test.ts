import { expect, it } from 'vitest';
import { stablePart } from '../../../src/registrator/stable-part.js';

it('treats an engine as unchanged if only its clock or the order of its labels differs', () => {
  const inspected = (SystemTime: string, Labels: readonly string[]) =>
    stablePart('daemon', { ID: 'x', SystemTime, Labels });
  const first = inspected('10:00', ['zone=eu', 'disk=fast']);
  expect(inspected('10:01', ['disk=fast', 'zone=eu'])).toEqual(first);
  expect(inspected('10:01', ['disk=slow', 'zone=eu'])).not.toEqual(first);
  expect(stablePart('daemon', { ID: 'x', Labels: null })).toEqual({ ID: 'x', Labels: null });
});
