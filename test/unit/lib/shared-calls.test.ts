import { expect, it } from 'vitest';
import { FreshCalls, reusingLast } from '../../../src/lib/shared-calls.js';

it('calculates again only after a change of the input, also after a change back', () => {
  const calculated: string[] = [];
  const upper = reusingLast((text: string) => {
    calculated.push(text);
    return text.toUpperCase();
  });
  expect(['a', 'a', 'b', 'b', 'a'].map(upper)).toEqual(['A', 'A', 'B', 'B', 'A']);
  expect(calculated).toEqual(['a', 'b', 'a']);
});

it.each(['succeeds', 'fails'])(
  'gives those who come during a call that %s one later call',
  async (outcome) => {
    const calls = new FreshCalls<string>();
    const first = Promise.withResolvers<string>();
    let count = 0;
    const later = () => Promise.resolve(`later ${String(++count)}`);
    const early = calls.run('a', () => first.promise).catch(() => 'early');
    const waiting = [calls.run('a', later), calls.run('a', later)];
    expect(await calls.run('b', () => Promise.resolve('other'))).toBe('other');
    if (outcome === 'fails') first.reject(new Error('no answer'));
    else first.resolve('early');
    expect(await Promise.all([early, ...waiting])).toEqual(['early', 'later 1', 'later 1']);
    expect(await calls.run('a', later)).toBe('later 2');
  },
);
