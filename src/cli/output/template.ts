/**
 * `--format '{{.Name}}'`, as in docker's own commands. Supports only the common part of Go templates, because
 * JavaScript has no maintained library for them.
 */
import { plain, quote } from '../../lib/text.js';
import { exitCodes, Failure } from '../command.js';
import { table } from './table.js';
import type { Shape } from '../json/shape.js';
import { asObject } from '../../lib/json.js';

type Part = string | Action;
interface Action {
  /** The last part of its first field: `Name` for `.Status.Name`. Used as column heading. */
  readonly name: string;
  readonly value: (item: unknown) => unknown;
}

const functions: Readonly<Record<string, (...values: readonly unknown[]) => unknown>> = {
  json: (value) => JSON.stringify(value ?? null),
  join: (values, separator) =>
    Array.isArray(values) ? values.map(text).join(text(separator)) : text(values),
  upper: (value) => text(value).toUpperCase(),
  lower: (value) => text(value).toLowerCase(),
  len: (value) => (typeof value === 'string' ? value : Object.keys(value ?? {})).length,
  index: (value, key) => (value as Readonly<Record<string, unknown>> | undefined)?.[text(key)],
};

/**
 * Returns a function that formats objects: a line for each, or a table. A missing field is empty.
 * @param shape that of each object
 * @throws Failure `usage` for an invalid template or an unknown field, with the reason
 */
export function parseTemplate(source: string, shape: Shape): (items: readonly unknown[]) => string {
  const [, head = '', body = ''] = /^(table\s+)?([^]*)$/.exec(source) ?? [];
  const unescaped = body.replaceAll(String.raw`\t`, '\t').replaceAll(String.raw`\n`, '\n');
  if (head === '') {
    const parts = partsOf(unescaped, shape);
    return (items) => items.map((item) => `${fillIn(parts, item)}\n`).join('');
  }
  const columns = unescaped.split('\t').map((column) => partsOf(column, shape));
  const heads = columns.map((parts) =>
    parts.map((part) => (typeof part === 'string' ? part : part.name)).join(''),
  );
  return (items) =>
    table(
      heads.map((one) => one.toUpperCase()),
      items.map((item) => columns.map((parts) => fillIn(parts, item))),
    );
}

function partsOf(source: string, shape: Shape): Part[] {
  const parts = source.split(/\{\{-?([^]*?)-?\}\}/);
  if (parts.some((part, index) => index % 2 === 0 && /\{\{|\}\}/.test(part)))
    throw invalidTemplate(source, 'a brace is missing');
  return parts.map((part, index) => (index % 2 === 0 ? part : actionOf(part.trim(), shape)));
}

/** Parses the text between double braces, such as `.Name`, `json .Status` or `.Name | upper`. */
function actionOf(source: string, shape: Shape): Action {
  if (source === '') throw invalidTemplate(source, 'it is empty');
  const steps = source.split('|').map((step) => step.match(/"[^"]*"|\S+/g) ?? []);
  const fields: string[] = [];
  const value = steps.reduce<((item: unknown) => unknown) | null>((before, words) => {
    const [first = ''] = words;
    const isCall = /^[a-z]/.test(first);
    const call = isCall ? functions[first] : undefined;
    const values = (isCall ? words.slice(1) : words).map((word) => {
      if (word.startsWith('"')) return () => word.slice(1, -1);
      if (!/^\.[\w.]*$/.test(word)) throw invalidTemplate(source, `${quote(word)} is not supported`);
      fields.push(word);
      return (item: unknown) => fieldOf(item, word);
    });
    if (isCall ? call === undefined : values.length !== 1)
      throw invalidTemplate(source, `${quote(first)} is not supported`);
    const all = before === null ? values : [...values, before];
    return (item) => (call ? call(...all.map((one) => one(item))) : all[0]?.(item));
  }, null);
  for (const field of fields) requireField(shape, namesOf(field));
  return { name: fields[0]?.split('.').at(-1) ?? '', value: value ?? ((item) => item) };
}

function invalidTemplate(source: string, why: string): Failure {
  const known = Object.keys(functions).join(', ');
  return new Failure(
    exitCodes.usage,
    `--format: invalid template ${quote(source)}: ${why}. Use fields such as {{.Name}} and the functions ${known}; for more, use --format json and jq`,
  );
}

function namesOf(path: string): string[] {
  return path.split('.').filter((name) => name !== '');
}

/** Docker's field names start with a capital letter, and ours do not. */
function findIgnoringCase<Value>(fields: Readonly<Record<string, Value>>, name: string): Value | undefined {
  return Object.entries(fields).find(([key]) => key.toLowerCase() === name.toLowerCase())?.[1];
}

function fieldOf(item: unknown, path: string): unknown {
  return namesOf(path).reduce((value, name) => findIgnoringCase(asObject(value), name), item);
}

/**
 * Checks a path against the declared fields, also those that no item has now.
 * @throws Failure `usage`
 */
function requireField(shape: Shape, [name, ...rest]: readonly string[]): void {
  if (name === undefined || shape.type === 'any') return;
  const fields = shape.type === 'object' ? shape.fields : {};
  const field = shape.type === 'map' ? shape.item : findIgnoringCase(fields, name);
  if (field === undefined) {
    const known = Object.keys(fields).join(', ') || 'none';
    throw new Failure(exitCodes.usage, `--format: unknown field ${quote(name)}; existing fields: ${known}`);
  }
  requireField(field, rest);
}

function fillIn(parts: readonly Part[], item: unknown): string {
  return parts.map((part) => (typeof part === 'string' ? part : plain(text(part.value(item))))).join('');
}

function text(value: unknown): string {
  if (value === undefined || value === null) return '';
  return typeof value === 'string' ? value : JSON.stringify(value);
}
