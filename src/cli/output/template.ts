/**
 * `--format '{{.Name}}'`, as in docker's own commands. Supports only the common part of Go templates, because
 * JavaScript has no maintained library for them.
 */
import { plain, quote } from '../../lib/text.js';
import { exitCodes, Failure } from '../command.js';
import { table } from './table.js';

type Part = string | Action;
interface Action {
  /** The first field, such as `.Status.Name`. */
  readonly field: string;
  /** The last part of `field`. Used as column heading. */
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
 * Returns a function that formats objects: a line for each, or a table. It throws a Failure `usage` for an
 * unknown field.
 * @throws Failure `usage` for an invalid template, with the reason
 */
export function parseTemplate(source: string): (items: readonly unknown[]) => string {
  const [, head = '', body = ''] = /^(table\s+)?([^]*)$/.exec(source) ?? [];
  const unescaped = body.replaceAll(String.raw`\t`, '\t').replaceAll(String.raw`\n`, '\n');
  if (head === '') {
    const parts = partsOf(unescaped);
    return (items) => renderAll(items, parts, (item) => `${fillIn(parts, item)}\n`).join('');
  }
  const columns = unescaped.split('\t').map(partsOf);
  const heads = columns.map((parts) =>
    parts.map((part) => (typeof part === 'string' ? part : part.name)).join(''),
  );
  return (items) =>
    table(
      heads.map((one) => one.toUpperCase()),
      renderAll(items, columns.flat(), (item) => columns.map((parts) => fillIn(parts, item))),
    );
}

function partsOf(source: string): Part[] {
  const parts = source.split(/\{\{-?([^]*?)-?\}\}/);
  if (parts.some((part, index) => index % 2 === 0 && /\{\{|\}\}/.test(part)))
    throw invalidTemplate(source, 'a brace is missing');
  return parts.map((part, index) => (index % 2 === 0 ? part : actionOf(part.trim())));
}

/** Parses the text between double braces, such as `.Name`, `json .Status` or `.Name | upper`. */
function actionOf(source: string): Action {
  if (source === '') throw invalidTemplate(source, 'it is empty');
  const steps = source.split('|').map((step) => step.match(/"[^"]*"|\S+/g) ?? []);
  let field = '';
  const value = steps.reduce<((item: unknown) => unknown) | null>((before, words) => {
    const [first = ''] = words;
    const isCall = /^[a-z]/.test(first);
    const call = isCall ? functions[first] : undefined;
    const values = (isCall ? words.slice(1) : words).map((word) => {
      if (word.startsWith('"')) return () => word.slice(1, -1);
      if (!/^\.[\w.]*$/.test(word)) throw invalidTemplate(source, `${quote(word)} is not supported`);
      field ||= word;
      return (item: unknown) => fieldOf(item, word);
    });
    if (isCall ? call === undefined : values.length !== 1)
      throw invalidTemplate(source, `${quote(first)} is not supported`);
    const all = before === null ? values : [...values, before];
    return (item) => (call ? call(...all.map((one) => one(item))) : all[0]?.(item));
  }, null);
  return { field, name: field.split('.').at(-1) ?? '', value: value ?? ((item) => item) };
}

function invalidTemplate(source: string, why: string): Failure {
  const known = Object.keys(functions).join(', ');
  return new Failure(
    exitCodes.usage,
    `--format: invalid template ${quote(source)}: ${why}. Use fields such as {{.Name}} and the functions ${known}; for more, use --format json and jq`,
  );
}

/**
 * Reads a field by its path. It ignores case, because Docker's field names start with a capital letter and
 * ours do not.
 */
function fieldOf(item: unknown, path: string): unknown {
  return path
    .split('.')
    .filter((name) => name !== '')
    .reduce<unknown>((value, name) => {
      // The field is known even if its object is missing now, like the version of a plugin that does not
      // answer.
      if (value === null) return null;
      if (typeof value !== 'object') return undefined;
      return Object.entries(value).find(([key]) => key.toLowerCase() === name.toLowerCase())?.[1];
    }, item);
}

/**
 * Renders each item. A field that only some items have is empty in the others.
 * @throws Failure if no item has the field
 */
function renderAll<Result>(
  items: readonly unknown[],
  parts: readonly Part[],
  render: (item: unknown) => Result,
): Result[] {
  for (const part of parts) {
    if (typeof part === 'string' || items.length === 0) continue;
    if (items.some((item) => fieldOf(item, part.field) !== undefined)) continue;
    const known = Object.keys(items[0] ?? {}).join(', ');
    const text = `--format: unknown field ${quote(part.name)}; existing fields: ${known}`;
    throw new Failure(exitCodes.usage, text);
  }
  return items.map(render);
}

function fillIn(parts: readonly Part[], item: unknown): string {
  return parts.map((part) => (typeof part === 'string' ? part : plain(text(part.value(item))))).join('');
}

function text(value: unknown): string {
  if (value === undefined || value === null) return '';
  return typeof value === 'string' ? value : JSON.stringify(value);
}
