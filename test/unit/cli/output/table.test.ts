import { describe, expect, it } from 'vitest';
import { count, facts, json, size, span, table } from '../../../../src/cli/output/table.js';
import { plain } from '../../../../src/lib/text.js';
import { few } from '../../../../src/lib/text.js';

describe('a table', () => {
  it('aligns its columns without trailing spaces', () => {
    expect(
      table(
        ['NAME', 'STATE'],
        [
          ['a', 'ready'],
          ['long-name', ''],
        ],
      ),
    ).toBe('NAME        STATE\na           ready\nlong-name\n');
    expect(table(['NAME'], [])).toBe('NAME\n');
  });

  it('aligns by characters, not by bytes or UTF-16 units', () => {
    expect(table(['A', 'B'], [['äö😀', 'x']])).toBe('A     B\näö😀   x\n');
  });

  it('escapes control characters', () => {
    expect(table(['A'], [['\u001b[31mred\u0007\n']])).toBe('A\n\\u{1b}[31mred\\u{7}\\u{a}\n');
    expect(plain('a\u202eb')).toBe('a\\u{202e}b');
  });

  it('of facts has one line for each fact that has a value', () => {
    expect(
      facts([
        ['a', '1'],
        ['long', ''],
      ]),
    ).toBe('a   1\n');
  });
});

it('the output functions format sizes, durations, numbers and lists', () => {
  expect(size(0)).toBe('0 bytes');
  expect(size(10 * 2 ** 30)).toBe('10 GiB');
  expect(size(78_831_000_000)).toBe('73.42 GiB');
  expect([0, 119, 120, 7199, 7200, 172_800].map((seconds) => span(seconds))).toEqual([
    '0 s',
    '119 s',
    '2 min',
    '119 min',
    '2 h',
    '2 d',
  ]);
  expect(count(1, 'key')).toBe('1 key');
  expect(count(2, 'key')).toBe('2 keys');
  expect(count(0, 'policy', 'policies')).toBe('0 policies');
  expect(few(['a', 'b'])).toBe('a, b');
  expect(few(['a', 'b', 'c'], 2)).toBe('a, b and 1 more');
  expect(json({ a: 1 })).toBe('{\n  "a": 1\n}\n');
});
