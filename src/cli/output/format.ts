/** Formats the output of a command as `--format` says. */
import { asList } from '../../lib/json.js';
import { quote } from '../../lib/text.js';
import { exitCodes, Failure, type Output } from '../command.js';
import { rowShapeOf, rowsOf, select } from '../json/select.js';
import type { Shape } from '../json/shape.js';
import { json, jsonLine, plainLines } from './table.js';
import { parseTemplate } from './template.js';

/** Turns the output of a command into the text that is printed. */
export type Formatter = (output: Output) => string;

/**
 * Returns the formatter for a value of `--format`.
 * @param shape that of the command's JSON
 * @throws Failure `usage` for an unknown format or an invalid template, or if the command has no JSON
 */
export function formatterFor(shape: Shape, format?: string): Formatter {
  if (format === undefined || format === 'table')
    return ({ document, prefersJson, text }) =>
      prefersJson === true && format === undefined ? jsonOf(shape, document) : plainLines(text);
  if (shape.type === 'none')
    throw new Failure(exitCodes.usage, 'this command prints only text: leave out --format');
  if (format === 'json') return ({ document }) => jsonOf(shape, document);
  if (!format.includes('{{'))
    throw new Failure(
      exitCodes.usage,
      `invalid --format ${quote(format)}: use table, json or a template such as '{{.Name}}' (see docker openebs --help)`,
    );
  const template = parseTemplate(format, rowShapeOf(shape));
  return ({ document }) => template(rowsOf(shape, document));
}

function jsonOf(shape: Shape, document: unknown): string {
  const selected = select(shape, document);
  return shape.type === 'lines' ? asList(selected).map(jsonLine).join('') : json(selected);
}
