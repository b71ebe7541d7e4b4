import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { createEngineObjects, objectKinds, type ObjectKind } from '../../../src/docker/objects.js';
import { createLog } from '../../../src/log.js';
import { type FakeEngine, startFakeEngine } from '../../fakes/engine-server.js';
import { eventually } from '../../support/eventually.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const swarmKinds = ['service', 'node', 'secret', 'config'] as const;
const otherKinds = objectKinds.filter((kind) => !swarmKinds.some((one) => one === kind));

/** For each kind: the paths of the engine's API, and the answers about an object `x`. */
const calls: Record<ObjectKind, { list: string; inspect: string; listed: unknown; inspected: unknown }> = {
  container: {
    list: '/containers/json',
    inspect: '/containers/x/json',
    ...answers([{ Id: 'x' }], { Id: 'x' }),
  },
  image: { list: '/images/json', inspect: '/images/x/json', ...answers([{ Id: 'x' }], { Id: 'x' }) },
  plugin: { list: '/plugins', inspect: '/plugins/x/json', ...answers([{ Id: 'x' }], { Id: 'x' }) },
  volume: {
    list: '/volumes',
    inspect: '/volumes/x',
    ...answers({ Volumes: [{ Name: 'x' }] }, { Name: 'x' }),
  },
  network: { list: '/networks', inspect: '/networks/x', ...answers([{ Id: 'x' }], { Id: 'x' }) },
  daemon: { list: '/info', inspect: '/info', ...answers({ ID: 'x' }, { ID: 'x' }) },
  service: { list: '/services', inspect: '/services/x', ...answers([{ ID: 'x' }], { ID: 'x' }) },
  node: { list: '/nodes', inspect: '/nodes/x', ...answers([{ ID: 'x' }], { ID: 'x' }) },
  secret: { list: '/secrets', inspect: '/secrets/x', ...answers([{ ID: 'x' }], { ID: 'x' }) },
  config: { list: '/configs', inspect: '/configs/x', ...answers([{ ID: 'x' }], { ID: 'x' }) },
};

function answers(listed: unknown, inspected: unknown) {
  return { listed, inspected };
}

let engine: FakeEngine;

beforeEach(async () => {
  engine = await startFakeEngine();
});

afterEach(async () => {
  await engine.close();
});

function answer(path: string, status: number, body: unknown): void {
  engine.handle('GET', path, (_request, response) => {
    response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
  });
}

const refuse = (path: string, status: number, message: string) => {
  answer(path, status, { message });
};

