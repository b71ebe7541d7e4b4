import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { openEntry } from '../../../src/dataplane/user-files/open-path.js';
import { openDirectory } from '../../../src/dataplane/user-files/saved-files.js';
import { packTree, unpackTree } from '../../../src/dataplane/user-files/tree-stream.js';

const MIB = 2 ** 20;

it.each([8 * MIB, 8 * MIB + 1, 3 * MIB])('a sparse file of %i bytes keeps its holes', async (bytes) => {
  const top = fs.mkdtempSync(join(tmpdir(), 'tree-stream-'));
  onTestFinished(() => {
    fs.rmSync(top, { recursive: true });
  });
  const [file, copy] = [join(top, 'from/disk'), join(top, 'to/disk')];
  fs.mkdirSync(join(top, 'from'));
  const handle = fs.openSync(file, 'w');
  for (const offset of [5, 20_000, MIB - 10, 3 * MIB - 100]) fs.writeSync(handle, 'x'.repeat(5000), offset);
  fs.ftruncateSync(handle, bytes);
  fs.closeSync(handle);

  await using parent = await openDirectory(top);
  const from = (await openEntry(parent, 'from'))!;
  onTestFinished(() => from.handle.close());
  await using into = await openDirectory(join(top, 'to'));
  const ignore = () => undefined;
  await unpackTree(packTree(from, { skipped: [], skipsHoles: true, advance: ignore }, ignore), into, ignore);
  expect(fs.readFileSync(copy).equals(fs.readFileSync(file))).toBe(true);
  expect(fs.statSync(copy).blocks * 512).toBeLessThan(MIB / 8);
});
