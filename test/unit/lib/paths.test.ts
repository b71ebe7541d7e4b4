import path from 'node:path';
import fc from 'fast-check';
import { expect, it } from 'vitest';
import { isWithin, joinPaths } from '../../../src/lib/paths.js';

it.each([
  ['/srv/shop', '/srv/shop', true],
  ['/srv/shop/db', '/srv/shop/', true],
  ['/srv/shop', '/', true],
  ['/srv//shop/./db', '/srv/shop', true],
  ['/srv/shop/..db', '/srv/shop', true],
  ['/srv/shop/db', '/srv/blog/../shop', true],
  ['./db/files', 'db', true],
  ['/srv/shopping', '/srv/shop', false],
  ['/srv/shop/..', '/srv/shop', false],
  ['/srv/shop/../blog', '/srv/shop', false],
  ['/srv', '/srv/shop', false],
  ['/srv', '', false],
])('%s is within "%s": %s', (inner, outer, expected) => {
  expect(isWithin(inner, outer)).toBe(expected);
});

it('joins any two paths as Node.js does', () => {
  const anyPath = fc.array(fc.constantFrom('/', '.', '..', 'a', 'b.c')).map((parts) => parts.join(''));
  fc.assert(
    fc.property(anyPath, anyPath, (directory, below) => {
      expect(joinPaths(directory, below)).toBe(path.join(directory, below));
    }),
    { numRuns: 5000 },
  );
});
