/** Another host can craft a file system whose directory `data` is a link to a directory of this host. */
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readlinkSync,
  realpathSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { createFileSystems } from '../../../../src/dataplane/file-systems/file-systems.js';
import { stub } from '../../../support/stub.js';
import type { Mounter } from '../../../../src/dataplane/mounts/mounter.js';
import { attempt } from '../../../../src/lib/attempt.js';

let mountpoint: string;
// The cast: these tests mount nothing.
const fileSystems = createFileSystems(stub<Mounter>({ prefetch: () => Promise.resolve() }));

beforeEach(() => {
  mountpoint = realpathSync(mkdtempSync(join(tmpdir(), 'crafted-')));
});

afterEach(() => {
  rmSync(mountpoint, { recursive: true });
});

const openFiles = () =>
  readdirSync('/proc/self/fd').map((number) => attempt(() => readlinkSync(`/proc/self/fd/${number}`)));

it('jobs do not get such a link', async () => {
  symlinkSync(tmpdir(), join(mountpoint, 'data'));
  await expect(fileSystems.holdData(mountpoint)).rejects.toMatchObject({ code: 'conflict' });
});

it('the directory stays open for jobs until their end', async () => {
  const data = join(mountpoint, 'data');
  mkdirSync(data);
  const held = await fileSystems.holdData(mountpoint);
  expect(openFiles()).toContain(data);
  await held[Symbol.asyncDispose]();
  expect(openFiles()).not.toContain(data);
});

it('an entry stays open too, unless it is a link', async () => {
  const data = join(mountpoint, 'data');
  mkdirSync(join(data, 'directory'), { recursive: true });
  writeFileSync(join(data, 'file'), '');
  symlinkSync(tmpdir(), join(data, 'link'));
  await using _directory = await fileSystems.holdData(mountpoint, 'directory');
  await using _file = await fileSystems.holdData(mountpoint, 'file');
  await expect(fileSystems.holdData(mountpoint, 'link')).rejects.toMatchObject({ code: 'conflict' });
  // The order depends on which descriptors earlier test files have left free.
  const held = openFiles().filter((file) => file?.startsWith(data));
  expect(held.toSorted()).toEqual([join(data, 'directory'), join(data, 'file')]);
});
