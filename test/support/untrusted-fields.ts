/**
 * Other hosts write the records, so somebody must decide about each new text field. If it is a path, an image
 * or a command, becomes a part of one, or makes a host begin an operation that needs its own request: guard
 * it, and add it to its table in src/GUARDS.md. Otherwise add the field to `harmless`.
 */
import { globSync, readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { z } from 'zod';
import { SECRET_FIELDS } from '../../src/admin/redact.js';
import { asList, asObject } from '../../src/lib/json.js';
import type { OperationKind } from '../../src/operations/operation.js';

/** All that the core or one service reads from other hosts. */
export interface UntrustedFields {
  /** Matches its source files. */
  readonly sources: string;
  /**
   * By the names that src/GUARDS.md uses. The fields of a service in the record of a volume count as
   * `volume`.
   */
  readonly records: Readonly<Record<string, { readonly shape: z.ZodType }>>;
  /** The kinds that any host may ask for, by the file that says so. */
  readonly kinds: Readonly<Record<string, readonly OperationKind[]>>;
  /**
   * By record or kind of operation: the text fields that are only shown, compared, or used as keys of other
   * records.
   */
  readonly harmless: Readonly<Record<string, string>>;
}

const RECORD = /\bcodec\('|= volumeFields\(/g;
const KIND = /isForAnyHost: true/g;

const page = readFileSync('src/GUARDS.md', 'utf8');

/** Returns the file of each match. */
function findIn(sources: string, pattern: RegExp): string[] {
  return globSync(sources).flatMap((file) =>
    (readFileSync(file, 'utf8').match(pattern) ?? []).map(() => file),
  );
}

/** True if these files declare a record, or a kind of operation that any host may ask for. */
export function hasUntrustedFields(sources: string): boolean {
  return [RECORD, KIND].some((pattern) => findIn(sources, pattern).length > 0);
}

/** Returns the words in backticks of the first two columns, for each row of the table below this heading. */
export function rowsOf(heading: string): string[][][] {
  const [section = ''] = page.slice(page.indexOf(`### ${heading}\n`)).split('\n#');
  const wordsOf = (cell: string) => Array.from(cell.matchAll(/`(.+?)`/g), ([, word = '']) => word);
  return section
    .split('\n')
    .filter((line) => line.startsWith('|'))
    .map((line) => line.split('|').slice(1, 3).map(wordsOf));
}

/** Returns the names of the fields that can have a text of the writer's choice, at any depth. */
function textFieldsOf(schema: unknown, name = ''): string[] {
  const {
    additionalProperties,
    anyOf,
    const: fixed,
    enum: choices,
    items,
    prefixItems,
    properties,
    type,
  } = asObject(schema);
  if (properties !== undefined)
    return Object.entries(asObject(properties)).flatMap(([field, inner]) => textFieldsOf(inner, field));
  // The keys of a map are texts.
  if (additionalProperties !== undefined) return [name, ...textFieldsOf(additionalProperties, name)];
  const parts = [...asList(anyOf), ...asList(prefixItems), ...(items === undefined ? [] : [items])];
  if (parts.length > 0) return parts.flatMap((part) => textFieldsOf(part, name));
  const isText = [type].flat().some((one) => one === undefined || one === 'string');
  return isText && fixed === undefined && choices === undefined ? [name] : [];
}

export function testUntrustedFields({ harmless, kinds, records, sources }: UntrustedFields): void {
  function unclassified(heading: string, subject: string, shape: z.ZodType): string[] {
    const guarded = rowsOf(heading).flatMap(([subjects = [], fields = []]) =>
      subjects.includes(subject) ? fields.map((field) => field.split('.').at(-1)) : [],
    );
    const known = [...guarded, ...(harmless[subject] ?? '').split(' ')];
    const fields = textFieldsOf(z.toJSONSchema(shape, { io: 'input', unrepresentable: 'any' }));
    return [...new Set(fields)]
      .filter((field) => !known.includes(field))
      .map((field) => `${subject}: ${field}`);
  }

  it('each text field of a record is classified', () => {
    expect(Object.keys(records)).toHaveLength(findIn(sources, RECORD).length);
    expect(
      Object.entries(records).flatMap(([name, { shape }]) => unclassified('Records', name, shape)),
    ).toEqual([]);
  });

  it('the admin socket hides each field of a record whose name says that it is a secret', () => {
    const schemas = JSON.stringify(
      Object.values(records).map(({ shape }) =>
        z.toJSONSchema(shape, { io: 'input', unrepresentable: 'any' }),
      ),
    );
    const names = schemas.match(/(?<=")\w*(secret|passw|token|credential|privateKey)\w*(?=":)/gi) ?? [];
    expect(names.filter((name) => !SECRET_FIELDS.has(name))).toEqual([]);
  });

  it('each text field of an operation that any host may ask for is classified', () => {
    expect(findIn(sources, KIND).filter((file) => !(file in kinds))).toEqual([]);
    const found = Object.values(kinds)
      .flat()
      .flatMap(({ name, parameters, checkpoint }) =>
        [parameters, checkpoint ?? z.object({})].flatMap((shape) => unclassified('Operations', name, shape)),
      );
    expect(found).toEqual([]);
  });
}
