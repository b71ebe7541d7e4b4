/** What the plugin does before its socket listens. campaign/hosts/slow-boot.test.ts shows the effect. */
import { globSync } from 'node:fs';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { build } from 'esbuild';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { readAcceptedSettings, saveAcceptedSettings } from '../../src/config/accepted-settings.js';

it('nothing that main.ts loads before it listens leads to a package', async () => {
  const { metafile } = await build({
    entryPoints: ['src/main.ts'],
    bundle: true,
    platform: 'node',
    format: 'esm',
    packages: 'external',
    metafile: true,
    write: false,
  });
  const loaded = new Set(['src/main.ts', ...globSync('src/services/*/index.ts')]);
  for (const file of loaded)
    for (const { kind, path } of metafile.inputs[file]?.imports ?? [])
      if (kind === 'import-statement') loaded.add(path);
  expect(loaded).toContain('src/lib/unix-server.ts');
  expect([...loaded].filter((name) => !/^(src\/|node:|<runtime>)/.test(name))).toEqual([]);
});

describe('accepted settings', () => {
  const env = { LOG_LEVEL: 'info', DOCKER_SOCKET: '' };
  const config = { dockerSocket: '/run/docker.sock', dataDirectory: '/mnt/disk', registersCommand: true };
  let folder: string;
  let file: string;

  beforeEach(async () => {
    folder = await mkdtemp(join(tmpdir(), 'accepted-'));
    file = join(folder, 'settings.json');
    await saveAcceptedSettings(file, env, config);
  });
  afterEach(() => rm(folder, { recursive: true }));

  it('apply to the same settings in any order', () => {
    expect(readAcceptedSettings(file, { DOCKER_SOCKET: '', LOG_LEVEL: 'info' })).toEqual(config);
  });

  it.for([{ ...env, LOG_LEVEL: 'loud' }, { ...env, CLUSTER: 'none' }, { LOG_LEVEL: 'info' }])(
    'do not apply to %j',
    (changed) => {
      expect(readAcceptedSettings(file, changed)).toBeNull();
    },
  );

  it.for([null, '', '{"env":', JSON.stringify({ env })])(
    'do not apply if the file is %j',
    async (content) => {
      await (content === null ? rm(file) : writeFile(file, content));
      expect(readAcceptedSettings(file, env)).toBeNull();
    },
  );
});
