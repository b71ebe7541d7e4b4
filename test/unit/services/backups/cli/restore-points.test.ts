import { expect, it } from 'vitest';
import { parseCommandLine } from '../../../../../src/cli/command-line/parser.js';
import type { Call } from '../../../../../src/cli/command.js';
import { requestOf, type RestoreOptions } from '../../../../../src/services/backups/cli/restore/request.js';
import { commandTable } from '../../../../support/commands.js';

function read(...points: string[]) {
  const parsed = parseCommandLine(commandTable, [
    'backup',
    'restore',
    'db',
    ...points.flatMap((one) => ['--at', one]),
  ]);
  if (parsed.kind !== 'call') throw new Error('the arguments ask for help');
  return requestOf(parsed.call as Call<RestoreOptions>);
}

it('tells an ID from an age', () => {
  expect(read('1234567d')).toMatchObject({ ids: ['1234567d'], atMs: undefined });
  expect(read('12d')).toMatchObject({ ids: [], atMs: expect.any(Number) as number });
});

it.each([['7'], ['tomorrow'], ['1h', '2h']])('rejects --at %s', (...points) => {
  expect(() => read(...points)).toThrow('--at');
});
