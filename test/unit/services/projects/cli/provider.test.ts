/** What the provider service refuses before it asks the plugin. */
import { expect, it } from 'vitest';
import type { CommandContext } from '../../../../../src/cli/command.js';
import { runProvider } from '../../../../../src/services/projects/cli/provider.js';
import { stub } from '../../../../support/stub.js';

it.each([
  [false, [], 'needs root, also for members of the group docker: run "sudo docker compose'],
  [true, ['--max-hold=30'], 'invalid option max-hold "30" of the provider: use a number with a unit'],
  [true, ['--keep=0'], 'invalid option keep "0"'],
])('as root: %s, with %j, it says: %s', async (isRoot, options, message) => {
  const lines: unknown[] = [];
  const print = (line: string) => Promise.resolve(void lines.push(JSON.parse(line)));
  const args = ['--project-name=shop', 'up', ...options, 'undo'];
  expect(
    await runProvider(
      args,
      { print, connect: () => Promise.resolve(stub<CommandContext>({ isRoot })) },
      null,
    ),
  ).not.toBe(0);
  expect(lines).toEqual([{ type: 'error', message: expect.stringContaining(message) as string }]);
});
