import { type ServerResponse } from 'node:http';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { createEngine, type Engine } from '../../../src/docker/engine.js';
import { createLog } from '../../../src/log.js';
import {
  type FakeEngine,
  packedImage,
  roleSpec as spec,
  startFakeEngine,
} from '../../fakes/engine-server.js';
import { eventually } from '../../support/eventually.js';

const log = createLog('silent');
const ctx: Ctx = { log, signal: new AbortController().signal, requestId: 'test' };
let fake: FakeEngine;
/** Whether the engine has the container, and what it did, in order. */
let exists: boolean;
let did: string[];
/**
 * Creations that the engine has begun. Calling one of these functions finishes it, even if the client has
 * disconnected.
 */
let begun: (() => void)[];

function answer(response: ServerResponse, status: number, body: object): void {
  response.writeHead(status, { 'Content-Type': 'application/json' }).end(JSON.stringify(body));
}

beforeEach(async () => {
  fake = await startFakeEngine();
  exists = false;
  did = [];
  begun = [];
  fake.handle('GET', '/containers/json', (_request, response) => {
    answer(response, 200, []);
  });
  fake.handle('POST', '/containers/create', (_request, response) => {
    begun.push(() => {
      if (exists) {
        answer(response, 409, { message: 'the name is in use' });
        return;
      }
      exists = true;
      did.push('created');
      answer(response, 201, { Id: 'x' });
    });
  });
  fake.handle('GET', '/containers/role/json', (_request, response) => {
    if (exists) answer(response, 200, { State: { Running: true, Restarting: false } });
    else answer(response, 404, { message: 'no such container' });
  });
  fake.handle('POST', '/containers/role/start', (_request, response) => {
    did.push('started');
    response.writeHead(204).end();
  });
  fake.handle('GET', '/containers/role/top', (_request, response) => {
    answer(response, 200, { Titles: ['PID'], Processes: [['1']] });
  });
  fake.handle('DELETE', '/containers/role', (_request, response) => {
    did.push(exists ? 'removed' : 'nothing to remove');
    answer(response, exists ? 204 : 404, {});
    exists = false;
  });
});

afterEach(async () => {
  await fake.close();
});

const begins = (count: number) =>
  eventually(() => {
    expect(begun).toHaveLength(count);
  });

/** Returns how the container was created, or `running` if none was. */
async function ensureWith(engine: Engine): Promise<string> {
  let result = 'running';
  await engine.ensureContainer(ctx, spec, (how) => (result = how));
  return result;
}

/** Starts to create a container, and cancels the call before the engine has finished. */
async function abandonCreation(): Promise<Engine> {
  const engine = createEngine(fake.socketPath, packedImage);
  const leaving = new AbortController();
  const made = engine.ensureContainer({ ...ctx, signal: leaving.signal }, spec);
  await begins(1);
  leaving.abort();
  await expect(made).rejects.toMatchObject({ code: 'canceled' });
  return engine;
}

it('after a canceled creation, waits until the engine has created the container, then removes it', async () => {
  const engine = await abandonCreation();
  const removed = engine.removeContainer(ctx, 'role', 0);
  await new Promise((resolve) => setTimeout(resolve, 50));
  expect(did).toEqual([]);
  begun[0]?.();
  await removed;
  expect(did).toEqual(['created', 'removed']);
  expect(exists).toBe(false);
});

it('a second request for a container that is being created does not create another one', async () => {
  const engine = await abandonCreation();
  const second = ensureWith(engine);
  begun[0]?.();
  await begins(2);
  begun[1]?.();
  expect(await second).toBe('running');
  expect(did).toEqual(['created']);
});

it('waits while an earlier process is creating a container with the same name', async () => {
  const engine = createEngine(fake.socketPath, packedImage);
  let taken = true;
  fake.handle('POST', '/containers/create', (_request, response) => {
    if (taken) answer(response, 409, { message: 'the name is in use' });
    else answer(response, 201, { Id: 'x' });
    begun.push(() => undefined);
  });
  const made = ensureWith(engine);
  await begins(2);
  taken = false;
  expect(await made).toBe('created');
  expect(did).toEqual(['started']);
});

it('reports a new container even if the call is canceled while the engine starts it', async () => {
  const leaving = new AbortController();
  fake.handle('POST', '/containers/role/start', () => {
    leaving.abort();
  });
  const reported: string[] = [];
  const engine = createEngine(fake.socketPath, packedImage);
  const made = engine.ensureContainer({ ...ctx, signal: leaving.signal }, spec, (how) => reported.push(how));
  await begins(1);
  begun[0]?.();
  await expect(made).rejects.toMatchObject({ code: 'canceled' });
  expect(reported).toEqual(['created']);
});

it('a removal that times out while the container is being created is canceled and removes nothing', async () => {
  const engine = await abandonCreation();
  const hurried: Ctx = { ...ctx, signal: AbortSignal.timeout(50) };
  await expect(engine.removeContainer(hurried, 'role', 0)).rejects.toMatchObject({ code: 'canceled' });
  expect(did).toEqual([]);
});

it.each([
  ['container 0123abc is not running', 'replaced'],
  ['container is not running', 'replaced'],
  ['task 0123abc not found: not found', 'replaced'],
  ['ps: exec: "ps": executable file not found in $PATH', 'running'],
  ["Couldn't find PID field in ps output", 'running'],
  ['connection refused: unavailable', 'running'],
])(
  'if the engine cannot list the processes of a container ("%s"), the container is %s',
  async (message, expected) => {
    exists = true;
    fake.handle('GET', '/containers/role/top', (_request, response) => {
      answer(response, 500, { message });
    });
    const made = ensureWith(createEngine(fake.socketPath, packedImage));
    await begins(1);
    begun[0]?.();
    if (expected === 'replaced') {
      await begins(2);
      begun[1]?.();
    }
    expect(await made).toBe(expected);
    expect(did).toEqual(expected === 'replaced' ? ['removed', 'created', 'started'] : []);
  },
);
