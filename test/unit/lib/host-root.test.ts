import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { isEmptyOnHost, resolveLinks, syncOnHost } from '../../../src/lib/host-root.js';

let root: string;
const view = (hostPath: string) => join(root, hostPath);

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'host-root-'));
  mkdirSync(view('/disk/shop'), { recursive: true });
  symlinkSync('/disk', view('/srv'));
});

afterEach(() => {
  rmSync(root, { recursive: true });
});

it('follows an absolute link inside the other root, and ends in a loop of links', async () => {
  symlinkSync('/loop/further', view('/loop'));
  expect(await resolveLinks(root, '/srv/shop/missing')).toBe('/disk/shop/missing');
  expect(await resolveLinks(root, '/loop')).toMatch(/^\/loop/);
});

it('syncs a directory behind a link, and opens no FIFO or link in it', async () => {
  writeFileSync(view('/disk/shop/file'), 'text');
  symlinkSync('/nowhere', view('/disk/shop/link'));
  execFileSync('mkfifo', [view('/disk/shop/pipe')]);
  await syncOnHost(view, '/srv/shop');
  await expect(syncOnHost(view, '/srv/other')).rejects.toMatchObject({ code: 'ENOENT' });
});

it('a directory behind a link is empty only without an entry of any kind', async () => {
  mkdirSync(view('/disk/shop/data'));
  expect(await isEmptyOnHost(view, '/srv/shop/data')).toBe(true);
  symlinkSync('/nowhere', view('/disk/shop/data/.link'));
  expect(await isEmptyOnHost(view, '/srv/shop/data')).toBe(false);
  await expect(isEmptyOnHost(view, '/srv/other')).rejects.toMatchObject({ code: 'ENOENT' });
});
