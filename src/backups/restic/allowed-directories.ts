/** Decides which directories of this host may be repositories. Any host can write the record of a repository, so its path is only a request. */
import { readFile } from 'node:fs/promises';
import { exists, unlessMissing, writeFileAtomic } from '../../lib/files.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { forShell } from '../../lib/text.js';
import type { Attempt } from './failures.js';
import { parseLocation } from './location.js';
import { RepositoryError } from './restic.js';

const NEVER = new AbortController().signal;

/** The directories that root on this host has named in a command. Its methods ignore the URLs of servers. */
export class AllowedDirectories {
  readonly #file: string;
  readonly #allowsAll: boolean;
  readonly #turns = new KeyedMutex();

  /**
   * @param file has one directory on each line. Users may edit it
   * @param allowsAll true with CLUSTER_API=on, which makes the other hosts root here anyway
   */
  constructor(file: string, allowsAll: boolean) {
    this.#file = file;
    this.#allowsAll = allowsAll;
  }

  /**
   * Creates the file unless it exists. Call it at each start, so that only the first one counts.
   * @param urls of the repositories that are known to come from root on this host
   */
  initialize(urls: readonly string[]): Promise<void> {
    return this.#turns.run('', NEVER, async () => {
      if (await exists(this.#file)) return;
      const directories = urls.map(parseLocation).filter((one) => one.kind === 'directory');
      await writeFileAtomic(this.#file, directories.map(({ path }) => `${path}\n`).join(''));
    });
  }

  /** Call it only with a URL from the admin socket, never with one from a record. */
  async allow(url: string): Promise<void> {
    const location = parseLocation(url);
    if (location.kind !== 'directory') return;
    await this.#turns.run('', NEVER, async () => {
      const allowed = await this.#read();
      if (allowed.includes(location.path)) return;
      await writeFileAtomic(this.#file, `${[...allowed, location.path].join('\n')}\n`);
    });
  }

  /** @throws RepositoryError `missing` with the remedy */
  async rejectUnlessAllowed({ host, repository: { name, url } }: Attempt): Promise<void> {
    const location = parseLocation(url);
    if (location.kind !== 'directory' || this.#allowsAll) return;
    if ((await this.#turns.run('', NEVER, () => this.#read())).includes(location.path)) return;
    const directory = forShell(location.path);
    throw new RepositoryError(
      'missing',
      `repository ${name} is the directory ${directory}, which root on host ${host} has not allowed: ` +
        `mount the same directory there, and run "docker openebs backup repo update ${name} --url ${directory}" on that host`,
    );
  }

  async #read(): Promise<string[]> {
    const text = (await unlessMissing(readFile(this.#file, 'utf8'))) ?? '';
    return text.split('\n').filter((line) => line !== '');
  }
}
