import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { createEngineClient as createClient } from '../../../src/cli/engine-client.js';
import { createEngine } from '../../../src/docker/engine.js';
import { apiPrefix } from '../../../src/docker/engine-api.js';
import { createLog } from '../../../src/log.js';
import { type FakeEngine, packedImage, roleSpec, startFakeEngine } from '../../fakes/engine-server.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let engine: FakeEngine;
let paths: string[];

beforeEach(async () => {
  engine = await startFakeEngine();
  paths = [];
  engine.handle('GET', '/containers/json', (_request, response, url) => {
    paths.push(url.pathname);
    response.end('[]');
  });
});

afterEach(() => engine.close());

it.each([
  ['1.41', '1.12', '/v1.41'], // Docker 20.10
  ['1.44', '1.24', '/v1.44'],
  ['1.53', '1.44', '/v1.44'], // Docker 29
  ['1.60', '1.50', '/v1.50'],
  ['2.1', '2.0', '/v2.0'],
  ['', '', ''],
  ['unknown', '1.50', ''],
])(
  'for an engine with the newest version %s and the oldest %s, paths begin with "%s"',
  (newest, oldest, prefix) => {
    expect(apiPrefix({ ApiVersion: newest, MinAPIVersion: oldest })).toBe(prefix);
  },
);

it('the plugin follows an engine that is upgraded and downgraded while it runs', async () => {
  const client = createEngine(engine.socketPath, packedImage);
  await client.ownContainers(ctx);
  engine.version = { ...engine.version, ApiVersion: '1.53', MinAPIVersion: '1.44' };
  await expect(client.ownContainers(ctx)).rejects.toThrow('too old');
  await Promise.all([client.ownContainers(ctx), client.ownContainers(ctx)]);
  engine.version = { ...engine.version, ApiVersion: '1.41', MinAPIVersion: '1.12' };
  await expect(client.ownContainers(ctx)).rejects.toThrow('too new');
  await client.ownContainers(ctx);
  expect(paths).toEqual(
    ['/v1.41', '/v1.44', '/v1.44', '/v1.41'].map((version) => `${version}/containers/json`),
  );
});

const MacAddress = '02:42:ac:11:65:43';

it.each([
  ['1.41', { MacAddress, NetworkingConfig: { EndpointsConfig: { back: { Aliases: ['db'] } } } }],
  ['1.53', { NetworkingConfig: { EndpointsConfig: { back: { Aliases: ['db'], MacAddress } } } }],
])(
  'a saved container goes back at the newest version, %s, with its MAC address',
  async (newest, expected) => {
    engine.version = { ...engine.version, ApiVersion: newest, MinAPIVersion: '1.24' };
    let body = '';
    engine.handle('POST', '/containers/create', (request, response, url) => {
      paths.push(url.pathname);
      request.on('data', (part: Buffer) => (body += part.toString()));
      request.on('end', () => response.writeHead(201).end('{"Id":"x"}'));
    });
    const HostConfig = { NetworkMode: 'back' };
    const spec = {
      HostConfig,
      MacAddress,
      NetworkingConfig: { EndpointsConfig: { back: { Aliases: ['db'] } } },
    };
    await createEngine(engine.socketPath, packedImage).create(ctx, 'containers', 'shop', spec);
    expect([paths, JSON.parse(body)]).toEqual([
      [`/v${newest}/containers/create`],
      { HostConfig, ...expected },
    ]);
  },
);

it('an image is read at the newest version, which says where it came from', async () => {
  engine.version = { ...engine.version, ApiVersion: '1.53', MinAPIVersion: '1.24' };
  const Identity = { Pull: [{ Repository: 'docker.io/library/postgres' }] };
  engine.handle('GET', '/images/postgres/json', (_request, response, url) => {
    response.end(JSON.stringify(url.pathname.startsWith('/v1.53/') ? { Identity } : {}));
  });
  const client = createEngine(engine.socketPath, packedImage);
  expect(await client.inspect(ctx, 'images', 'postgres')).toMatchObject({ Identity });
});

it('the command selects a version that the engine speaks', async () => {
  engine.version = { ...engine.version, ApiVersion: '1.53', MinAPIVersion: '1.44' };
  await createClient(`unix://${engine.socketPath}`).ask('/containers/json');
  expect(paths).toEqual(['/v1.44/containers/json']);
});

it('a container may open many files, but not more than the engine can allow', async () => {
  let body = '';
  engine.handle('POST', '/containers/create', (request, response) => {
    request.on('data', (part: Buffer) => (body += part.toString()));
    request.on('end', () => response.writeHead(201).end('{"Id":"x"}'));
  });
  engine.handle('POST', '/containers/x/start', (_request, response) => response.writeHead(204).end());
  engine.handle('POST', '/containers/role/start', (_request, response) => response.writeHead(204).end());
  await createEngine(engine.socketPath, packedImage).ensureContainer(ctx, roleSpec);
  const { HostConfig } = JSON.parse(body) as { HostConfig: { Ulimits: { Name: string; Hard: number }[] } };
  const limit = HostConfig.Ulimits.find(({ Name }) => Name === 'nofile')?.Hard ?? 0;
  expect(limit).toBeGreaterThan(1024);
  expect(limit).toBeLessThanOrEqual(65_536);
});
