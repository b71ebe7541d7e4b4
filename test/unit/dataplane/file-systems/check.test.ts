import { chmodSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import { createExt4Tools } from '../../../../src/dataplane/file-systems/ext4.js';
import { createLog } from '../../../../src/log.js';
import { eventually } from '../../../support/eventually.js';

let directory: string;
const log = createLog('silent');
const within = (timeoutMs: number): Ctx => ({
  log,
  signal: AbortSignal.timeout(timeoutMs),
  requestId: 'test',
});

/** A fake e2fsck that notes each run, and ends with the exit code in the file `go` when that file exists. */
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'check-'));
  const script = `#!/bin/sh
echo run >> ${directory}/runs
while [ ! -e ${directory}/go ]; do sleep 0.05; done
exit $(cat ${directory}/go)
`;
  writeFileSync(join(directory, 'e2fsck'), script);
  chmodSync(join(directory, 'e2fsck'), 0o755);
  vi.stubEnv('PATH', `${directory}:${process.env['PATH'] ?? ''}`);
});

afterEach(() => {
  writeFileSync(join(directory, 'go'), '0');
  vi.unstubAllEnvs();
  rmSync(directory, { recursive: true });
});

const runs = (): number => readFileSync(join(directory, 'runs'), 'utf8').trim().split('\n').length;
/** A device whose file system was not unmounted cleanly. */
const dirty = { readHead: () => Promise.resolve(Buffer.alloc(4096)) };
const device = (): string => join(directory, 'e2fsck');

it('a file system check continues after its mount has timed out, and the next mount waits for that check', async () => {
  const { check } = createExt4Tools(dirty);
  await expect(check(within(300), device())).rejects.toThrow(/being checked.*continues in the background/s);
  await expect(check(within(300), device())).rejects.toThrow(/being checked/);
  const third = check(within(20_000), device());
  writeFileSync(join(directory, 'go'), '1');
  await third;
  expect(runs()).toBe(1);
  await check(within(20_000), device());
  expect(runs()).toBe(2);
});

it('all callers that wait for a file system check get an error if e2fsck cannot repair the damage', async () => {
  const { check } = createExt4Tools(dirty);
  const both = [check(within(20_000), device()), check(within(20_000), device())];
  const outcome = Promise.allSettled(both);
  await eventually(() => {
    expect(existsSync(join(directory, 'runs'))).toBe(true);
  });
  writeFileSync(join(directory, 'go'), '4');
  expect((await outcome).map(({ status }) => status)).toEqual(['rejected', 'rejected']);
  await expect(check(within(20_000), device())).rejects.toThrow(/beyond automatic repair/);
});
