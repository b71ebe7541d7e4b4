import { describe, expect, it } from 'vitest';
import { parseTemplate } from '../../../../src/cli/output/template.js';
import { map, maybe, message, number, object, string, strings } from '../../../../src/cli/json/shape.js';

const items = [
  { name: 'db', usedBytes: 5, status: { node: 'a', error: '', tags: ['x', 'y'] } },
  { name: 'web', status: { node: 'b' } },
];

const shape = object<Record<string, never>>({
  name: string,
  usedBytes: maybe(number),
  status: maybe(object({ node: string, error: message, tags: strings })),
  labels: map(string),
});

describe('--format with a template', () => {
  it.each([
    ['{{.Name}}', 'db\nweb\n'],
    ['{{ .Name }}:{{.Status.Node}}', 'db:a\nweb:b\n'],
    [String.raw`{{.Name}}\t{{.UsedBytes}}`, 'db\t5\nweb\t\n'],
    ['{{json .Status.Tags}}', '["x","y"]\nnull\n'],
    ['{{join .Status.Tags ", "}}', 'x, y\n\n'],
    ['{{.Name | upper}}', 'DB\nWEB\n'],
    ['{{len .Name}}', '2\n3\n'],
    ['{{index .Status "node"}}', 'a\nb\n'],
    [String.raw`table {{.Name}}\t{{.Status.Node}}`, 'NAME   NODE\ndb     a\nweb    b\n'],
    ['fixed', 'fixed\nfixed\n'],
  ])('%s', (template, text) => {
    expect(parseTemplate(template, shape)(items)).toBe(text);
  });

  it('prints objects as JSON, and nothing for an empty list', () => {
    expect(parseTemplate('{{.}}', shape)([{ a: 1 }])).toBe('{"a":1}\n');
    expect(parseTemplate('{{.Name}}', shape)([])).toBe('');
    expect(parseTemplate('{{.Status.Node}}', shape)([{ status: null }])).toBe('\n');
  });

  it.each([
    ['{{.Name', 'a brace is missing'],
    ['{{}}', 'it is empty'],
    ['{{range .Tags}}', '"range" is not supported'],
    ['{{.Name .Id}}', 'is not supported'],
  ])('rejects %s with the reason', (template, reason) => {
    expect(() => parseTemplate(template, shape)).toThrow(reason);
  });

  it('leaves a declared field empty, although no object has it now', () => {
    expect(parseTemplate('{{.UsedBytes}}{{.Labels.disk}}', shape)([{ name: 'web' }])).toBe('\n');
  });

  it.each([
    ['{{.Nmae}}', 'unknown field "Nmae"; existing fields: name, usedBytes'],
    ['{{join .Status.Tags .Status.Nod}}', 'unknown field "Nod"; existing fields: node, error, tags'],
    ['{{.Name.First}}', 'unknown field "First"; existing fields: none'],
  ])('rejects %s before there is any object', (template, reason) => {
    expect(() => parseTemplate(template, shape)).toThrow(reason);
  });
});
