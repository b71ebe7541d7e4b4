import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { isEmptyOnHost, resolveLinks } from '../../../src/lib/host-root.js';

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

it('goes from what a link names to its parent, as Linux does', async () => {
  mkdirSync(view('/disk/shop/a/b'), { recursive: true });
  symlinkSync('a/b', view('/disk/shop/deep'));
  symlinkSync('deep/../../file', view('/disk/shop/link'));
  expect(await resolveLinks(root, '/srv/shop/link')).toBe('/disk/shop/file');
});

it('a directory behind a link is empty only without an entry of any kind', async () => {
  mkdirSync(view('/disk/shop/data'));
  expect(await isEmptyOnHost(view, '/srv/shop/data')).toBe(true);
  symlinkSync('/nowhere', view('/disk/shop/data/.link'));
  expect(await isEmptyOnHost(view, '/srv/shop/data')).toBe(false);
  await expect(isEmptyOnHost(view, '/srv/other')).rejects.toMatchObject({ code: 'ENOENT' });
});
