/** The failures of an engine. What it does otherwise is in campaign/undo/engine.test.ts. */
import { expect, it } from 'vitest';
import { HostFiles } from '../../../src/docker/host-files.js';
import type { HttpDockerClient } from '../../../src/docker/http-client.js';
import type { ContainerSpec } from '../../../src/docker/shapes.js';
import { writeTar } from '../../../src/docker/tar.js';
import { AppError } from '../../../src/errors.js';
import { MemoryEngine } from '../../fakes/memory-engine.js';
import { ctx } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

const refusal = (statusCode: number) => new AppError('internal', 'refused', { cause: { statusCode } });

function filesWith(readArchive: () => Promise<Buffer>) {
  const engine = Object.assign(new MemoryEngine(), {
    create: () => Promise.resolve(),
    readArchive,
    writeArchive: () => Promise.resolve(),
  });
  return { files: new HostFiles(engine, 'helper'), changes: engine.changes };
}

it('does not take a file that the engine could not read to its end', async () => {
  const header = writeTar([{ name: '.env', content: 'PASSWORD=secret' }]).subarray(0, 512);
  const { files } = filesWith(() => Promise.resolve(header));
  const error = {
    code: 'conflict',
    message: 'cannot read /srv/.env completely: let root on its host read it',
  };
  await expect(files.read(ctx, '/srv/.env')).rejects.toMatchObject(error);
});

it.each([
  ['conflict', 'refuses', refusal(500)],
  ['unavailable', 'has lost the helper in a prune', refusal(404)],
  ['unavailable', 'does not answer in time', new AppError('canceled', 'too late')],
])('throws %s and removes the helper if the engine %s', async (code, _what, reason) => {
  const { files, changes } = filesWith(() => Promise.reject(reason));
  await expect(files.read(ctx, '/srv/.env')).rejects.toMatchObject({ code });
  expect(changes).toEqual(['remove helper']);
});

it('asks for a name that no container can have created, so that the engine creates no container', async () => {
  const planted = new Set<string>();
  const create = (_ctx: unknown, _kind: string, _name: string, spec: ContainerSpec) => {
    const below = spec.HostConfig?.Mounts?.[1]?.Source ?? '';
    if (planted.has(below)) return Promise.resolve();
    planted.add(below);
    const cause = { statusCode: 400 };
    return Promise.reject(new AppError('internal', `bind source path does not exist: ${below}`, { cause }));
  };
  const files = new HostFiles(stub<HttpDockerClient>({ create }), 'helper');
  expect([await files.kindOf(ctx, '/data'), await files.kindOf(ctx, '/data')]).toEqual([
    'directory',
    'directory',
  ]);
});
