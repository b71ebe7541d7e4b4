import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { createHostPaths, type HostPaths } from '../../../../src/dataplane/host-paths.js';
import type { HostMounts } from '../../../../src/dataplane/mounts/host-view.js';
import { HiddenFiles, type HiddenFilesDeps } from '../../../../src/dataplane/pools/file/hidden-files.js';
import { identifyBacking } from '../../../../src/dataplane/pools/file/identity.js';
import { backingDirectory, backingFile } from '../../../../src/dataplane/pools/file/layout.js';
import { AppError } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';
import { untilTrue } from '../../../support/eventually.js';

const replica = { pool: 'default', volumeId: 'v111111111' };
const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const fingerprint = vi.fn<HostMounts['fingerprint']>();
const findCover = vi.fn<HostMounts['findCover']>();
const findMovedImage = vi.fn<HiddenFilesDeps['findMovedImage']>();
let paths: HostPaths;
let openFile: string | undefined;
let table: Socket;

beforeEach(() => {
  paths = createHostPaths(mkdtempSync(join(tmpdir(), 'hidden-')), '/mnt');
  for (const directory of [paths.run, backingDirectory(paths, replica)])
    mkdirSync(paths.view(directory), { recursive: true });
  writeFileSync(paths.view(backingFile(paths, replica)), '');
  fingerprint.mockReset().mockResolvedValue('mounted');
  findCover.mockReset().mockResolvedValue(paths.pools);
  findMovedImage.mockReset().mockResolvedValue(null);
  [openFile, table] = ['1:1', new Socket()];
});

afterEach(() => {
  rmSync(paths.view('/'), { recursive: true });
});

function start(): HiddenFiles {
  return new HiddenFiles(ctx, {
    paths,
    hostMounts: { fingerprint, findCover, findTable: () => Promise.resolve('mountinfo') },
    watchMounts: () => Promise.resolve(table),
    findMovedImage,
    usedReplicas: () => [replica],
    findOpenFile: () => Promise.resolve(openFile),
  });
}

it('refuses the pool until the mount is gone, also after the containers and the plugin have stopped', async () => {
  await expect(start().rejectCovered('default')).rejects.toThrow(`Run "umount ${paths.pools}"`);
  openFile = undefined;
  const files = start();
  await expect(files.rejectCovered('default')).rejects.toMatchObject({ code: 'conflict' });
  await files.rejectCovered('other');
  fingerprint.mockResolvedValue('unmounted');
  findCover.mockResolvedValue(null);
  expect(await files.rejectCovered('default')).toBe('clear');
});

it('does not look below the mounts while the path leads to the open file', async () => {
  openFile = (await identifyBacking(paths, replica))!;
  expect(await start().find(replica)).toBeNull();
  expect(findCover).not.toHaveBeenCalled();
});

it('stops nobody if the mounts cannot be read, and searches again', async () => {
  const files = start();
  fingerprint.mockRejectedValueOnce(new Error('EMFILE'));
  expect(await files.rejectCovered('default')).toBe('unknown');
  findCover.mockRejectedValueOnce(new Error('ENOMEM')).mockRejectedValueOnce(new Error('ENOMEM'));
  expect(await files.find(replica)).toBeNull();
  expect(await files.rejectCovered('default')).toBe('unknown');
  await expect(files.rejectCovered('default')).rejects.toMatchObject({ code: 'conflict' });
});

it('reports a hidden file after a change of the mounts, without a check of its volume', async () => {
  const listener = vi.fn();
  start().watch(listener);
  await untilTrue(() => table.emit('data'));
  await vi.waitUntil(() => listener.mock.calls.length > 0, { timeout: 10_000 });
  expect(listener).toHaveBeenCalledWith('v111111111');
});

it('stops the writers of a pool whose image was moved, and refuses the pool until it is back', async () => {
  openFile = (await identifyBacking(paths, replica))!;
  const [files, listener] = [start(), vi.fn()];
  files.watch(listener);
  await files.checkImages();
  expect(listener).not.toHaveBeenCalled();

  findMovedImage.mockResolvedValue(new AppError('conflict', 'the image was moved'));
  await files.checkImages();
  expect(listener.mock.calls).toEqual([['v111111111']]);
  expect(await files.find(replica)).toEqual({ ...replica, identity: openFile, mountpoint: null });
  await expect(files.rejectCovered('default')).rejects.toThrow('the image was moved');

  findMovedImage.mockResolvedValue(null);
  expect(await files.rejectCovered('default')).toBe('clear');
  expect(await files.find(replica)).toBeNull();
});

it('stops nobody if the image cannot be checked', async () => {
  openFile = (await identifyBacking(paths, replica))!;
  findMovedImage.mockRejectedValue(new AppError('unavailable', 'the disk does not answer'));
  expect(await start().rejectCovered('default')).toBe('unknown');
  expect(await start().find(replica)).toBeNull();
});
