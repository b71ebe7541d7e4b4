/** What this host remembers about its copies. Only root on this host makes one, so each is a file. */
import { mkdir, readdir } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import { removeDurably, unlessMissing } from '../../lib/files.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';

/** The containers, networks and local volumes of a copy have its ID in this label. */
export const COPY_LABEL = 'openebs.copy';
export const copyIdShape = z.string().regex(/^[0-9a-f]{8}$/);

const portShape = z.object({
  service: z.string(),
  /** In the container. */
  target: z.int(),
  /** On 127.0.0.1. */
  published: z.int(),
});
export type CopyPort = z.infer<typeof portShape>;

const copyShape = z.object({
  /** That of the lease of its command. The names of its volumes end with it, so no other volume has one. */
  id: copyIdShape,
  /** That of its Compose project. */
  name: z.string(),
  /** The project that it is a copy of. */
  original: z.string(),
  /** Which state it has, such as `snapshot daily-1`. */
  source: z.string(),
  /** RFC 3339. */
  createdAt: z.string(),
  /** Without symbolic links. */
  directory: z.string(),
  /** Its openebs volumes. */
  volumes: z.array(z.string()),
  /** A copy that an earlier version has made of a backup has this one of them mounted at `./restored`. */
  restored: z.string().optional(),
  /** For a backup: the pool with the directory of its data. */
  restoredIn: z.string().optional(),
  /** The volumes of the original that may have its temporary snapshot. */
  held: z.array(z.string()),
  ports: z.array(portShape),
  /** False: the plugin removes it when its lease ends. */
  isKept: z.boolean(),
});

/** A copy. It has no secrets. */
export type CopyRecord = z.infer<typeof copyShape>;
export const copyFormat = new Format('project copy', copyShape);

const SUFFIX = '.json';

export class CopyStore {
  readonly #directory: string;

  constructor(directory: string) {
    this.#directory = directory;
  }

  async names(): Promise<string[]> {
    const files = (await unlessMissing(readdir(this.#directory))) ?? [];
    return files.filter((file) => file.endsWith(SUFFIX)).map((file) => path.basename(file, SUFFIX));
  }

  /** Skips a damaged file, for which `find` has the remedy. */
  async all(): Promise<CopyRecord[]> {
    const found = await Promise.all((await this.names()).map((name) => this.find(name).catch(() => null)));
    return found.filter((one) => one !== null);
  }

  find(name: string): Promise<CopyRecord | null> {
    const damaged = `/var/lib/openebs/copies/${name}${SUFFIX} is damaged: delete it, and remove the containers, the volumes and the directory of copy ${name} yourself`;
    return readJsonFile(this.#fileOf(name), copyFormat, damaged);
  }

  async save(copy: CopyRecord): Promise<void> {
    await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    await writeJsonFile(this.#fileOf(copy.name), copyFormat, copy);
  }

  delete(name: string): Promise<void> {
    return removeDurably(this.#fileOf(name));
  }

  #fileOf(name: string): string {
    return path.join(this.#directory, name + SUFFIX);
  }
}
