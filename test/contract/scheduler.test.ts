import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, expect, it } from 'vitest';
import { builtInScheduler } from '../../src/cluster/scheduler/built-in.js';
import { createExternalScheduler, createScheduler } from '../../src/cluster/scheduler/external.js';
import { describeScheduler, host, newCtx, workload } from './scheduler-contract.js';

const directory = mkdtempSync(join(tmpdir(), 'scheduler-'));
let example: ChildProcess | null = null;
let server: Server | null = null;

afterEach(async () => {
  server?.closeAllConnections();
  if (server) await new Promise((resolve) => server?.close(resolve));
  server = null;
});

afterAll(async () => {
  if (example?.kill('SIGKILL') === true) await once(example, 'exit');
  rmSync(directory, { recursive: true });
});

describeScheduler('built-in', () => Promise.resolve(builtInScheduler));

describeScheduler('in another process', async () => {
  const socketPath = join(directory, 'example.sock');
  example = spawn(process.execPath, ['docs/examples/scheduler-plugin.ts', socketPath], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  await once(example.stdout!, 'data');
  return createExternalScheduler({ path: '/run/example.sock', socketPath });
});

/** Starts a scheduler that answers /Scheduler.Rank with `answer`. Null: it never answers. */
async function startAnswering(answer: object | null): Promise<string> {
  const socketPath = join(directory, 'answers.sock');
  rmSync(socketPath, { force: true });
  server = createServer((request, response) => {
    const body = request.url === '/Plugin.Activate' ? { Implements: ['openebs.scheduler'] } : answer;
    request.resume().on('end', () => {
      if (body) response.end(JSON.stringify(body));
    });
  });
  server.listen(socketPath);
  await once(server, 'listening');
  return socketPath;
}

const hosts = [host('one', 20), host('two', 90)];

it.each([
  ['does not answer', null, 'scheduler unix:/run/s.sock: no answer within 0.2 s'],
  ['sends an invalid answer', { Hosts: [] }, 'its answer to /Scheduler.Rank is not {"Nodes"'],
  ['returns an unknown host', { Nodes: [{ ID: 'three' }] }, 'its answer contains host three, which'],
  ['returns a host twice', { Nodes: [{ ID: 'one' }, { ID: 'one' }] }, 'its answer contains host one, which'],
  ['refuses with a reason', { Err: 'the inventory is closed' }, 'the inventory is closed'],
])('a scheduler that %s causes an error with the reason', async (_what, answer, message) => {
  const socketPath = await startAnswering(answer);
  const scheduler = createExternalScheduler({ path: '/run/s.sock', socketPath, limitMs: 200 });
  await expect(scheduler.rank(newCtx(), workload, hosts)).rejects.toThrow(message);
});

it('if the external scheduler does not run, the built-in one decides or the call fails, as the settings say', async () => {
  const options = { path: '/run/none.sock', view: () => join(directory, 'none.sock') };
  const withFallback = createScheduler({ ...options, onFailure: 'built-in' });
  expect((await withFallback.rank(newCtx(), workload, hosts))[0]?.host).toBe('two');
  await expect(withFallback.check(newCtx())).rejects.toThrow('the built-in scheduler decides instead');
  const alone = createScheduler({ ...options, onFailure: 'refuse' });
  await expect(alone.rank(newCtx(), workload, hosts)).rejects.toThrow('its socket does not exist');
});
