/** How `project update` judges a container that has just started, and the button of the dashboard. */
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { adminClientOf } from '../../../../src/admin/client.js';
import { createSender } from '../../../../src/cli/admin-client.js';
import { loadCommand } from '../../../../src/cli/command-line/parser.js';
import type { CommandContext } from '../../../../src/cli/command.js';
import { pageCommands } from '../../../../src/services/copies/cli/page-commands.js';
import { type Expectation, readOutcomes } from '../../../../src/services/copies/update-checks.js';
import { composeUp, protectShop } from '../../../fakes/compose-project.js';
import { CopyPlugins } from '../../../fakes/services/copies/copy-plugins.js';
import { ctx } from '../../../fakes/volume-host.js';
import { commandTable } from '../../../support/commands.js';
import { stub } from '../../../support/stub.js';

it('judges a container by its state, and by what its service is meant to do', async () => {
  const cluster = await CopyPlugins.start();
  await composeUp(cluster, { mounts: [] });
  const judge = async (expected: Expectation, seconds: number, State: object, RestartCount = 0) => {
    const StartedAt = new Date(Date.now() - seconds * 1000).toISOString();
    cluster.dockers.one.troubles.set('shop-app', {
      RestartCount,
      State: { Running: true, StartedAt, ...State },
    });
    const [outcome] = await readOutcomes(ctx, cluster.dockers.one, 'shop', { app: expected });
    return [outcome?.state, outcome?.fault].filter(Boolean).join(': ');
  };
  expect(await judge('daemon', 3, {})).toBe('starting');
  expect(await judge('daemon', 11, {})).toBe('unchecked');
  expect(await judge('daemon', 1, { Health: { Status: 'healthy' } })).toBe('healthy');
  expect(await judge('daemon', 60, { Health: { Status: 'unhealthy' } })).toBe('failed: is unhealthy');
  expect(await judge('daemon', 1, {}, 2)).toBe('starting: keeps restarting');
  expect(await judge('daemon', 1, { Running: false })).toBe('failed: has exited');
  expect(await judge('either', 1, { Running: false })).toBe('ended');
  expect(await judge('job or healthy', 600, {})).toBe('starting');
  expect(await judge('job or healthy', 1, { Health: { Status: 'healthy' } })).toBe('healthy');
  expect(await judge('job', 600, {})).toBe('starting');
  expect(await judge('job', 600, { Running: false, ExitCode: 3 })).toBe('failed: has exited with code 3');
  expect(await judge('job', 0, { Running: false, StartedAt: '0001-01-01T00:00:00Z' })).toBe('waiting');
});

it('"Open a copy" shows the plan, asks, and chooses a free name', async () => {
  const cluster = await CopyPlugins.start();
  await protectShop(cluster);
  await cluster.openebs('snapshot create -p shop monday');
  const socketPath = join(cluster.hosts.one.directory, 'admin.sock');
  const press = async (answer: string) => {
    let printed = '';
    const context = stub<CommandContext>({
      admin: adminClientOf(createSender(stub({ socketPath }))),
      input: { isTerminal: true, readLine: () => Promise.resolve(answer) },
      printError: (text) => (printed += text),
      loadCommand: (words) => loadCommand(commandTable, words),
    });
    await pageCommands['clone']!({ project: 'shop', host: 'one', at: 'monday' }, context);
    return printed;
  };
  await expect(press('n')).rejects.toThrow('no copy was made');
  expect(await press('y')).toMatch(/snapshot monday[^]*Start shop-copy\?/);
  expect(await press('y')).toContain('Start shop-copy-2?');
  expect(await cluster.openebs('project ls -q')).toContain('shop-copy\nshop-copy-2\n');
});
