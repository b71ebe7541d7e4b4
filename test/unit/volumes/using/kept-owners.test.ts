/** With real directories. The engine's answers are those of Docker 20.10 and 28. */
import { chmodSync, chownSync, mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import { isEmptyDirectory, restoreOwner } from '../../../../src/dataplane/file-systems/data-directory.js';
import { AppError } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import { KeptOwners } from '../../../../src/volumes/using/kept-owners.js';
import { readyVolume } from '../../../fakes/volume.js';
import { stub } from '../../../support/stub.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const volume: VolumeRecord = { ...readyVolume, uid: 1000, given: ['uid', 'mode'] };
let data: string;
/** Times of the engine's events for mounts of containers; null: the engine does not answer. */
let events: number[] | null;
let owners: KeptOwners;

beforeEach(() => {
  data = mkdtempSync(join(tmpdir(), 'owner-'));
  change(1000, 0, 0o755);
  events = [];
  owners = new KeptOwners({
    paths: stub({ mountpoint: () => data }),
    fileSystems: stub({ isEmpty: isEmptyDirectory, restoreOwner }),
    engine: stub({
      mountsOf: (_ctx, _volume, sinceMs) =>
        events === null
          ? Promise.reject(new AppError('unavailable', 'no answer'))
          : Promise.resolve(events.filter((time) => time >= sinceMs).length),
    }),
  });
});

afterEach(() => {
  rmSync(data, { recursive: true });
});

function change(uid: number, gid: number, mode: number): void {
  chownSync(data, uid, gid);
  chmodSync(data, mode);
}

const shown = () => {
  const { uid, gid, mode } = statSync(data);
  return `${String(uid)}:${String(gid)} ${(mode & 0o7777).toString(8)}`;
};

/** What Docker does when it creates a container whose image has the directory. */
async function copyImage(during?: () => Promise<void>): Promise<void> {
  await owners.mounted(ctx, volume, 'copy');
  change(33, 33, 0o750);
  await during?.();
  await owners.unmounting(ctx, volume, 'copy');
}

/** A container, or `docker cp`. */
async function runContainer(id: string, inside: () => void): Promise<void> {
  await owners.mounted(ctx, volume, id);
  events?.push(Date.now());
  inside();
  await owners.unmounting(ctx, volume, id);
}

it('after Docker has copied the directory of an image, the values that the user gave are set again', async () => {
  await copyImage();
  expect(shown()).toBe('1000:33 755');
});

it('a container can change the owner and mode, also without files and with files that have old times', async () => {
  await runContainer('a', () => {
    change(999, 999, 0o700);
  });
  expect(shown()).toBe('999:999 700');
  mkdirSync(join(data, 'restored'));
  await copyImage(() => {
    change(999, 999, 0o700);
    return Promise.resolve();
  });
  expect(shown()).toBe('999:999 700');
});

it('a copy is recognized while other containers use or start to use the volume', async () => {
  await owners.mounted(ctx, volume, 'earlier');
  events?.push(Date.now() - 1);
  await copyImage(async () => {
    await owners.mounted(ctx, volume, 'later');
    events?.push(Date.now());
  });
  expect(shown()).toBe('1000:33 755');
});

it('nothing changes if the engine does not answer, or for a volume without these options', async () => {
  events = null;
  await copyImage();
  expect(shown()).toBe('33:33 750');
  events = [];
  writeFileSync(join(data, 'file'), '');
  await copyImage();
  expect(shown()).toBe('33:33 750');
});
