import { existsSync } from 'node:fs';
import { tmpdir } from 'node:os';

/** For temporary files. A sync costs nothing in a file system that is in memory. */
export const MEMORY_DIRECTORY = existsSync('/dev/shm') ? '/dev/shm' : tmpdir();
