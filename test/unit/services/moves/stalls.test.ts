import { expect, it, onTestFinished, vi } from 'vitest';
import { Stalls } from '../../../../src/services/moves/stalls.js';

it('counts from the first failure after the furthest attempt', () => {
  const clock = vi.spyOn(performance, 'now');
  onTestFinished(() => {
    clock.mockRestore();
  });
  const stalls = new Stalls();
  const failAt = (ms: number, doneBytes: number) => {
    clock.mockReturnValue(ms);
    stalls.noteProgress('move', doneBytes);
    return stalls.noteFailure('move');
  };
  expect([failAt(10, 5), failAt(30, 5), failAt(50, 6), failAt(80, 2)]).toEqual([0, 20, 0, 30]);
  stalls.forget('move');
  expect(failAt(90, 0)).toBe(0);
});
