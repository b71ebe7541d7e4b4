/** The copy of a project's directory skips holes, with the real program that finds them. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { afterAll, afterEach, beforeAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { merge } from '../../src/dataplane/user-files/merge.js';
import { openEntry } from '../../src/dataplane/user-files/open-path.js';
import { packTree, unpackTree } from '../../src/dataplane/user-files/tree-stream.js';
import { provideProgram } from '../support/sanitizers.js';

const MIB = 2 ** 20;
const programs = fs.mkdtempSync(join(tmpdir(), 'programs-'));
await provideProgram('openebs-mounter', programs);
const ignore = () => undefined;
let top: string;

beforeAll(() => {
  vi.stubEnv('PATH', `${programs}:${process.env['PATH'] ?? ''}`);
});

afterAll(() => {
  vi.unstubAllEnvs();
  fs.rmSync(programs, { recursive: true });
});

beforeEach(() => {
  top = fs.mkdtempSync(join(tmpdir(), 'holes-'));
  for (const name of ['from', 'to']) fs.mkdirSync(join(top, name));
});

afterEach(() => {
  fs.rmSync(top, { recursive: true });
});

/** Writes a file of 64 MiB, or up to its last data. */
function writeSparse(name: string, offsetsMib: readonly number[], bytes = 5000): void {
  const file = fs.openSync(join(top, name), 'w');
  fs.ftruncateSync(file, 64 * MIB);
  for (const offset of offsetsMib) fs.writeSync(file, 'x'.repeat(bytes), offset * MIB);
  fs.closeSync(file);
}

async function pack(skipsHoles: boolean): Promise<Buffer> {
  await using parent = await open(top);
  const from = (await openEntry(parent, 'from'))!;
  await using _from = from.handle;
  return await buffer(packTree(from, { skipped: [], skipsHoles, advance: ignore }, ignore));
}

async function unpack(stream: Buffer): Promise<void> {
  await using into = await open(join(top, 'to'));
  await unpackTree(Readable.from([stream]), into, ignore);
}

it('sends only the data of sparse files, and the copies are equal', async () => {
  writeSparse('from/empty', []);
  writeSparse('from/ends', [0, 64]);
  writeSparse('from/middle', [20, 20.5, 40], 300_000);
  fs.writeFileSync(join(top, 'from/note'), 'dense');
  const stream = await pack(true);
  expect(stream.length).toBeLessThan(2 * MIB);
  await unpack(stream);
  execFileSync('diff', ['-r', 'from', 'to'], { cwd: top });
  expect(fs.statSync(join(top, 'to/middle')).blocks * 512).toBeLessThan(MIB);
});

it('sends the whole file if the search for its data fails midway', async () => {
  const path = process.env['PATH'] ?? '';
  fs.writeFileSync(join(top, 'openebs-mounter'), '#!/bin/sh\necho 0 4096\nexit 1\n', { mode: 0o755 });
  vi.stubEnv('PATH', `${top}:${path}`);
  onTestFinished(() => {
    vi.stubEnv('PATH', path);
  });
  writeSparse('from/disk', [0, 20]);
  await unpack(await pack(true));
  execFileSync('diff', ['-r', 'from', 'to'], { cwd: top });
});

it('sends zeros to a host of an earlier version', async () => {
  writeSparse('from/disk', [20]);
  const stream = await pack(false);
  expect(stream.length).toBeGreaterThan(64 * MIB);
  expect(stream.toString('utf8', 0, 200)).toContain('"type":"file"');
});

it.each([0n, 2n ** 63n])('rejects the offset %i after data', async (offset) => {
  writeSparse('from/disk', [20]);
  const stream = await pack(true);
  // The size comes before the empty frame at the end.
  stream.writeBigUInt64BE(offset, stream.length - 12);
  await expect(unpack(stream)).rejects.toThrow('invalid offset');
});

it('compares only where one of two files has data', async () => {
  const offsets = { same: [[20], [20]], more: [[20, 40], [20]], less: [[20], [10, 20]] };
  for (const [name, [incoming = [], present = []]] of Object.entries(offsets)) {
    writeSparse(`from/${name}`, incoming);
    writeSparse(`to/${name}`, present);
  }
  await using from = await open(join(top, 'from'));
  await using to = await open(join(top, 'to'));
  const advance = vi.fn();
  expect((await merge(from, to, { advance })).different.toSorted()).toEqual(['less', 'more']);
  // It reports each MiB that it has read.
  expect(advance.mock.calls.length).toBeLessThan(20);
});
