/** What a pool concludes from its copies. The tests set the clock. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { CopySpeeds } from '../../../../../src/dataplane/pools/file/copy-speeds.js';

let directory: string;
const start = () => new CopySpeeds(join(directory, 'speeds.json'));

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['Date'] });
  directory = mkdtempSync(join(tmpdir(), 'speeds-'));
});

afterEach(() => {
  vi.useRealTimers();
  rmSync(directory, { recursive: true });
});

async function copyOn(speeds: CopySpeeds, days: readonly number[], speed: number): Promise<void> {
  for (const day of days) {
    vi.setSystemTime(Date.UTC(2026, 2, day));
    await speeds.note('default', 10_000 * speed, 10_000);
  }
}

it('changes nothing after one slow night, also if it has the first copies, or a restart follows', async () => {
  const speeds = start();
  await copyOn(speeds, [1, 1, 1, 2, 2], 7000);
  expect(await speeds.of('default')).toEqual({ best: 200_000, usual: 200_000 });
  await copyOn(speeds, [2], 900_000);
  await copyOn(speeds, [2, 3, 3, 4], 7000);
  expect(await start().of('default')).toEqual({ best: 900_000, usual: 900_000 });
  expect(await start().of('other')).toEqual({ best: 200_000, usual: 200_000 });
});

it('learns that a disk is slow, but refuses nothing for that', async () => {
  const speeds = start();
  await copyOn(speeds, [1, 2, 3], 50_000);
  expect(await speeds.of('default')).toEqual({ best: 200_000, usual: 50_000 });
});

it('ignores a small copy, and a damaged file', async () => {
  writeFileSync(join(directory, 'speeds.json'), '[');
  const speeds = start();
  await speeds.note('default', 2 ** 20, 1);
  expect(await speeds.of('default')).toEqual({ best: 200_000, usual: 200_000 });
});
