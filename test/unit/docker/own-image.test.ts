import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { createEngine, type Engine } from '../../../src/docker/engine.js';
import { readPackedImage } from '../../../src/docker/own-image.js';
import { createLog } from '../../../src/log.js';
import { type FakeEngine, roleSpec as spec, startFakeEngine } from '../../fakes/engine-server.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const reference = 'openebs/data-plane:2';
const entrypoint = ['/role'];

/** The image's `Config` in the output of `docker inspect` after an import. */
const config = {
  Entrypoint: entrypoint,
  Labels: { 'openebs.role': 'image' },
  Env: null,
  Cmd: null,
  User: '',
};
const idOf = (number: number) => `sha256:${String(number).padStart(64, '0')}`;
const [OURS, PLANTED] = [idOf(100), idOf(200)];

const directory = mkdtempSync(join(tmpdir(), 'image-'));
writeFileSync(join(directory, 'image.json'), JSON.stringify({ reference, layer: 'aa', entrypoint }));
writeFileSync(join(directory, 'image.tar.gz'), 'the files');
afterAll(() => {
  rmSync(directory, { recursive: true });
});

let fake: FakeEngine;
let engine: Engine;
let imports: number;
/** The images from which containers were created, in order. */
let used: string[];

interface Planted {
  readonly layers?: readonly string[];
  /** Overrides fields of the image's `Config`. Null: the image has no `Config`. */
  readonly defaults?: object | null;
}

/**
 * Adds an image with this ID to the engine, and gives it the name of the plugin's image, as `docker tag`
 * does.
 */
function addImage(id: string, { layers = ['sha256:aa'], defaults = {} }: Planted = {}): void {
  const Config = defaults && { ...config, ...defaults };
  const answer = JSON.stringify({ Id: id, RootFS: { Layers: layers }, Config });
  for (const name of [id, reference])
    fake.handle('GET', `/images/${name}/json`, (_request, response) => response.end(answer));
}

function removeImages(): void {
  for (const name of [reference, OURS, PLANTED, ...[1, 2, 3].map(idOf)])
    fake.handle('GET', `/images/${name}/json`, (_request, response) =>
      response.writeHead(404).end('{"message":"no such image"}'),
    );
}

beforeEach(async () => {
  fake = await startFakeEngine();
  [imports, used] = [0, []];
  removeImages();
  fake.handle('POST', '/images/create', (request, response) => {
    request.resume().on('end', () => {
      const id = idOf(++imports);
      addImage(id);
      response.end(`${JSON.stringify({ status: id })}\r\n`);
    });
  });
  engine = createEngine(fake.socketPath, await readPackedImage(directory));
});

afterEach(async () => {
  await fake.close();
});

/** The engine answers the creation of a container with these statuses, in order. */
function answerCreations(...statuses: number[]): void {
  fake.handle('POST', '/containers/create', (request, response) => {
    let body = '';
    request.setEncoding('utf8').on('data', (chunk: string) => (body += chunk));
    request.on('end', () => {
      used.push((JSON.parse(body) as { Image: string }).Image);
      const status = statuses.shift() ?? 500;
      if (status === 404) removeImages();
      response
        .writeHead(status, { 'Content-Type': 'application/json' })
        .end('{"Id":"x","message":"no such image"}');
    });
  });
  fake.handle('POST', '/containers/role/start', (_request, response) => response.writeHead(204).end());
}

describe("the image of the plugin's containers", () => {
  it('is used if the engine has it, even after its name was reused', async () => {
    addImage(OURS);
    await engine.ensureImage(ctx);
    addImage(PLANTED, { layers: ['sha256:bb'] });
    answerCreations(201);
    await engine.ensureContainer(ctx, spec);
    expect(imports).toBe(0);
    expect(used).toEqual([OURS]);
  });

  it('is imported once if it is missing, and again after it was removed', async () => {
    await Promise.all([engine.ensureImage(ctx), engine.ensureImage(ctx)]);
    expect(imports).toBe(1);
    removeImages();
    await engine.ensureImage(ctx);
    expect(imports).toBe(2);
  });

  it('is imported to its end if the caller gives up, who learns what it has waited for', async () => {
    const [caller, imported] = [new AbortController(), Promise.withResolvers<undefined>()];
    fake.handle('POST', '/images/create', (request, response) => {
      request.resume().on('end', () => {
        caller.abort();
      });
      void imported.promise.then(() => response.end(JSON.stringify({ status: idOf(1) })));
    });
    expect(engine.imageState()).toBe('unknown');
    await expect(engine.ensureImage({ ...ctx, signal: caller.signal })).rejects.toThrow('still importing');
    expect(engine.imageState()).toBe('importing');
    imported.resolve(undefined);
    await expect.poll(() => engine.imageState()).toBe('ready');
  });

  it.each<[string, Planted]>([
    ['no defaults', { defaults: null }],
    ['other files', { layers: ['sha256:bb'] }],
    ['more files', { layers: ['sha256:aa', 'sha256:bb'] }],
    ['another program', { defaults: { Entrypoint: ['/bin/sh'] } }],
    ['arguments', { defaults: { Cmd: ['x'] } }],
    ['variables', { defaults: { Env: ['PERL5OPT=-Mx'] } }],
    ['another path', { defaults: { Env: ['PATH=/dev/shm:/usr/bin'] } }],
    ['a health check', { defaults: { Healthcheck: { Test: ['CMD', 'x'] } } }],
    ['volumes', { defaults: { Volumes: { '/spec': {} } } }],
    ['another user', { defaults: { User: 'nobody' } }],
  ])('is not confused with an image of the same name that has %s', async (_what, planted) => {
    addImage(PLANTED, planted);
    answerCreations(201);
    await engine.ensureContainer(ctx, spec);
    expect(used).toEqual([idOf(1)]);
  });

  it('is imported again after it was removed before the container was created', async () => {
    addImage(OURS);
    answerCreations(404, 201);
    // Not `not_found`, which would mean that the volume does not exist.
    await expect(engine.ensureContainer(ctx, spec)).rejects.toMatchObject({ code: 'unavailable' });
    await engine.ensureContainer(ctx, spec);
    expect(used).toEqual([OURS, idOf(1)]);
  });
});

it('an engine that is too old gets no container', async () => {
  addImage(OURS);
  answerCreations(201);
  fake.version = { ...fake.version, Version: '19.03.15' };
  await expect(engine.ensureContainer(ctx, spec)).rejects.toThrow('19.03.15: volumes need 20.10 or newer');
  expect(used).toEqual([]);
});
