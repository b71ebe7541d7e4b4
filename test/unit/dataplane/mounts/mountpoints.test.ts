import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import { makeMountpoint, removeLeftoverMountpoints } from '../../../../src/dataplane/mounts/mountpoints.js';

it('removes the mountpoints of removed volumes, unless they contain files', async () => {
  const root = mkdtempSync(join(tmpdir(), 'mountpoints-'));
  onTestFinished(() => {
    rmSync(root, { recursive: true });
  });
  const paths = createHostPaths('/', root);
  for (const id of ['exists', 'removed']) await makeMountpoint(paths.mountpoint(id));
  mkdirSync(join(root, 'written/data'), { recursive: true });
  writeFileSync(join(root, 'written/data/file'), '');
  await removeLeftoverMountpoints(paths, (id) => id !== 'exists');
  expect(readdirSync(root)).toEqual(['exists', 'written']);
  expect(readdirSync(join(root, 'exists'))).toEqual(['data']);
});
