import { expect, it } from 'vitest';
import { shapeFor } from '../../../../src/cli/json/select.js';
import {
  byOption,
  foreign,
  lines,
  list,
  map,
  maybe,
  none,
  object,
  type Shape,
  string,
  withRows,
} from '../../../../src/cli/json/shape.js';
import { formatterFor } from '../../../../src/cli/output/format.js';

const volume = object({ name: string });
const volumes = [
  { name: 'a', tone: 'good' },
  { name: 'b', tone: 'bad' },
];

function shown(shape: Shape, format: string, document: unknown): string {
  return formatterFor(shape, format)({ text: '', document });
}

it('shows people the text, with its control characters escaped', () => {
  const output = { text: 'bad\u001b[2J\n', document: volumes };
  expect(formatterFor(list(volume))(output)).toBe('bad\\u{1b}[2J\n');
  expect(formatterFor(list(volume), 'table')({ ...output, prefersJson: true })).toBe('bad\\u{1b}[2J\n');
});

it('prints only declared fields, at any depth', () => {
  const shape = object({ one: maybe(volume), all: list(volume), byHost: map(volume), gone: maybe(volume) });
  const document = { one: volumes[0], all: volumes, byHost: { web1: volumes[1] }, gone: null, secret: 'x' };
  const declared = {
    one: { name: 'a' },
    all: [{ name: 'a' }, { name: 'b' }],
    byHost: { web1: { name: 'b' } },
    gone: null,
  };
  expect(JSON.parse(shown(shape, 'json', document))).toEqual(declared);
  expect(JSON.parse(shown(shape, '{{json .}}', document))).toEqual(declared);
  expect(JSON.parse(formatterFor(shape)({ text: '', document, prefersJson: true }))).toEqual(declared);
  expect(() => formatterFor(shape, '{{.Secret}}')).toThrow('unknown field "Secret"');
});

it('prints a line for each row of a listing, and applies a template to each row', () => {
  expect(shown(lines(volume), 'json', volumes)).toBe('{"name":"a"}\n{"name":"b"}\n');
  expect(shown(lines(volume), '{{.Name}}', volumes)).toBe('a\nb\n');
  expect(shown(list(volume), '{{.Name}}', volumes)).toBe('a\nb\n');
  expect(shown(withRows(object({ volumes: list(volume) }), 'volumes'), '{{.Name}}', { volumes })).toBe(
    'a\nb\n',
  );
  expect(shown(volume, '{{.Name}}', volumes[0])).toBe('a\n');
});

it('prints what it has, if a plugin of another version has left a field out', () => {
  expect(JSON.parse(shown(object({ name: string, all: list(volume) }), 'json', { name: 'a' }))).toEqual({
    name: 'a',
  });
});

it('passes the JSON of another program on', () => {
  expect(JSON.parse(shown(foreign, 'json', volumes))).toEqual(volumes);
  expect(shown(foreign, '{{.Tone}}', volumes[0])).toBe('good\n');
});

it('chooses the shape by the options that the user has given', () => {
  const [plan, project] = [object({ plan: string }), object({ project: string })];
  const shape = byOption('project', byOption('dryRun', plan, project), volume);
  expect(shapeFor(shape, { names: [], options: { project: undefined, dryRun: true } })).toBe(volume);
  expect(shapeFor(shape, { names: [], options: { project: 'shop', dryRun: false } })).toBe(project);
  expect(shapeFor(shape, { names: [], options: { project: 'shop', dryRun: true } })).toBe(plan);
});

it.each([
  [
    volume,
    'yaml',
    `invalid --format "yaml": use table, json or a template such as '{{.Name}}' (see docker openebs --help)`,
  ],
  [none, 'json', 'this command prints only text: leave out --format'],
])('rejects a format that the command cannot print', (shape, format, message) => {
  expect(() => formatterFor(shape, format)).toThrow(expect.objectContaining({ exitCode: 2, message }));
});
