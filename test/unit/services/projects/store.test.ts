import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { manifestShape } from '../../../../src/services/projects/model/manifest.js';
import { ProjectStore } from '../../../../src/services/projects/store.js';

it('notices that somebody else has changed or removed a manifest that it has read', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'manifests-'));
  onTestFinished(() => {
    rmSync(directory, { recursive: true });
  });
  const [files, file] = [new ProjectStore(directory), join(directory, 'shop/snapshot-one.json')];
  const parse = vi.spyOn(manifestShape, 'parse');
  onTestFinished(() => {
    parse.mockRestore();
  });
  mkdirSync(dirname(file));
  for (const [index, text] of ['{', '{}'].entries()) {
    writeFileSync(file, text);
    for (let time = 0; time < 2; time += 1) expect((await files.list('shop')).damaged).toEqual(['one']);
    expect(parse).toHaveBeenCalledTimes(index + 1);
  }
  rmSync(file);
  expect((await files.list('shop')).damaged).toEqual([]);
});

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

it('tells the manifest of a newer version from a damaged one, which a user may remove', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'manifests-'));
  onTestFinished(() => {
    rmSync(directory, { recursive: true });
  });
  mkdirSync(join(directory, 'shop'));
  writeFileSync(join(directory, 'shop/snapshot-newer.json'), '{"schema":99}');
  writeFileSync(join(directory, 'shop/snapshot-damaged.json'), '{"schema":1}');
  const store = new ProjectStore(directory);
  await store.rejectIfNewer('shop', 'damaged');
  await expect(store.rejectIfNewer('shop', 'newer')).rejects.toThrow(
    'snapshot newer of project shop was written by a newer',
  );
});
