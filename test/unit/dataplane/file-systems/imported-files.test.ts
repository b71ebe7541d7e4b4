/** The files of an imported image move into the directory `data` exactly once. */
import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import {
  awaitsGathering,
  gatherImportedFiles,
} from '../../../../src/dataplane/file-systems/imported-files.js';
import { hookFailPoints } from '../../../../src/lib/fail-points.js';

let root: string;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'imported-'));
});

afterEach(() => {
  hookFailPoints(null);
  rmSync(root, { recursive: true });
});

function write(...files: string[]): void {
  for (const file of files) {
    mkdirSync(dirname(join(root, file)), { recursive: true });
    writeFileSync(join(root, file), '');
  }
}

const inData = () => readdirSync(join(root, 'data'), { recursive: true }).toSorted();

it.each([1, 2, 3])('finishes after an interruption at file %i', async (last) => {
  write('a', 'data/b', '.c', 'lost+found/d');
  let moved = 0;
  hookFailPoints(() => (++moved === last ? Promise.reject(new Error('killed')) : undefined));
  await expect(gatherImportedFiles(root)).rejects.toThrow('killed');
  expect(await awaitsGathering(root)).toBe(true);
  await gatherImportedFiles(root);
  expect(await awaitsGathering(root)).toBe(false);
  await gatherImportedFiles(root);
  expect(inData()).toEqual(['.c', 'a', 'data', 'data/b']);
});

it('does not move the files that an empty image gets later', async () => {
  await gatherImportedFiles(root);
  write('data/a');
  await gatherImportedFiles(root);
  expect(inData()).toEqual(['a']);
});

it('leaves a former volume as it is', async () => {
  write('.balloon', 'data/a');
  await gatherImportedFiles(root);
  expect(inData()).toEqual(['a']);
});

it('leaves a former volume as it is after its balloon was deleted', async () => {
  write('.balloon', 'data/a');
  await gatherImportedFiles(root);
  rmSync(join(root, '.balloon'));
  expect(await awaitsGathering(root)).toBe(false);
  await gatherImportedFiles(root);
  expect(inData()).toEqual(['a']);
});

it('follows no link out of the image', async () => {
  write('image/a', 'outside/b');
  symlinkSync(join(root, 'outside'), join(root, 'image/.openebs-importing'));
  await expect(gatherImportedFiles(join(root, 'image'))).rejects.toThrow('is not a directory');
  expect(readdirSync(join(root, 'outside'))).toEqual(['b']);
});
