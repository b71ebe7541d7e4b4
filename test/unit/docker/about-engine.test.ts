import { afterAll, beforeAll, expect, it } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { createEngine } from '../../../src/docker/engine.js';
import { createLog } from '../../../src/log.js';
import { type FakeEngine, startFakeEngine, packedImage } from '../../fakes/engine-server.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let engine: FakeEngine;

beforeAll(async () => {
  engine = await startFakeEngine();
  const answer = (path: string, body: object) => {
    engine.handle('GET', path, (_request, response) => {
      response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(body));
    });
  };
  answer('/info', {
    ID: 'engine-1',
    Name: 'web',
    Labels: ['disk=ssd', 'rack=a=1', 'spare'],
    DockerRootDir: '/d',
    OSType: 'linux',
    OperatingSystem: 'Debian',
    KernelVersion: '6.1',
    Driver: 'overlay2',
  });
  engine.version = { Version: '28.5.2', ApiVersion: '1.51', MinAPIVersion: '1.24', Arch: 'arm64' };
});

afterAll(() => engine.close());

it('the plugin reads from the engine the labels and facts that placement conditions use', async () => {
  expect(await createEngine(engine.socketPath, packedImage).info(ctx)).toMatchObject({
    labels: { disk: 'ssd', rack: 'a=1', spare: '' },
    facts: {
      architecture: 'arm64',
      operatingsystem: 'Debian',
      kernelversion: '6.1',
      storagedriver: 'overlay2',
    },
  });
});
