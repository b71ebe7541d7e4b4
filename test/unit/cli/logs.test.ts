import { expect, it } from 'vitest';
import { formatLine, lineFormatterFor, queryOf } from '../../../src/cli/logs.js';

it('--project skips a container that only has the labels of its image', async () => {
  const Labels = { 'com.docker.compose.project': 'shop' };
  const options = {
    follow: false,
    since: undefined,
    tail: undefined,
    timestamps: false,
    project: ['shop'],
    label: [],
    host: [],
  };
  const call = { names: [], options };
  const { isWanted } = queryOf(call, new Set(), () => Promise.resolve({ Config: { Labels } }));
  expect(await isWanted({ ImageID: 'built', Labels })).toBe(false);
  expect(
    await isWanted({ ImageID: 'built', Labels: { ...Labels, 'com.docker.compose.config-hash': '1' } }),
  ).toBe(true);
});

const lineWith = (text: string) => ({ time: 'T', id: '1', container: 'web@h1', isError: false, text });

it.each([
  ['a carriage return', 'x\rdb@h2 | fine', 'x\\u{d}db@h2 | fine'],
  ['an escape sequence', '\x1b[2K\x1b[1Gdb@h2', '\\u{1b}[2K\\u{1b}[1Gdb@h2'],
  ['its form with eight bits', '\x9b1G\x85', '\\u{9b}1G\\u{85}'],
  ['backspaces and line separators', '\b\v\u2028', '\\u{8}\\u{b}\\u{2028}'],
  ['a sequence that colours hide', '\x1b\x1b[0m[1G', '\\u{1b}[1G'],
  ['colours and tabs', '\x1b[1;32mINFO\x1b[0m\tgrün', 'INFO\tgrün'],
])('lets no container overwrite its name with %s', (_, text, shown) => {
  expect(formatLine({ timestamps: false }, lineWith(text))).toBe(`web@h1 | ${shown}\n`);
});

it('keeps the exact text in JSON, without a control character', () => {
  const line = lineWith('\r\x1b[0m\x9b1G\x7f\u202e');
  const printed = formatLine({ format: 'json', timestamps: false }, line);
  expect(printed).toMatch(/^[ -~]+\n$/);
  expect(JSON.parse(printed)).toEqual(line);
});

it('fills a template in for each line, without a control character of the container', () => {
  const format = lineFormatterFor({ format: '{{.Container}}: {{.Text}}', timestamps: false });
  expect(format(lineWith('\x1b[1mup\rdb@h2'))).toBe('web@h1: up\\u{d}db@h2\n');
  expect(() => lineFormatterFor({ format: 'table {{.Text}}', timestamps: false })).toThrow('no table');
});