describe('objects of an engine', () => {
  it.each(objectKinds)('are listed and inspected: %s', async (kind) => {
    const { list, inspect, listed, inspected } = calls[kind];
    answer(list, 200, listed);
    answer(inspect, 200, inspected);
    const objects = createEngineObjects(engine.socketPath);
    expect(await objects.list(ctx, kind)).toEqual(['x']);
    expect(await objects.inspect(ctx, kind, 'x')).toEqual(inspected);
  });

  it('are an empty list if the engine answers null', async () => {
    answer('/volumes', 200, { Volumes: null, Warnings: null });
    expect(await createEngineObjects(engine.socketPath).list(ctx, 'volume')).toEqual([]);
  });

  it.each(objectKinds.filter((kind) => kind !== 'daemon'))(
    'are null when they are gone: %s',
    async (kind) => {
      refuse(calls[kind].inspect, 404, `no such ${kind}: x`);
      expect(await createEngineObjects(engine.socketPath).inspect(ctx, kind, 'x')).toBeNull();
    },
  );

  it('are null when another engine answers', async () => {
    answer('/info', 200, { ID: 'another' });
    expect(await createEngineObjects(engine.socketPath).inspect(ctx, 'daemon', 'x')).toBeNull();
  });

  it.each(swarmKinds)('of Swarm are an empty list if the engine is not a manager: %s', async (kind) => {
    const { list, inspect } = calls[kind];
    const objects = createEngineObjects(engine.socketPath);
    for (const text of [
      'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.',
      "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state.",
      'This node is not part of a swarm',
    ]) {
      for (const path of [list, inspect]) refuse(path, 503, text);
      expect(await objects.list(ctx, kind)).toEqual([]);
      expect(await objects.inspect(ctx, kind, 'x')).toBeNull();
    }
  });

  it.each([
    [{ LocalNodeState: 'inactive' }, 0],
    [{ LocalNodeState: 'active', ControlAvailable: false }, 0],
    [{ LocalNodeState: 'active', ControlAvailable: true }, 4],
    [{ LocalNodeState: 'locked' }, 4],
  ])('of Swarm are requested only from a manager, because others log an error: %j', async (Swarm, count) => {
    const asked = { info: 0, lists: 0 };
    engine.handle('GET', '/info', (_request, response) => {
      asked.info += 1;
      response.end(JSON.stringify({ Swarm }));
    });
    for (const kind of swarmKinds)
      engine.handle('GET', calls[kind].list, (_request, response) => {
        asked.lists += 1;
        response.end('[{"ID":"x"}]');
      });
    const objects = createEngineObjects(engine.socketPath);
    const listAll = async () => (await Promise.all(swarmKinds.map((kind) => objects.list(ctx, kind)))).flat();
    expect(await listAll()).toHaveLength(count);
    expect(asked).toEqual({ info: 1, lists: count });
    answer('/info', 200, { Swarm: { LocalNodeState: 'active', ControlAvailable: true } });
    expect(await listAll()).toHaveLength(4);
  });

  it('have the network of the last container in a chain of shared networks', async () => {
    const NetworkSettings = { Ports: { '80/tcp': [{ HostPort: '8080' }] } };
    answer('/containers/x/json', 200, { HostConfig: { NetworkMode: 'container:y' } });
    answer('/containers/y/json', 200, { HostConfig: { NetworkMode: 'container:z' } });
    answer('/containers/z/json', 200, { Name: '/vpn', NetworkSettings });
    expect(await createEngineObjects(engine.socketPath).inspect(ctx, 'container', 'x')).toMatchObject({
      NetworkOwner: { Name: '/vpn', NetworkSettings },
    });
  });

  it.each(swarmKinds)('of Swarm cause an error while it has no leader: %s', async (kind) => {
    const { list, inspect } = calls[kind];
    const text =
      "rpc error: code = Unknown desc = The swarm does not have a leader. It's possible that too few managers are online.";
    for (const path of [list, inspect]) refuse(path, 503, text);
    const objects = createEngineObjects(engine.socketPath);
    await expect(objects.list(ctx, kind)).rejects.toThrow(
      /list the objects of the kind .*does not have a leader/,
    );
    await expect(objects.inspect(ctx, kind, 'x')).rejects.toThrow(/inspect .* x: .*does not have a leader/);
  });

  it.each(otherKinds)('cause an error if the engine fails to read them: %s', async (kind) => {
    const { list, inspect } = calls[kind];
    for (const path of [list, inspect]) refuse(path, 500, 'the driver says: not a swarm manager');
    const objects = createEngineObjects(engine.socketPath);
    await expect(objects.list(ctx, kind)).rejects.toMatchObject({ code: 'internal' });
    await expect(objects.inspect(ctx, kind, 'x')).rejects.toMatchObject({ code: 'internal' });
  });

  it.each(objectKinds)('cause an error if the engine does not answer in time: %s', async (kind) => {
    const open = new Set<object>();
    for (const path of [calls[kind].list, calls[kind].inspect])
      engine.handle('GET', path, ({ socket }) => {
        open.add(socket);
        socket.on('close', () => open.delete(socket));
      });
    const objects = createEngineObjects(engine.socketPath, 50);
    for (const call of [objects.list(ctx, kind), objects.inspect(ctx, kind, 'x')])
      await expect(call).rejects.toMatchObject({
        code: 'unavailable',
        message: expect.stringContaining('does not answer') as string,
      });
    // The sockets are closed as well.
    await eventually(() => {
      expect(open.size).toBe(0);
    });
  });

  it('cause an error if there is no engine', async () => {
    await engine.stop();
    const objects = createEngineObjects(engine.socketPath);
    await expect(objects.list(ctx, 'container')).rejects.toMatchObject({ code: 'unavailable' });
    await expect(objects.inspect(ctx, 'container', 'x')).rejects.toMatchObject({ code: 'unavailable' });
  });
});

it.each([
  ['leaves out the labels of Compose if all come from the image', {}, false],
  ['keeps them if Compose has created the container', { 'com.docker.compose.oneoff': 'False' }, true],
])('the inspection of a container %s', async (_case, own, isKept) => {
  const inherited = { 'com.docker.compose.project': 'shop', 'com.docker.compose.oneoff': 'True' };
  const Labels = { ...inherited, SERVICE_NAME: 'web', ...own };
  engine.handle('GET', '/images/sha256:1/json', (_request, response) => {
    response.end(JSON.stringify({ Config: { Labels: { ...inherited, SERVICE_NAME: 'web' } } }));
  });
  engine.handle('GET', '/containers/x/json', (_request, response) => {
    response.end(JSON.stringify({ Image: 'sha256:1', Config: { Image: 'shop-web', Labels } }));
  });
  const inspected = await createEngineObjects(engine.socketPath).inspect(ctx, 'container', 'x');
  expect(inspected?.['Config']).toEqual({
    Image: 'shop-web',
    Labels: isKept ? Labels : { SERVICE_NAME: 'web' },
  });
});
