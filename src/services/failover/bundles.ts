/** Keeps what other hosts have sent to this standby, in files that only root can read. */
import { mkdir, readdir, readFile, rm } from 'node:fs/promises';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { AppError } from '../../errors.js';
import { removeUnfinished, unlessMissing } from '../../lib/files.js';
import { Format } from '../../lib/formats/format.js';
import { writeJsonFile } from '../../lib/formats/json-file.js';
import { definitionShape } from '../projects/front.js';
import { failoverName, bundleVersion } from './failover-record.js';
import { titleOf } from './records.js';

export const standbyBundleShape = z.object({
  name: failoverName,
  version: bundleVersion,
  /** With the IDs that its images have on the standby. Its `project` is `name`. */
  definition: definitionShape,
  /** The tags that keep these images on the standby. */
  tags: z.array(z.string()),
  /**
   * Tar archives of small files and directories, and of the parents that the standby lacks. Parents come
   * first.
   */
  files: z.array(z.object({ path: z.string().startsWith('/'), base64: z.string() })),
  /**
   * The paths that a takeover has begun to write, until they are synced. It writes them again after a crash.
   */
  placed: z.array(z.string()).optional(),
});
/**
 * All that a standby needs to start a project. It contains secrets: it never goes into shared state or a log.
 */
export type StandbyBundle = z.infer<typeof standbyBundleShape>;
export const bundleFormat = new Format('standby bundle', standbyBundleShape);

const digestsShape = z.record(z.string(), z.string());
/** Path -> digest (archives.ts). */
export type Digests = Readonly<z.infer<typeof digestsShape>>;
export const digestsFormat = new Format('file digests', z.object({ digests: digestsShape }));

export type BundleKey = Pick<StandbyBundle, 'name' | 'version'>;

/** Reads and writes the bundles. The caller saves one at a time. */
export class ReceivedBundles {
  readonly #directory: string;

  constructor(directory: string) {
    this.#directory = directory;
  }

  async list(): Promise<BundleKey[]> {
    const files = (await unlessMissing(readdir(this.#directory))) ?? [];
    return files.flatMap((file) => {
      const [, name, version] = /^(.+)@([0-9a-f]+)\.json$/.exec(file) ?? [];
      return name === undefined || version === undefined ? [] : { name, version };
    });
  }

  /** Returns null if the bundle is missing or damaged. */
  async find(key: BundleKey): Promise<StandbyBundle | null> {
    const text = await unlessMissing(readFile(this.#fileOf(key), 'utf8'));
    return bundleFormat.decodeOrNull(text);
  }

  /** @throws `not_found` if the bundle is missing or damaged */
  async get(key: BundleKey): Promise<StandbyBundle> {
    const found = await this.find(key);
    if (found) return found;
    throw new AppError(
      'not_found',
      `the configuration of ${titleOf(key.name)} in /var/lib/openebs/standby is missing or damaged: create its containers by hand`,
    );
  }

  /** Resolves when the bundle is on the disk. */
  async save(bundle: StandbyBundle): Promise<void> {
    await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    await writeJsonFile(this.#fileOf(bundle), bundleFormat, bundle);
  }

  delete(key: BundleKey): Promise<void> {
    return rm(this.#fileOf(key), { force: true });
  }

  /** Returns path -> digest of the files that a project had when it last ran on this host. */
  formerFiles(name: string): Promise<Digests> {
    return readDigests(this.#digestsOf(name, 'files'));
  }

  /**
   * Records the digests of a local project's files, so that a later failover to this host may overwrite them.
   */
  noteFiles(name: string, digests: Digests): Promise<void> {
    return writeDigests(this.#digestsOf(name, 'files'), digests);
  }

  /** Returns this host's own files that the last takeover has kept in place of those of the project. */
  keptFiles(name: string): Promise<Digests> {
    return readDigests(this.#digestsOf(name, 'kept'));
  }

  noteKeptFiles(name: string, digests: Digests): Promise<void> {
    return writeDigests(this.#digestsOf(name, 'kept'), digests);
  }

  /** Removes what a crash has left. Call it before the first `save`. */
  removeUnfinished(): Promise<void> {
    return removeUnfinished(this.#directory);
  }

  #digestsOf(name: string, kind: 'files' | 'kept'): string {
    return path.join(this.#directory, `${name}.${kind}.json`);
  }

  #fileOf({ name, version }: BundleKey): string {
    return path.join(this.#directory, `${name}@${version}.json`);
  }
}

async function readDigests(file: string): Promise<Digests> {
  const text = await unlessMissing(readFile(file, 'utf8'));
  return digestsFormat.decodeOrNull(text)?.digests ?? {};
}

async function writeDigests(file: string, digests: Digests): Promise<void> {
  if (isDeepStrictEqual(digests, await readDigests(file))) return;
  await mkdir(path.dirname(file), { recursive: true, mode: 0o700 });
  await writeJsonFile(file, digestsFormat, { digests });
}
