/** What the provider service refuses before it asks the plugin. */
import { expect, it } from 'vitest';
import type { CommandContext } from '../../../../../src/cli/command.js';
import { runProgram } from '../../../../../src/cli/run.js';
import { cli } from '../../../../../src/services/projects/cli/index.js';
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

it('refuses the engine of another host, but only for up', async () => {
  let out = '';
  const compose = (command: string) =>
    runProgram({
      args: ['compose', '--project-name=shop', command, 'undo'],
      env: { DOCKER_HOST: 'ssh://far' },
      extensions: [cli],
      version: '0.1.0',
      isRoot: true,
      input: { isTerminal: false, readLine: () => Promise.resolve(null) },
      print: (text) => void (out += text),
      printError: () => undefined,
    });
  await compose('up');
  expect(out).toMatch(/^\{"type":"error".*can manage only the host on which it runs/);
  expect(await compose('down')).toBe(0);
});
