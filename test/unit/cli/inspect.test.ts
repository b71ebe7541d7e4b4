import { expect, it } from 'vitest';
import { exitCodes, Failure, NotFound } from '../../../src/cli/command.js';
import { removeEach } from '../../../src/cli/inspect.js';

const failures: Record<string, Failure> = {
  absent: new NotFound('there is no absent'),
  busy: new Failure(exitCodes.failed, 'busy is in use'),
};
const remove = (name: string) => (failures[name] ? Promise.reject(failures[name]) : Promise.resolve());

it.each([
  [['db', 'absent'], false, 1],
  [['db', 'absent'], true, 0],
  [['db', 'busy', 'absent'], true, 1],
])('removes %j, with force %s, and ends with %d', async (names, force, exitCode) => {
  expect(await removeEach({ names, options: { force } }, remove)).toMatchObject({
    text: 'db\n',
    notes: expect.arrayContaining(['there is no absent']) as string[],
    exitCode,
  });
});
