/** Docker takes a name such as `db` for the beginning of an ID. A rollback, move, import or failover must not act on that stranger. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { createProjectEngine, type ProjectEngine } from '../../../src/docker/project-engine.js';
import { writeTar } from '../../../src/lib/tar.js';
import { createLog } from '../../../src/log.js';
import { createNetworks, restoreContainer } from '../../../src/services/projects/replacement.js';
import { saveContainer } from '../../../src/services/projects/saved-container.js';
import { type LabHost, startLabHost } from '../../support/lab.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let host: LabHost;
let engine: ProjectEngine;

beforeAll(async () => {
  host = await startLabHost({ name: 'names' });
  engine = createProjectEngine(host.socket);
});

afterAll(() => host.close());

test('a container is created although the ID of another one begins with its name', async () => {
  const stranger = await host.ok('run', '-d', 'lab');
  const name = stranger.slice(0, 2);
  await engine.stop(ctx, name);
  await engine.remove(ctx, 'containers', name);
  const secret = writeTar([{ name: 'secret', content: 'password' }]);
  await expect(engine.writeFile(ctx, name, '/secret', secret)).rejects.toThrow('no longer exists');
  await expect(engine.start(ctx, name)).rejects.toThrow('no longer exists');
  const saved = saveContainer((await engine.inspect(ctx, 'containers', stranger))!);
  const id = await restoreContainer(ctx, { engine }, { ...saved, name });
  await engine.start(ctx, name);
  expect((await host.ok('ps', '-q', '--no-trunc')).split('\n')).toEqual([id, stranger]);
});

test('a network is created although the IDs of several others begin with its name', async () => {
  const initials: string[] = [];
  while (new Set(initials).size === initials.length)
    initials.push((await host.ok('network', 'create', `other-${String(initials.length)}`)).charAt(0));
  const name = initials.at(-1)!;
  await createNetworks(ctx, { engine }, [{ id: '', name, spec: {} }]);
  expect(await engine.inspect(ctx, 'networks', name)).toMatchObject({ Name: name });
});
