import { expect, it } from 'vitest';
import { isWithin } from '../../../src/lib/paths.js';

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
