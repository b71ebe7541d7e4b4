import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { z } from 'zod';
import { Format } from '../../../src/lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../../src/lib/formats/json-file.js';

const format = new Format(
  'basket',
  z.object({
    owner: z.object({ name: z.string() }).optional(),
    note: z.string().optional(),
    labels: z.record(z.string(), z.string()).optional(),
    items: z.array(z.object({ name: z.string(), count: z.int() })).optional(),
    ranges: z.array(z.object({ from: z.int() })).optional(),
  }),
);

let file: string;
beforeEach(() => {
  file = join(mkdtempSync(join(tmpdir(), 'formats-')), 'basket.json');
});
afterEach(() => {
  rmSync(join(file, '..'), { recursive: true });
});

const store = (value: unknown) => {
  writeFileSync(file, JSON.stringify(value));
};
const stored = () => JSON.parse(readFileSync(file, 'utf8')) as unknown;

it('writes the version, and reads a file without one as the first', async () => {
  expect(await readJsonFile(file, format, 'damaged')).toBeNull();
  store({ note: 'old' });
  expect(await readJsonFile(file, format, 'damaged')).toEqual({ note: 'old' });
  await writeJsonFile(file, format, { note: 'new' });
  expect(stored()).toEqual({ schema: 1, note: 'new' });
});

it('hides unknown fields from the code, and keeps them at any depth', async () => {
  store({
    schema: 1,
    colour: 'red',
    owner: { name: 'a', since: 3 },
    items: [
      { name: 'eaten', count: 1, origin: 'north' },
      { name: 'pear', count: 1, origin: 'south' },
    ],
    ranges: [
      { from: 1, to: 2 },
      { from: 5, to: 6 },
    ],
  });
  expect(JSON.stringify(await readJsonFile(file, format, 'damaged'))).not.toMatch(/colour|since|origin|to/);
  const items = [
    { name: 'plum', count: 1 },
    { name: 'pear', count: 2 },
  ];
  await writeJsonFile(file, format, { owner: { name: 'b' }, items, ranges: [{ from: 5 }, { from: 9 }] });
  expect(stored()).toEqual({
    schema: 1,
    colour: 'red',
    owner: { name: 'b', since: 3 },
    items: [items[0], { ...items[1], origin: 'south' }],
    ranges: [{ from: 5, to: 6 }, { from: 9 }],
  });
});

it('brings back nothing that the code has removed', async () => {
  store({ colour: 'red', note: 'gone', owner: { name: 'a', since: 3 }, labels: { a: '1', b: '2' } });
  await writeJsonFile(file, format, { note: undefined, labels: { b: '2' } });
  expect(stored()).toEqual({ schema: 1, colour: 'red', labels: { b: '2' } });
});

it('neither reads nor replaces the file of a newer version', async () => {
  store({ schema: 2, note: 'newer' });
  const refusal = /"basket" of this host was written by a newer version.*upgrade the plugin/;
  await expect(readJsonFile(file, format, 'damaged')).rejects.toThrow(refusal);
  await expect(writeJsonFile(file, format, { note: 'older' })).rejects.toThrow(refusal);
  expect(stored()).toEqual({ schema: 2, note: 'newer' });
});

it.each(['', '{"note":"hunter2" x', '{"note":7}', 'null'])(
  'replaces the damaged file %j, and never quotes it',
  async (text) => {
    writeFileSync(file, text);
    const error = (await readJsonFile(file, format, 'remove it').catch((reason: unknown) => reason)) as Error;
    expect(error).toMatchObject({ code: 'internal', message: 'remove it' });
    expect(String(error.cause)).not.toContain('hunter2');
    await writeJsonFile(file, format, { note: 'new' });
    expect(stored()).toEqual({ schema: 1, note: 'new' });
  },
);
