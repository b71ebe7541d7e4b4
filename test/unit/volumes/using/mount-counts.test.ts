import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { createLog } from '../../../../src/log.js';
import { loadMountCounts } from '../../../../src/volumes/using/mount-counts.js';
import { eventually } from '../../../support/eventually.js';

const log = createLog('silent');
let directory: string;
let file: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'counts-'));
  file = join(directory, 'run', 'mounts.json');
});

afterEach(() => {
  rmSync(directory, { recursive: true });
});

describe('mount counts', () => {
  it('count each mount, also repeated ones with the same mount ID', async () => {
    const counts = await loadMountCounts(file, 'boot-1', log);
    await counts.add('v', 'a');
    await counts.add('v', 'a');
    await counts.add('v', 'b');
    expect(counts.total('v')).toBe(3);
    expect(await counts.drop('v', 'a')).toBe(true);
    expect(await counts.drop('v', 'unknown')).toBe(false);
    expect(counts.total('v')).toBe(2);
    await counts.drop('v', 'a');
    await counts.drop('v', 'b');
    expect(counts.total('v')).toBe(0);
    expect(counts.volumes()).toEqual([]);
  });

  it('survive a restart of the process, but not a reboot', async () => {
    const before = await loadMountCounts(file, 'boot-1', log);
    await Promise.all(['a', 'b', 'c'].map((id) => before.add('v', id)));
    expect((await loadMountCounts(file, 'boot-1', log)).total('v')).toBe(3);
    expect((await loadMountCounts(file, 'boot-2', log)).total('v')).toBe(0);
  });

  it('do not count a mount that cannot be saved, but count an unmount that cannot be saved', async () => {
    const counts = await loadMountCounts(file, 'boot-1', log);
    await counts.add('v', 'a');
    rmSync(join(directory, 'run'), { recursive: true });
    writeFileSync(join(directory, 'run'), 'a file in the way');
    await expect(counts.add('v', 'b')).rejects.toMatchObject({ code: 'unavailable' });
    await expect(counts.add('v', 'a')).rejects.toThrow('which counts the containers that use each volume');
    expect(counts.total('v')).toBe(1);
    expect(await counts.drop('v', 'a')).toBe(true);
    expect(counts.total('v')).toBe(0);
  });

  it('recreate their directory if it was deleted', async () => {
    const counts = await loadMountCounts(file, 'boot-1', log);
    rmSync(join(directory, 'run'), { recursive: true });
    await counts.add('v', 'a');
    expect((await loadMountCounts(file, 'boot-1', log)).total('v')).toBe(1);
  });

  it('distinguish mounts of this process from those of an earlier one', async () => {
    await (await loadMountCounts(file, 'boot-1', log)).add('v', 'a');
    const counts = await loadMountCounts(file, 'boot-1', log);
    expect(counts.originOf('v')).toBe('earlier process');
    await counts.add('v', 'a');
    expect(counts.originOf('v')).toBe('this process');
    expect(counts.total('v')).toBe(2);
    await counts.drop('v', 'a');
    expect(counts.originOf('v')).toBe('earlier process');
    expect(counts.total('v')).toBe(1);
  });

  it('forget mounts of an earlier process once the containers have mounts of this one', async () => {
    const earlier = await loadMountCounts(file, 'boot-1', log);
    for (const id of ['a', 'b']) await earlier.add('v', id);
    const counts = await loadMountCounts(file, 'boot-1', log);
    // The engine was killed, and mounts the same id again.
    await counts.add('v', 'a');
    expect(counts.total('v')).toBe(3);
    // Another container may be starting, which the engine does not list yet.
    counts.adopt('v', 2, false);
    expect(counts.total('v')).toBe(3);
    counts.adopt('v', 2);
    expect(counts.total('v')).toBe(2);
    await eventually(() => {
      expect(JSON.parse(readFileSync(file, 'utf8'))).toMatchObject({ volumes: { v: { '': 1, a: 1 } } });
    });
    await counts.drop('v', 'a');
    expect(JSON.parse(readFileSync(file, 'utf8'))).toMatchObject({ volumes: { v: { '': 1 } } });
    expect(counts.total('v')).toBe(1);
    expect(counts.originOf('v')).toBe('earlier process');
    expect(await counts.drop('v', 'b')).toBe(true);
    expect(counts.total('v')).toBe(0);
    expect(counts.volumes()).toEqual([]);
  });

  it('count containers without a mount id, and remove one for each unmount with an unknown id', async () => {
    const counts = await loadMountCounts(file, 'boot-1', log);
    await counts.add('v', 'a');
    counts.adopt('v', 3);
    expect(counts.total('v')).toBe(3);
    expect(counts.volumes()).toEqual(['v']);
    expect(await counts.drop('v', 'unknown')).toBe(true);
    await counts.drop('v', 'a');
    expect(counts.total('v')).toBe(1);
    expect(await counts.drop('v', 'unknown')).toBe(true);
    expect(await counts.drop('v', 'unknown')).toBe(false);
    expect(counts.total('v')).toBe(0);
    counts.adopt('v', 2);
    counts.adopt('v', 1);
    expect(counts.total('v')).toBe(1);
    await counts.clear('v');
    expect(counts.total('v')).toBe(0);
    expect(counts.volumes()).toEqual([]);
    expect((await loadMountCounts(file, 'boot-1', log)).total('v')).toBe(0);
  });

  it.each(['', '{', '{"bootId":"boot-1","volumes":{"v":{"a":-1}}}', 'null'])(
    'start empty if the file is damaged: %j',
    async (content) => {
      await (await loadMountCounts(file, 'boot-1', log)).add('v', 'a');
      writeFileSync(file, content);
      const counts = await loadMountCounts(file, 'boot-1', log);
      expect(counts.total('v')).toBe(0);
      await counts.add('v', 'b');
      expect(readFileSync(file, 'utf8')).toContain('"b":1');
    },
  );
});
