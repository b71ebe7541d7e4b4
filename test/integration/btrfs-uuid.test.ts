/** The new UUID of a copied btrfs, as the programs of btrfs see it. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { prepareClone } from '../../src/dataplane/file-systems/cloned.js';
import { execOk } from '../support/exec.js';

const directory = mkdtempSync(join(tmpdir(), 'btrfs-uuid-'));
const cloned = { fs: 'btrfs', growsToBytes: null, growsMounted: false } as const;

afterAll(() => {
  rmSync(directory, { recursive: true });
});

async function makeFile(name: string): Promise<string> {
  const file = join(directory, name);
  await execOk('truncate', ['-s', '128M', file]);
  return file;
}

it.each(['crc32c', 'xxhash', 'sha256', 'blake2'])(
  'leaves a btrfs with %s valid, also as the copy of a copy',
  async (checksum) => {
    const file = await makeFile(checksum);
    await execOk('mkfs.btrfs', ['-q', '--csum', checksum, file]);
    const uuid = () => execOk('blkid', ['-p', '-o', 'value', '-s', 'UUID', file]);
    const uuids = new Set([await uuid()]);
    for (let copy = 0; copy < 2; copy += 1) {
      await prepareClone(file, cloned);
      uuids.add(await uuid());
    }
    expect(uuids.size).toBe(3);
    await execOk('btrfs', ['check', '--readonly', file]);
  },
);

it('does not give a damaged superblock a valid checksum', async () => {
  await expect(prepareClone(await makeFile('blank'), cloned)).rejects.toThrow('no valid superblock');
});
