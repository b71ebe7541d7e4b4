/** Real loop devices. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { findOtherDevice } from '../../../../src/dataplane/pools/file/other-devices.js';

/** No other device of the machine has this size. */
const BYTES = 512 * (20_000 + (process.pid % 10_000));
const losetup = (...args: string[]) => execFileSync('losetup', args, { encoding: 'utf8' }).trim();

it('finds a device that somebody has used again for the backing file', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'devices-'));
  const attach = (name: string) => {
    writeFileSync(join(directory, name), '');
    truncateSync(join(directory, name), BYTES);
    return losetup('--find', '--show', join(directory, name));
  };
  let device = attach('other');
  onTestFinished(() => {
    losetup('--detach', device);
    rmSync(directory, { recursive: true });
  });
  const fileOf = (of: string) =>
    Promise.resolve({ identity: basename(losetup('--noheadings', '--output', 'BACK-FILE', of)) });
  const find = () => findOtherDevice({ fileOf }, { volumeId: 'v1', identity: 'data', bytes: BYTES }, true);

  expect(await find()).toBeNull();
  losetup('--detach', device);
  device = attach('data');
  expect(await find()).toBe(device);
});
