import { expect, it } from 'vitest';
import type { Output } from '../../../../src/cli/command.js';
import { formatterFor } from '../../../../src/cli/output/format.js';

it('formats the output for people, as JSON, or with a template', () => {
  const items = [{ name: 'a' }, { name: 'b' }];
  const output = { text: 'a table\n', document: { volumes: items }, items };
  const shown = (format: string, from: Output = output) => formatterFor(format)(from);
  expect(shown('table')).toBe('a table\n');
  expect(shown('table', { text: 'bad\u001b[2J\n' })).toBe('bad\\u{1b}[2J\n');
  expect(JSON.parse(shown('json'))).toEqual({ volumes: items });
  expect(shown('json', { text: '', items })).toBe('{"name":"a"}\n{"name":"b"}\n');
  expect(shown('{{.Name}}')).toBe('a\nb\n');
  expect(shown('{{.Name}}', { text: '', document: { name: 'c' } })).toBe('c\n');
});

it('rejects an unknown format with a message that says what is allowed', () => {
  expect(() => formatterFor('yaml')).toThrow(
    expect.objectContaining({
      exitCode: 2,
      message: `invalid --format "yaml": use table, json or a template such as '{{.Name}}' (see docker openebs --help)`,
    }),
  );
});
