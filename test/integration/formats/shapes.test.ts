/** No stored shape changes unnoticed. test/formats/README.md says what to do if this fails. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { z } from 'zod';
import { findFormats, findKinds, readSources } from '../../formats/declared.js';
import { breakingChanges, linesOf } from '../../formats/shape-lines.js';

const SHAPES = join(import.meta.dirname, '../../formats/shapes');

const [formats, kinds] = await Promise.all([findFormats(), findKinds()]);

const shapes = [
  // Only their samples guard the few shapes that are written without zod.
  ...[...formats.values()].flatMap(({ name, schema, shape }) =>
    shape instanceof z.ZodType ? { name, schema, lines: linesOf(shape) } : [],
  ),
  ...Array.from(kinds.values(), ({ checkpoint = z.object({}), name, parameters, steps }) => ({
    name: `operation ${name}`,
    schema: formats.get('operation')!.schema,
    lines: [
      ...linesOf(parameters, 'parameters'),
      ...linesOf(checkpoint, 'checkpoint'),
      ...steps.map((step) => `step = ${JSON.stringify(step.name)}`),
    ],
  })),
];

const NAMES = join(SHAPES, '../names.txt');
const fileOf = (name: string) => `${name.toLowerCase().replaceAll(' ', '-')}.txt`;

it.each(shapes)('$name changes only with a new version and a migration', async ({ lines, name, schema }) => {
  const file = join(SHAPES, fileOf(name));
  const [head = '', ...former] = existsSync(file) ? readFileSync(file, 'utf8').trimEnd().split('\n') : [];
  const formerSchema = Number(head.replace('schema ', ''));
  expect(schema, 'a migration was removed').toBeGreaterThanOrEqual(formerSchema);
  if (schema === formerSchema)
    expect(breakingChanges(former, lines), 'add a migration: see test/formats/README.md').toEqual([]);
  await expect([`schema ${String(schema)}`, ...lines, ''].join('\n')).toMatchFileSnapshot(
    file,
    'npm run formats records a change that needs no migration',
  );
});

it('no format and no kind of operation is removed or renamed', () => {
  const declared = shapes.map(({ name }) => fileOf(name));
  expect(readdirSync(SHAPES).filter((file) => !declared.includes(file))).toEqual([]);
});

it('no key and no file gets another name', async () => {
  const patterns = [
    /`(\$\{(?:keys\.)?(?:root|transient)\}[\w/-]+)/g,
    /path\.join\((state, '[^)]+')\)/g,
    /const \w+ = '((?:\/var\/lib\/openebs\/)?[\w-]+\.json)';/g,
  ];
  const source = [...readSources().values()].join('');
  const found = patterns.flatMap((pattern) => Array.from(source.matchAll(pattern), ([, name = '']) => name));
  const former = readFileSync(NAMES, 'utf8').trimEnd().split('\n');
  expect(former.filter((name) => name !== '' && !found.includes(name))).toEqual([]);
  await expect([...new Set(found)].toSorted().join('\n') + '\n').toMatchFileSnapshot(NAMES);
});

it('the source stores no JSON without a format', () => {
  const stores =
    /\b(writeFile\w*|replaceFile)\([^;]*JSON\.stringify\(|\b(value|content)( =|:) (`\$\{)?JSON\.stringify\([^]*\b(transact|writeFile\w*)\(/;
  const found = [...readSources()].filter(([, text]) => stores.test(text)).map(([file]) => file);
  // An upgrade replaces that file, together with the plugin's own file system.
  expect(found).toEqual(['src/config/accepted-settings.ts']);
});

describe('a change of a shape', () => {
  const item = z.object({ size: z.int(), state: z.enum(['on', 'off']) });
  const former = z.object({ name: z.string(), note: z.string().optional(), items: z.array(item) });
  const withItem = (fields: z.ZodRawShape) => former.extend({ items: z.array(item.extend(fields)) });

  it.each([
    ['a required field', former.extend({ more: z.int() })],
    ['a required field in a list', withItem({ more: z.int() })],
    ['an optional field that becomes required', former.extend({ note: z.string() })],
    ['a new name with a default', former.omit({ note: true }).extend({ notes: z.string().default('') })],
    ['another type', withItem({ size: z.string() })],
    ['a narrower limit', withItem({ size: z.int().min(5) })],
    ['a pattern', former.extend({ name: z.string().regex(/^a/) })],
    ['an object that rejects unknown fields', former.strict()],
    ['a value less', withItem({ state: z.enum(['on']) })],
  ])('by %s needs a migration', (_, changed) => {
    expect(breakingChanges(linesOf(former), linesOf(changed))).not.toEqual([]);
  });

  it.each([
    ['an optional object', former.extend({ more: z.object({ count: z.int() }).optional() })],
    ['a field with a default', withItem({ more: z.int().default(0) })],
    ['a value more', withItem({ state: z.enum(['on', 'off', 'asleep']) })],
  ])('by %s needs none', (_, changed) => {
    expect(breakingChanges(linesOf(former), linesOf(changed))).toEqual([]);
  });
});
