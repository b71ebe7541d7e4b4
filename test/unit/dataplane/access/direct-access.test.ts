import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, expect, it, vi } from 'vitest';
import { createDirectAccess } from '../../../../src/dataplane/access/direct-access.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import { rejectReplaced } from '../../../../src/dataplane/pools/file/identity.js';
import { backingDirectory, backingFile } from '../../../../src/dataplane/pools/file/layout.js';

afterEach(() => {
  vi.restoreAllMocks();
  syncBuiltinESMExports();
});

it('direct access searches for devices again if the first search has failed', async () => {
  const root = mkdtempSync(join(tmpdir(), 'direct-access-'));
  const access = createDirectAccess({
    mounter: {
      attach: vi.fn(),
      cutOff: vi.fn(),
      abandon: vi.fn(),
      growDevice: vi.fn(),
      renewTime: vi.fn(),
      fileOf: () => Promise.resolve({ identity: '', volumeId: '' }),
    },
    paths: createHostPaths(root, '/mnt'),
  });
  vi.spyOn(fs, 'readdir').mockRejectedValueOnce(new Error('EMFILE: too many open files'));
  syncBuiltinESMExports();
  await expect(access.list()).rejects.toThrow('EMFILE');
  expect(await access.list()).toEqual([]);
  rmSync(root, { recursive: true });
});

it('a backing file is not used while it is unknown whether it was replaced', async () => {
  const root = mkdtempSync(join(tmpdir(), 'direct-access-'));
  const paths = createHostPaths(root, '/mnt');
  const volume = { pool: 'default', volumeId: 'v111111111' };
  mkdirSync(paths.view(backingDirectory(paths, { pool: 'default', volumeId: 'v111111111' })), {
    recursive: true,
  });
  writeFileSync(paths.view(backingFile(paths, { pool: 'default', volumeId: 'v111111111' })), '');
  vi.spyOn(fs, 'readdir').mockRejectedValueOnce(new Error('EIO: i/o error'));
  syncBuiltinESMExports();
  await expect(rejectReplaced(paths, volume)).rejects.toThrow('EIO');
  await rejectReplaced(paths, volume);
  rmSync(root, { recursive: true });
});
