/**
 * Says whether an operation may still change the data of a volume. Records cannot say that: a restore of
 * older ones brings back the operation long after containers have written to the volume. So each permit is a
 * file of this host.
 */
import { createHash } from 'node:crypto';
import { mkdir, stat } from 'node:fs/promises';
import path from 'node:path';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { removeDurably, syncPath, unlessMissing, writeFileAtomic } from '../../lib/files.js';
import type { Population } from './populator.js';

export class WritePermits {
  readonly #paths: HostPaths;

  constructor(paths: HostPaths) {
    this.#paths = paths;
  }

  async grant(population: Population): Promise<void> {
    const file = this.#fileOf(population);
    const directory = path.dirname(file);
    await mkdir(directory, { recursive: true, mode: 0o700 });
    await syncPath(path.dirname(directory));
    await writeFileAtomic(file, '');
  }

  async has(population: Population): Promise<boolean> {
    return (await unlessMissing(stat(this.#fileOf(population)))) !== null;
  }

  async revoke(population: Population): Promise<void> {
    if (await this.has(population)) await removeDurably(this.#fileOf(population));
  }

  /** Hashes the volume's name, which can be too long for a file name. */
  #fileOf({ operation, volume }: Population): string {
    const digest = createHash('sha256').update(volume).digest('hex').slice(0, 16);
    return this.#paths.view(path.join(this.#paths.populating, `${operation}-${digest}`));
  }
}
