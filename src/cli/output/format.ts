/** Formats the output of a command as `--format` says. */
import { quote } from '../../lib/text.js';
import { exitCodes, Failure, type Output } from '../command.js';
import { json, jsonLine, plainLines } from './table.js';
import { parseTemplate } from './template.js';

/** Turns the output of a command into the text that is printed. */
export type Formatter = (output: Output) => string;

/**
 * Returns the formatter for a value of `--format`.
 * @throws Failure `usage` for an unknown format or an invalid template
 */
export function formatterFor(format = 'table'): Formatter {
  if (format === 'table') return ({ text }) => plainLines(text);
  if (format === 'json')
    return ({ document, items = [] }) =>
      document === undefined ? items.map(jsonLine).join('') : json(document);
  if (!format.includes('{{'))
    throw new Failure(
      exitCodes.usage,
      `invalid --format ${quote(format)}: use table, json or a template such as '{{.Name}}' (see docker openebs --help)`,
    );
  const template = parseTemplate(format);
  return ({ document, items = [document] }) => template(items);
}
