/** The options with which the dashboard stays up. */
import { mkdtemp, readFile, rm, stat, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { CommandContext } from '../../../../src/cli/command.js';
import { runDashboard, warningsOn } from '../../../../src/cli/dashboard/command.js';
import { idleTime, listenAddress, publicUrl } from '../../../../src/cli/dashboard/options.js';
import { readSecretFile } from '../../../../src/cli/dashboard/secret-file.js';
import { newSecret } from '../../../../src/lib/secrets.js';
import { stub } from '../../../support/stub.js';

async function newPath(): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'secret-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  return join(directory, 'secret');
}

it('creates a secret that only its owner can read, and keeps it', async () => {
  const file = await newPath();
  const secret = await readSecretFile(file);
  expect(await readFile(file, 'utf8')).toBe(`${secret}\n`);
  expect((await stat(file)).mode & 0o777).toBe(0o600);
  expect(await readSecretFile(file)).toBe(secret);
});

it.each([
  ['', 0o600, 'must have 32'],
  ['abcdefghijklmnop', 0o600, 'must have 32'],
  ['secret'.repeat(8), 0o600, 'must have 32'],
  [newSecret(), 0o640, 'other users'],
])('rejects a secret file: case %#', async (secret, mode, cause) => {
  const file = await newPath();
  await writeFile(file, secret, { mode });
  await expect(readSecretFile(file)).rejects.toThrow(cause);
});

it('rejects a link in place of the secret file', async () => {
  const [file, link] = [await newPath(), await newPath()];
  await readSecretFile(file);
  await symlink(file, link);
  await expect(readSecretFile(link)).rejects.toThrow('cannot use the secret file');
});

it.each([
  [876, 'https://example.com', []],
  [876, 'http://[::1]:80', []],
  [8765, 'http://localhost', ['any user of this host']],
  [876, 'http://web1:876', ['unencrypted']],
])('warns if others could learn a lasting secret: port %i, %s', (port, url, causes) => {
  const warnings = warningsOn({ secretFile: '/etc/secret', url: new URL(url) }, port);
  expect(warnings).toEqual(causes.map((cause): unknown => expect.stringContaining(cause)));
});

it('reads addresses, URLs and times', () => {
  expect(listenAddress.parse('8765')).toEqual({ address: '127.0.0.1', port: 8765 });
  expect(listenAddress.parse('[::1]:80')).toEqual({ address: '::1', port: 80 });
  for (const typed of ['web1:80', '1.2.3:80', '10.0.0.1', '0'])
    expect(listenAddress.parse(typed)).toBeUndefined();
  expect(publicUrl.parse('https://example.com/openebs')?.href).toBe('https://example.com/openebs/');
  for (const typed of ['example.com', 'https://me:pw@example.com'])
    expect(publicUrl.parse(typed)).toBeUndefined();
  expect(['never', '1m', '1s'].map((typed) => idleTime.parse(typed))).toEqual([Infinity, 60_000, undefined]);
});

it.each([
  [{ idle: Infinity }, 'needs --secret-file'],
  [{ url: new URL('https://example.com') }, 'needs --listen'],
  [{ listen: { address: '0.0.0.0', port: 80 } }, 'has no TLS'],
])('rejects %j', async (given, cause) => {
  const options = {
    idle: 60_000,
    listen: undefined,
    secretFile: undefined,
    url: undefined,
    service: false,
    ...given,
  };
  await expect(runDashboard({ names: [], options }, stub<CommandContext>({}))).rejects.toThrow(cause);
});
