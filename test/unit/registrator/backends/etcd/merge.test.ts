import { describe, expect, it } from 'vitest';
import {
  type Candidate,
  decisive,
  isConflict,
  mergedValue,
  type MergeRule,
} from '../../../../../src/registrator/backends/common.js';

/** Proposals of the owners a, b, c ..., the oldest first. */
const proposals = (merge: MergeRule, ...values: string[]): Candidate[] =>
  values.map((value, index) => ({
    owner: 'abcdef'.charAt(index),
    value,
    merge,
    createRevision: index + 1,
  }));

describe('the value of a key that several owners want', () => {
  it.each<[MergeRule, string[], string]>([
    ['min', ['b', 'a', 'c'], 'a'],
    ['min', ['é', 'z'], 'z'],
    ['first', ['b', 'a'], 'b'],
    ['union', ['b', 'a', 'b'], '["a","b"]'],
    ['union', ['["x",1]', '{"k":2}', 'no json'], '["no json","x",1,{"k":2}]'],
  ])('with the rule %s and the proposals %j is %s', (merge, values, merged) => {
    const given = proposals(merge, ...values);
    expect(mergedValue(given)).toBe(merged);
    expect(mergedValue(given.toReversed())).toBe(merged);
  });

  it('is the smallest value if the rules differ', () => {
    expect(mergedValue([...proposals('first', 'b'), ...proposals('union', 'a')])).toBe('a');
  });

  it('is that of the first owner by name if the proposals are equally old', () => {
    const [a, b] = proposals('first', 'x', 'w') as [Candidate, Candidate];
    expect(mergedValue([{ ...b, createRevision: 1 }, a])).toBe('x');
  });
});

it.each<[MergeRule, string[], boolean]>([
  ['min', ['a', 'a'], false],
  ['min', ['a', 'b'], true],
  ['first', ['a', 'b'], true],
  ['union', ['a', 'b'], false],
])('the rule %s and the values %j cause a conflict: %s', (merge, values, conflict) => {
  expect(isConflict(proposals(merge, ...values))).toBe(conflict);
});

it.each<[MergeRule, string[], string[]]>([
  ['min', ['b', 'a', 'c', 'a'], ['b']],
  ['first', ['b', 'a', 'c'], ['b', 'a']],
  ['first', ['a', 'b'], ['a']],
  ['union', ['b', 'a', 'b'], ['a', 'b']],
])('with the rule %s and the values %j, the proposals of %j decide', (merge, values, owners) => {
  expect(decisive(proposals(merge, ...values)).map(({ owner }) => owner)).toEqual(owners);
});
