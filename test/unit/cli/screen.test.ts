import { expect, it } from 'vitest';
import { breakUp, paint, withOneProgressLine } from '../../../src/cli/output/screen.js';

const screen = { columns: 40, hasColours: true };

it('redraws one line of progress, and erases it for any other output', async () => {
  let printed = '';
  const add = (text: string) => void (printed += text);
  const printers = withOneProgressLine({ print: add, printError: add }, screen);
  const long = ` => ${'to cancel it, run this command '.repeat(2)}\n`;
  for (const line of [long, ' => copying\n', ' => starting\n']) printers.printError(line);
  await printers.print('done\n');
  // What a terminal shows in the end.
  expect(printed.split('\n').map((line) => line.split('\r\u001B[K').at(-1))).toEqual([
    long.slice(0, -1),
    'done',
    '',
  ]);
  expect(printed).toContain(' => copying\r');
});

it('gives the cause and the remedy of a long error a line each, and leaves a command whole', () => {
  const error = 'volume db is full: it has 10 GiB. To make it larger: docker openebs volume resize db 20G';
  expect(breakUp(error, screen)).toEqual([
    'volume db is full: it has 10 GiB.',
    '  To make it larger:',
    '  docker openebs volume resize db 20G',
  ]);
  expect(breakUp('It is full. Resize it', screen)).toHaveLength(1);
});

it('paints only a terminal that wants colours', () => {
  const texts = [screen, { ...screen, hasColours: false }, undefined].map((one) => paint('down', 'red', one));
  expect(texts).toEqual(['\u001B[31mdown\u001B[0m', 'down', 'down']);
});
