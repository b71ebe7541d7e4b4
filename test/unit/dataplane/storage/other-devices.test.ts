/** Real loop devices. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { findOtherDevice } from '../../../../src/dataplane/storage/other-devices.js';

/** No other device of the machine has this size. */
const BYTES = 512 * (20_000 + (process.pid % 10_000));
const losetup = (...args: string[]) => execFileSync('losetup', args, { encoding: 'utf8' }).trim();

it('asks once for the file of each use of a device, and again after a failure', async () => {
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
  const answers = [new Error('timeout'), 'other', 'data'];
  const fileOf = () => {
    const answer = answers.shift() ?? new Error('too many questions');
    return typeof answer === 'string' ? Promise.resolve({ identity: answer }) : Promise.reject(answer);
  };
  const find = () => findOtherDevice({ fileOf }, { volumeId: 'v1', identity: 'data', bytes: BYTES }, true);

  for (let round = 0; round < 3; round++) expect(await find()).toBeNull();
  expect(answers).toEqual(['data']);
  losetup('--detach', device);
  device = attach('data');
  for (let round = 0; round < 2; round++) expect(await find()).toBe(device);
});
