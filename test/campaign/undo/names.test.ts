/**
 * Docker takes a name such as `db` for the beginning of an ID. A rollback, move, import or failover must not
 * act on that stranger.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import type { DockerClient } from '../../../src/docker/client.js';
import { openEngine } from '../../../src/docker/engine-call.js';
import { HttpDockerClient } from '../../../src/docker/http-client.js';
import { writeTar } from '../../../src/docker/tar.js';
import { createLog } from '../../../src/log.js';
import { createNetworks, restoreContainer } from '../../../src/docker/creation.js';
import { saveContainer } from '../../../src/docker/saved-container.js';
import { type LabHost, startLabHost } from '../../support/lab.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let host: LabHost;
let engine: DockerClient;

beforeAll(async () => {
  host = await startLabHost({ name: 'names' });
  engine = new HttpDockerClient(openEngine(host.socket));
});

afterAll(() => host.close());

test('a container is created although the ID of another one begins with its name', async () => {
  const stranger = await host.ok('run', '-d', 'lab');
  const name = stranger.slice(0, 2);
  await engine.stopContainer(ctx, name);
  await engine.remove(ctx, 'containers', name);
  const secret = writeTar([{ name: 'secret', content: 'password' }]);
  await expect(engine.writeFile(ctx, name, '/secret', secret)).rejects.toThrow('no longer exists');
  await expect(engine.startContainer(ctx, name)).rejects.toThrow('no longer exists');
  const saved = saveContainer((await engine.inspect(ctx, 'containers', stranger))!);
  const id = await restoreContainer(ctx, { engine }, { ...saved, name });
  await engine.startContainer(ctx, name);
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
