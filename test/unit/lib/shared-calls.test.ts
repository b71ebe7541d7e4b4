import { expect, it } from 'vitest';
import { reusingLast } from '../../../src/lib/shared-calls.js';

it('calculates again only after a change of the input, also after a change back', () => {
  const calculated: string[] = [];
  const upper = reusingLast((text: string) => {
    calculated.push(text);
    return text.toUpperCase();
  });
  expect(['a', 'a', 'b', 'b', 'a'].map(upper)).toEqual(['A', 'A', 'B', 'B', 'A']);
  expect(calculated).toEqual(['a', 'b', 'a']);
});
