import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { createHostPaths } from '../../../../../src/dataplane/host-paths.js';
import { OpenUploads } from '../../../../../src/services/backups/making/open-uploads.js';

it('lists the open uploads of its operation alone, also one that format 2 has stored', async () => {
  const root = mkdtempSync(join(tmpdir(), 'uploads-'));
  onTestFinished(() => {
    rmSync(root, { recursive: true });
  });
  mkdirSync(join(root, 'var/lib/openebs/uploads'), { recursive: true });
  writeFileSync(join(root, 'var/lib/openebs/uploads/0a1b2c3d.json'), '{"upload":"ae375518d1150b6d"}');
  const own = new OpenUploads(createHostPaths(root, root), '0a1b2c3d');
  const other = new OpenUploads(createHostPaths(root, root), '0a1b2c3d4');
  const [ended, open, ofOther] = [await own.begin(), await own.begin(), await other.begin()];
  await own.end(ended);
  expect((await own.list()).toSorted()).toEqual([open, 'ae375518d1150b6d'].toSorted());
  await own.endAll();
  expect(await own.list()).toEqual([]);
  expect(await other.list()).toEqual([ofOther]);
});
