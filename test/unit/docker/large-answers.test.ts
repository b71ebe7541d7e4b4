import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { inspect } from 'node:util';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { openEngine } from '../../../src/docker/engine-call.js';
import { createEngine } from '../../../src/docker/engine.js';
import { createLog } from '../../../src/log.js';
import { packedImage } from '../../fakes/engine-server.js';
import { ownContainer } from '../../fakes/own-container.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let directory: string;
let server: Server;
/** Size of one label, in bytes. */
let size: number;

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), 'bounded-'));
  server = createServer((_request, response) => {
    const container = {
      Id: 'x',
      Names: ['/x'],
      State: 'running',
      ...ownContainer('openebs-x', { big: '' }),
    };
    const [before = '', after = ''] = JSON.stringify([container]).split('"big":"');
    response.setHeader('content-type', 'application/json');
    response.write(`${before}"big":"`);
    for (let written = 0; written < size; written += 2 ** 20) response.write('x'.repeat(2 ** 20));
    response.end(after);
  });
  await new Promise<void>((resolve) => server.listen(join(directory, 'docker.sock'), resolve));
});

afterEach(() => {
  server.closeAllConnections();
  server.close();
  rmSync(directory, { recursive: true, force: true });
});

it('reads an answer of 16 MiB from the engine, and rejects one of 48 MiB', async () => {
  const engine = createEngine(join(directory, 'docker.sock'), packedImage);
  size = 16 * 2 ** 20;
  expect([...(await engine.ownContainers(ctx)).keys()]).toEqual(['openebs-x']);
  size = 48 * 2 ** 20;
  await expect(engine.ownContainers(ctx)).rejects.toMatchObject({
    code: 'unavailable',
    message: expect.stringContaining('the answer is larger than 32 MiB') as string,
  });
});

it('the connection options stay short, because dockerode formats them for each request', () => {
  const modem = openEngine('/docker.sock').modem as object;
  expect(inspect('agent' in modem && modem.agent, { showHidden: true, depth: null })).toBe('EngineAgent');
});
