import { open, rm } from 'node:fs/promises';

const BLOCK = Buffer.alloc(4096, 1);
const MEASURE_MS = 1000;

/**
 * Returns how many times a second the disk of this file takes a write of 4 KiB with its sync. Deletes the
 * file.
 */
export async function measureDisk(file: string): Promise<number> {
  try {
    await using handle = await open(file, 'w', 0o600);
    const startMs = performance.now();
    let commits = 0;
    for (; performance.now() - startMs < MEASURE_MS; commits += 1) {
      await handle.write(BLOCK, 0, BLOCK.length, 0);
      await handle.datasync();
    }
    return Math.round((1000 * commits) / (performance.now() - startMs));
  } finally {
    await rm(file, { force: true });
  }
}
