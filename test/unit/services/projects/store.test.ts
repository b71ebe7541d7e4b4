import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { ProjectStore } from '../../../../src/services/projects/store.js';

it('writes files of one project that overlap in time', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'manifests-'));
  onTestFinished(() => {
    rmSync(directory, { recursive: true });
  });
  const files = new ProjectStore(directory);
  const state = { id: 'a'.repeat(32), lineage: 'a'.repeat(32), databases: {} };
  const write = async (times: number) => {
    for (let time = 0; time < times; time += 1) await files.saveState('shop', state);
  };
  await Promise.all([write(5), files.projects().then(() => write(5)), write(3)]);
  expect(await files.findState('shop')).toEqual(state);
});
