import { expect, it } from 'vitest';
import { judge } from '../bench/table.js';

it.each([
  [100, false, 'ok'],
  [200, false, 'goal missed'],
  [201, false, 'LIMIT BROKEN'],
  [100, true, 'ok'],
  [50, true, 'goal missed'],
  [49, true, 'LIMIT BROKEN'],
  [NaN, true, 'EMPTY'],
])(
  'with a goal of 100 and a slack of 2, the bench calls %d (more is better: %s) %s',
  (value, isMoreBetter, verdict) => {
    const figure = { name: '', unit: '', yardstick: '', goal: 100, value, isMoreBetter };
    expect(judge(figure, { slack: 2 }).verdict).toBe(verdict);
  },
);

it('a slower machine widens only the limit of work with a fixed goal', () => {
  const figure = { name: '', unit: '', yardstick: '', goal: 100, value: 250, isMoreBetter: false };
  expect(judge(figure, { isWork: true }, 3)).toMatchObject({ goal: 100, limit: 300, verdict: 'goal missed' });
  expect(judge(figure, {}, 3)).toMatchObject({ limit: 100, verdict: 'LIMIT BROKEN' });
});

it('blames a slower machine for a missed goal only as far as it is slower', () => {
  const figure = { name: '', unit: '', yardstick: '', goal: 100, isMoreBetter: false };
  const causeOf = (value: number, isWork: boolean) =>
    judge({ ...figure, value }, { isWork, slack: 2 }, 2).cause;
  expect(causeOf(200, true)).toContain('2.0 times slower');
  expect([causeOf(100, true), causeOf(201, true), causeOf(200, false)]).toEqual(new Array(3).fill(undefined));
});
