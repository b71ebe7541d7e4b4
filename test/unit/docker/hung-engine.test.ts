import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { createEngine, type Engine } from '../../../src/docker/engine.js';
import { createLog } from '../../../src/log.js';
import { packedImage } from '../../fakes/engine-server.js';
import { eventually } from '../../support/eventually.js';

let directory: string;
let server: Server;
const sockets = new Set<Socket>();

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), 'hung-'));
  server = createServer((socket) => {
    sockets.add(socket);
    socket.on('error', () => undefined).resume();
    socket.on('close', () => sockets.delete(socket));
  });
  await new Promise<void>((resolve) => server.listen(join(directory, 'docker.sock'), resolve));
});

afterEach(() => {
  for (const socket of sockets) socket.destroy();
  server.close();
  rmSync(directory, { recursive: true });
});

const calls: Record<string, (engine: Engine, ctx: Ctx) => Promise<unknown>> = {
  info: (engine, ctx) => engine.info(ctx),
  ensureImage: (engine, ctx) => engine.ensureImage(ctx),
  removeOlderImages: (engine, ctx) => engine.removeOlderImages(ctx),
  removeContainer: (engine, ctx) => engine.removeContainer(ctx, 'role', 0),
  userContainers: (engine, ctx) => engine.userContainers(ctx),
  volumeUsers: (engine, ctx) => engine.volumeUsers(ctx, 'db'),
  localVolumes: (engine, ctx) => engine.localVolumes(ctx),
  mountsOf: (engine, ctx) => engine.mountsOf(ctx, 'db', 0),
  stoppedContainers: (engine, ctx) => engine.stoppedContainers(ctx),
  containerState: (engine, ctx) => engine.containerState(ctx, 'app'),
  startContainer: (engine, ctx) => engine.startContainer(ctx, 'app'),
  ownContainers: (engine, ctx) => engine.ownContainers(ctx),
  findsDirectory: (engine, ctx) => engine.findsDirectory(ctx, '/somewhere'),
};

it.each(Object.keys(calls))(
  'closes the socket of %s if the engine does not answer and the caller cancels the call',
  async (name) => {
    const engine = createEngine(join(directory, 'docker.sock'), packedImage);
    const stopping = new AbortController();
    const ctx: Ctx = { log: createLog('silent'), signal: stopping.signal, requestId: 'test' };
    const calling = calls[name]?.(engine, ctx);
    await eventually(() => {
      expect(sockets.size).toBe(1);
    });
    stopping.abort();
    await expect(calling).rejects.toMatchObject({ code: 'canceled' });
    await eventually(() => {
      expect(sockets.size).toBe(0);
    });
  },
);

it('a call fails if the engine dies in the middle of its answer', async () => {
  server.on('connection', (socket: Socket) => {
    socket.once('data', () => {
      socket.write('HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 9000\r\n\r\n[{');
      setTimeout(() => socket.destroy(), 50);
    });
  });
  const engine = createEngine(join(directory, 'docker.sock'), packedImage);
  const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
  await expect(engine.volumeUsers(ctx, 'db')).rejects.toMatchObject({ code: 'unavailable' });
});

it('closes the socket of a ping that the engine does not answer within a second', async () => {
  const engine = createEngine(join(directory, 'docker.sock'), packedImage);
  const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
  expect(await engine.answers(ctx)).toBe(false);
  await eventually(() => {
    expect(sockets.size).toBe(0);
  });
});
