/** Formats text for a terminal: tables, sizes and durations. Escapes control characters in values. */
import { plain } from '../../lib/text.js';

export { span } from '../../lib/duration.js';
export { size } from '../../lib/size.js';
export { count } from '../../lib/text.js';

/** Escapes control characters like `plain`, but keeps line breaks. All text output passes through it. */
export function plainLines(text: string): string {
  return text.split('\n').map(plain).join('\n');
}

const SEPARATOR = '   ';

/** Formats a table with column headings. Lines have no trailing spaces. */
export function table(heads: readonly string[], rows: readonly (readonly string[])[]): string {
  const shown = [heads, ...rows.map((row) => row.map(plain))];
  const widths = heads.map((_, column) => Math.max(...shown.map((row) => widthOf(row[column] ?? ''))));
  return lines(shown.map((row) => row.map((cell, column) => pad(cell, widths[column] ?? 0)).join(SEPARATOR)));
}

export type Fact = readonly [name: string, value: string | undefined];

/** Formats one line `name   value` for each row that has a value. */
export function facts(rows: readonly Fact[]): string {
  const given = rows.filter(([, value = '']) => value !== '');
  const width = Math.max(...given.map(([name]) => widthOf(name)));
  return lines(given.map(([name, value = '']) => `${pad(name, width)}${SEPARATOR}${plain(value)}`));
}

/** Formats one line for each text, whatever characters it contains. */
export function lines(texts: readonly string[]): string {
  return texts.map((text) => `${plain(text).trimEnd()}\n`).join('');
}

function widthOf(text: string): number {
  return Array.from(text).length;
}

function pad(text: string, width: number): string {
  return text + ' '.repeat(Math.max(0, width - widthOf(text)));
}

/**
 * Formats a value as indented JSON. It escapes invisible characters as JSON does, so that `plainLines` leaves
 * the text alone.
 */
export function json(value: unknown): string {
  return `${escapeInvisible(JSON.stringify(value, null, 2))}\n`;
}

/** Like `json`, but in one line. */
export function jsonLine(value: unknown): string {
  return `${escapeInvisible(JSON.stringify(value))}\n`;
}

function escapeInvisible(jsonText: string): string {
  const escape = (character: string) =>
    Array.from(
      { length: character.length },
      (_, index) => `\\u${character.charCodeAt(index).toString(16).padStart(4, '0')}`,
    ).join('');
  return jsonText.replaceAll(/[^\P{C}\n]|[\p{Zl}\p{Zp}]/gu, escape);
}
