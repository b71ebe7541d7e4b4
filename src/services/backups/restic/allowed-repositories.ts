/**
 * Decides which directories of this host may be repositories, and which repositories get the files of its
 * projects. Any host can write the record of a repository, so its URL is only a request.
 */
import { readFile } from 'node:fs/promises';
import { AppError } from '../../../errors.js';
import { exists, unlessMissing, writeFileAtomic } from '../../../lib/files.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { forShell } from '../../../lib/text.js';
import type { RepositoryAttempt } from './failures.js';
import { parseLocation, publicUrlOf } from './location.js';
import { type Repository, RepositoryError } from './restic.js';

const NEVER = new AbortController().signal;

/** The repositories that root on this host has named in a command. */
export class AllowedRepositories {
  readonly #file: string;
  readonly #allowsAll: boolean;
  readonly #locks = new KeyedMutex();

  /**
   * @param file has one URL on each line. Users may edit it
   * @param allowsAll true with CLUSTER_API=on, which makes the other hosts root here anyway
   */
  constructor(file: string, allowsAll: boolean) {
    this.#file = file;
    this.#allowsAll = allowsAll;
  }

  /**
   * Creates the file unless it exists. Call it at each start; only the first call has an effect.
   * @param urls of the repositories that are known to come from root on this host
   */
  initialize(urls: readonly string[]): Promise<void> {
    return this.#locks.run('', NEVER, async () => {
      if (await exists(this.#file)) return;
      await writeFileAtomic(this.#file, urls.map((url) => `${lineOf(url)}\n`).join(''));
    });
  }

  /** Call it only with a URL from the admin socket, never with one from a record. */
  async allow(url: string): Promise<void> {
    const line = lineOf(url);
    await this.#locks.run('', NEVER, async () => {
      const allowed = await this.#read();
      if (allowed.includes(line)) return;
      await writeFileAtomic(this.#file, `${[...allowed, line].join('\n')}\n`);
    });
  }

  /**
   * Call it before any use of a repository. It restricts only directories, not servers.
   * @throws RepositoryError `missing` with the remedy
   */
  async rejectUnlessAllowed({ host, repository: { name, url } }: RepositoryAttempt): Promise<void> {
    const location = parseLocation(url);
    if (location.kind !== 'directory' || (await this.isAllowed(url))) return;
    const directory = forShell(location.path);
    throw new RepositoryError(
      'missing',
      `repository ${name} is the directory ${directory}, which root on host ${host} has not allowed: ` +
        `mount the same directory there, and run "docker openebs backup repo update ${name} --url ${directory}" on that host`,
    );
  }

  /**
   * Call it before files of this host go to a repository.
   * @param host the name of this host
   * @throws `conflict` with the remedy
   */
  async rejectForHostFiles(host: string, { name, url }: Pick<Repository, 'name' | 'url'>): Promise<void> {
    if (await this.isAllowed(url)) return;
    const isPublic = publicUrlOf(url) === url;
    const check = isPublic ? 'If its URL is yours' : 'If its URL in "docker openebs backup repo ls" is yours';
    throw new AppError(
      'conflict',
      `root on host ${host} has not allowed backups to repository ${name} yet. ` +
        `${check}, run on ${host}: "docker openebs backup repo update ${name} --url ${isPublic ? forShell(lineOf(url)) : 'URL'}"`,
    );
  }

  async isAllowed(url: string): Promise<boolean> {
    return this.#allowsAll || (await this.#locks.run('', NEVER, () => this.#read())).includes(lineOf(url));
  }

  async #read(): Promise<string[]> {
    const text = (await unlessMissing(readFile(this.#file, 'utf8'))) ?? '';
    return text.split('\n').filter((line) => line !== '');
  }
}

function lineOf(url: string): string {
  const location = parseLocation(url);
  return location.kind === 'directory' ? location.path : url;
}
