/** Describes a stored shape as lines of text, and finds the changes that need a migration. */
import { z } from 'zod';
import { asList, asObject, type JsonObject } from '../../src/lib/json.js';

const LIMITS = [
  'format',
  'pattern',
  'minLength',
  'maxLength',
  'minItems',
  'maxItems',
  'minimum',
  'maximum',
  'exclusiveMinimum',
  'exclusiveMaximum',
  'multipleOf',
];
const REQUIRED = ' is required';

/** Returns one line for each required field, and one for each kind of value that a field can have. */
export function linesOf(shape: z.ZodType, path = ''): string[] {
  const schema = z.toJSONSchema(shape, { io: 'input', unrepresentable: 'any' });
  return [...new Set(describe(schema, path))].toSorted();
}

function describe(schema: unknown, path: string): string[] {
  const fields = asObject(schema);
  // Another default gives what is stored another meaning.
  if ('default' in fields) {
    const { default: value, ...rest } = fields;
    return [`${path} defaults to ${JSON.stringify(value)}`, ...describe(rest, path)];
  }
  const alternatives = ['anyOf', 'oneOf', 'allOf'].flatMap((name) => asList(fields[name]));
  if (alternatives.length > 0)
    return alternatives.flatMap((one) => describe(one, path + variantOf(one, alternatives)));
  const values = 'const' in fields ? [fields['const']] : asList(fields['enum']);
  if (values.length > 0) return values.map((value) => `${path} = ${JSON.stringify(value)}`);
  const limits = LIMITS.filter((name) => name in fields && !isSafeIntegerLimit(fields[name]))
    .map((name) => ` ${name}=${String(fields[name])}`)
    .join('');
  const types = [fields['type'] ?? 'anything'].flat().map(String);
  const properties = Object.entries(asObject(fields['properties']));
  const entries = asObject(fields['additionalProperties']);
  return [
    ...types.map((type) => `${path}: ${type}${limits}`),
    ...unknownFieldsOf(fields).map((what) => `${path} ${what} unknown fields`),
    ...('propertyNames' in fields ? describe(fields['propertyNames'], `${path}{key}`) : []),
    ...asList(fields['required']).map((name) => `${path}.${String(name)}${REQUIRED}`),
    ...properties.flatMap(([name, inner]) => describe(inner, `${path}.${name}`)),
    ...asList(fields['prefixItems']).flatMap((inner, index) => describe(inner, `${path}[${String(index)}]`)),
    ...('items' in fields && fields['items'] !== false ? describe(fields['items'], `${path}[]`) : []),
    ...(Object.keys(entries).length > 0 ? describe(entries, `${path}.*`) : []),
  ];
}

function unknownFieldsOf({ additionalProperties, properties }: JsonObject): string[] {
  if (properties === undefined || additionalProperties === false) return [];
  return additionalProperties === undefined ? ['accepts'] : ['accepts', 'keeps'];
}

/** Tells the objects of a union apart, by the value of their first fixed field or else by their place. */
function variantOf(schema: unknown, all: readonly unknown[]): string {
  const objects = all.filter((one) => asObject(one)['type'] === 'object');
  if (objects.length < 2 || !objects.includes(schema)) return '';
  const fields = Object.values(asObject(asObject(schema)['properties'])).map(asObject);
  return `<${JSON.stringify(fields.find((field) => 'const' in field)?.['const'] ?? objects.indexOf(schema))}>`;
}

function isSafeIntegerLimit(limit: unknown): boolean {
  return Math.abs(Number(limit)) === Number.MAX_SAFE_INTEGER;
}

/**
 * Returns why something that had the former lines may not open now, or may lose a field. A new optional
 * field, and a new kind of value, are no reason.
 */
export function breakingChanges(former: readonly string[], now: readonly string[]): string[] {
  const gone = former.filter((line) => !line.endsWith(REQUIRED) && !now.includes(line));
  const required = now.filter(
    (line) =>
      line.endsWith(REQUIRED) &&
      !former.includes(line) &&
      former.includes(`${line.slice(0, line.lastIndexOf('.'))}: object`),
  );
  return [...gone.map((line) => `gone: ${line}`), ...required.map((line) => `new: ${line}`)];
}
