import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Expiry, type Stay } from '../../../../src/volumes/trash/expiry.js';

const HOUR = 3_600_000;
const DAY = 24 * HOUR;

let directory: string;
let stay: Stay;

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['performance', 'Date'] });
  directory = mkdtempSync(join(tmpdir(), 'expiry-'));
  stay = { volumeId: 'v1', deletedAtMs: Date.now() };
});

afterEach(() => {
  vi.useRealTimers();
  rmSync(directory, { recursive: true });
});

/** Starts a new process that runs for a while. */
async function runFor(ms: number): Promise<Expiry> {
  const expiry = new Expiry(3 * DAY, join(directory, 'ages.json'));
  await expiry.track([stay]);
  vi.advanceTimersByTime(ms);
  await expiry.track([stay]);
  return expiry;
}

it('adds up the times in which the plugin has run', async () => {
  expect((await runFor(DAY)).leftMs(stay)).toBe(2 * DAY);
  vi.advanceTimersByTime(10 * DAY);
  expect((await runFor(DAY)).leftMs(stay)).toBe(DAY);
  expect((await runFor(DAY)).leftMs(stay)).toBe(0);
});

it.each([2, 10, 3000, -3000])('ignores a clock that is %i days ahead after a start', async (days) => {
  await runFor(DAY);
  vi.setSystemTime(Date.now() + days * DAY);
  expect((await runFor(DAY)).leftMs(stay)).toBe(DAY);
});

it('gives a volume that is removed again its whole time', async () => {
  const expiry = await runFor(2 * DAY);
  expect(expiry.leftMs({ ...stay, deletedAtMs: Date.now() })).toBe(3 * DAY);
});

it('begins again if its file is damaged, and removes the file when the trash is empty', async () => {
  await runFor(DAY);
  writeFileSync(join(directory, 'ages.json'), '{');
  const expiry = await runFor(DAY);
  expect(expiry.leftMs(stay)).toBe(2 * DAY);
  vi.advanceTimersByTime(HOUR);
  await expiry.track([]);
  expect(readdirSync(directory)).toEqual([]);
});
