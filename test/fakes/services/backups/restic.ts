/**
 * restic and its repositories in memory. Several hosts of a test can share one. It passes
 * contract/services/backups/restic-contract.ts.
 */
import { createHash } from 'node:crypto';
import { matchesGlob } from 'node:path';
import { expect } from 'vitest';
import { type Backup, byTime } from '../../../../src/services/backups/format.js';
import {
  chooseRepository,
  type Repositories,
} from '../../../../src/services/backups/repositories/repositories.js';
import {
  type BackupEntry,
  type BackupRequest,
  type CheckRequest,
  type FileRequest,
  type FindRequest,
  type FoundFile,
  type Repository,
  RepositoryError,
  type Restic,
  type RestoreTotals,
  type ResticRestoreRequest,
  type SharedRequest,
  sharedSnapshotError,
} from '../../../../src/services/backups/restic/restic.js';
import { partIdOf, sharedPrefixOf } from '../../../../src/services/backups/restic/shared-snapshots.js';
import type { Ctx } from '../../../../src/context.js';
import { AppError } from '../../../../src/errors.js';
import { repositoryRecord } from '../../../../src/services/backups/repositories/repository-record.js';
import type { State } from '../../../../src/cluster/state/state.js';
import type { KnownVolumes } from '../../../../src/volumes/records/known-volumes.js';
import { eventually } from '../../../support/eventually.js';
import { backupKeys, knownRepositoryNames } from '../../../../src/services/backups/records.js';

/** The files of a volume: contents by paths that begin with `/`. */
export type FakeFiles = Readonly<Record<string, string>>;

/** A backup with its content. */
export interface StoredBackup {
  readonly repository: string;
  readonly backup: Backup;
  readonly data: FakeFiles;
  /** The files beside `/data`. */
  readonly files: FakeFiles;
}

const sha256 = (text: string) => createHash('sha256').update(text).digest('hex');
const isBelow = (path: string, top: string) => top === '/' || path === top || path.startsWith(`${top}/`);
const snapshotOf = (id: string) => sharedPrefixOf(id) ?? id;
const sizeOf = (files: FakeFiles) => Object.values(files).join('').length;

/** A pattern is a path with escapes, or a name with stars. */
function isExcluded(path: string, patterns: readonly string[]): boolean {
  return patterns.some((pattern) =>
    pattern.startsWith('/')
      ? isBelow(`/data${path}`, pattern.replaceAll(/\\(.)/g, '$1'))
      : path.split('/').some((name) => matchesGlob(name, pattern)),
  );
}

/** Returns the record of a repository. */
export function fakeRepository(name = 'main', fields: Partial<Repository> = {}): Repository {
  return {
    schema: 1,
    name,
    url: `/mnt/${name}`,
    password: `password-of-${name}`,
    credentials: {},
    id: sha256(name),
    rank: 0,
    node: 'node-1',
    createdAt: '2026-01-01T00:00:00.000Z',
    ...fields,
  };
}

/** Returns a reader of this list, which a test can change. */
export function fakeRepositories(all: readonly Repository[] = [fakeRepository()]): Repositories {
  return {
    known: () => all,
    list: () => Promise.resolve(all),
    get: (_ctx, name) => Promise.resolve().then(() => chooseRepository(all, name)),
  };
}

/**
 * Writes the record of a repository, so that the option `backup-repo` may name it. Resolves when the cache of
 * a host has it.
 */
export async function recordRepository(
  ctx: Ctx,
  state: State,
  records: KnownVolumes,
  name: string,
): Promise<void> {
  const value = repositoryRecord.encode(fakeRepository(name));
  await state.transact(ctx, { if: [], then: [{ put: backupKeys.repository(name), value }] });
  await eventually(() => {
    expect(knownRepositoryNames(records)).toContain(name);
  });
}

/** Keeps backups in a list. */
export class FakeRestic implements Restic {
  stored: StoredBackup[] = [];
  /** The name of each method that was called. */
  readonly calls: (keyof Restic)[] = [];
  /** The directories of the host that `backup` reads and `restore` writes. */
  readonly directories = new Map<string, FakeFiles>();
  /** Runs at the start of each call. It can wait, or throw a RepositoryError. */
  before: (method: keyof Restic, ctx: Ctx) => Promise<void> | void = () => undefined;
  /** Whether the last check has asked for a lock. */
  isLocked = false;
  /** The IDs of the backups that lack data. A check fails while the repository has one of them. */
  readonly damaged = new Set<string>();
  now: () => Date = () => new Date();
  #count = 0;

  async list(ctx: Ctx, { name }: Repository): Promise<Backup[]> {
    await this.#begin('list', ctx);
    return this.#backupsIn(name).filter(({ incomplete }) => incomplete === undefined);
  }

  async listAll(ctx: Ctx, { name }: Repository, ids: readonly string[] = []): Promise<Backup[]> {
    await this.#begin('listAll', ctx);
    return this.#backupsIn(name).filter(
      ({ id }) => ids.length === 0 || ids.some((one) => id.startsWith(one)),
    );
  }

  async typeOf(ctx: Ctx, repository: Repository, id: string): Promise<Backup['type'] | null> {
    return (await this.listAll(ctx, repository, [id])).find((one) => one.id === id)?.type ?? null;
  }

  async backup(ctx: Ctx, { name }: Repository, request: BackupRequest): Promise<Backup> {
    await this.#begin('backup', ctx);
    return this.#store(name, request, sha256(String(++this.#count)));
  }

  #store(name: string, request: BackupRequest, id: string): Backup {
    const found = this.directories.get(request.dataDirectory ?? request.live?.mount.source ?? '') ?? {};
    const excludes = request.live?.excludes ?? [];
    const data = Object.fromEntries(Object.entries(found).filter(([path]) => !isExcluded(path, excludes)));
    const files = Object.fromEntries(request.files.map(({ path, content }) => [path, String(content)]));
    const sizeBytes = sizeOf(data);
    const backup: Backup = {
      ...request.identity,
      id,
      time: request.identity.takenAt ?? this.now().toISOString(),
      sizeBytes,
      fileCount: Object.keys(data).length + request.files.length,
      addedBytes: sizeBytes,
    };
    request.onProgress?.(sizeBytes, sizeBytes);
    this.stored.push({ repository: name, backup, data, files });
    return backup;
  }

  async backupTogether(ctx: Ctx, repository: Repository, { parts }: SharedRequest): Promise<Backup[]> {
    await this.#begin('backupTogether', ctx);
    const snapshotId = sha256(String(++this.#count));
    return parts.map((part) => this.#store(repository.name, part, partIdOf(snapshotId, part.identity.name)));
  }

  async restore(ctx: Ctx, repository: Repository, request: ResticRestoreRequest): Promise<RestoreTotals> {
    await this.#begin('restore', ctx);
    const { dataDirectory, deletesOthers = false, id, paths = ['/'] } = request;
    if (paths.length === 0) throw new AppError('invalid_argument', 'a restore needs at least one path');
    const isChosen = ([path]: readonly [string, string]) => paths.some((top) => isBelow(path, top));
    const chosen = Object.fromEntries(Object.entries(this.#find(repository, id).data).filter(isChosen));
    const before = Object.entries(this.directories.get(dataDirectory) ?? {});
    const kept = before.filter((entry) => !deletesOthers || !isChosen(entry));
    this.directories.set(dataDirectory, { ...Object.fromEntries(kept), ...chosen });
    request.onProgress?.(sizeOf(chosen), sizeOf(chosen));
    return { fileCount: Object.keys(chosen).length, sizeBytes: sizeOf(chosen) };
  }

  async readFile(ctx: Ctx, repository: Repository, { id, maxBytes, path }: FileRequest): Promise<string> {
    await this.#begin('readFile', ctx);
    const text = this.#find(repository, id).files[path];
    if (text === undefined) throw new RepositoryError('failed', `the backup has no file ${path}`);
    if (Buffer.byteLength(text) > maxBytes) throw new RepositoryError('failed', `${path} is too large`);
    return text;
  }

  async listFiles(ctx: Ctx, one: Repository, id: string, paths: readonly string[]): Promise<BackupEntry[]> {
    await this.#begin('listFiles', ctx);
    const entries = new Map<string, BackupEntry>();
    const parentOf = (path: string) => path.slice(0, path.lastIndexOf('/'));
    for (const [path, content] of Object.entries(this.#find(one, id).data)) {
      entries.set(path, { path, type: 'file', sizeBytes: content.length });
      for (let above = parentOf(path); above !== ''; above = parentOf(above))
        entries.set(above, { path: above, type: 'dir', sizeBytes: 0 });
    }
    return [...entries.values()].filter(
      ({ path }) => paths.includes(path) || paths.includes(parentOf(path) || '/'),
    );
  }

  async find(ctx: Ctx, repository: Repository, { ids, paths }: FindRequest): Promise<FoundFile[]> {
    await this.#begin('find', ctx);
    return ids.flatMap((id) => {
      const { backup, data, files } = this.#find(repository, id);
      const all = [
        ...Object.entries(data).map(([path, text]) => [`/data${path}`, text] as const),
        ...Object.entries(files),
      ];
      return paths.flatMap((path) => {
        const [found, text = ''] = all.find(([one]) => isBelow(one, path)) ?? [];
        const entry =
          found === path ? { type: 'file', sizeBytes: text.length } : { type: 'dir', sizeBytes: 0 };
        return found === undefined ? [] : { id, path, ...entry, modifiedAt: backup.time };
      });
    });
  }

  async check(ctx: Ctx, repository: Repository, { locks }: CheckRequest): Promise<void> {
    this.isLocked = locks;
    await this.#begin('check', ctx);
    if (this.#damagedIn(repository).length > 0)
      throw new RepositoryError('damaged', `repository ${repository.name} is damaged`);
  }

  async repair(ctx: Ctx, repository: Repository): Promise<string[]> {
    await this.#begin('repair', ctx);
    return this.#damagedIn(repository).map(({ backup }) => snapshotOf(backup.id).slice(0, 8));
  }

  async invalidate(ctx: Ctx, _repository: Repository, id: string): Promise<boolean> {
    await this.#begin('invalidate', ctx);
    this.stored = this.stored.filter(({ backup }) => snapshotOf(backup.id) !== snapshotOf(id));
    return true;
  }

  async forget(ctx: Ctx, _repository: Repository, ids: readonly string[]): Promise<void> {
    await this.#begin('forget', ctx);
    const isNamed = ({ id: own }: Backup) =>
      ids.some((id) => own.startsWith(id) || snapshotOf(own).startsWith(id));
    const staying = this.stored.filter(({ backup }) => !isNamed(backup));
    const torn = this.stored.find(
      ({ backup }) =>
        isNamed(backup) && staying.some((one) => sharedPrefixOf(one.backup.id) === snapshotOf(backup.id)),
    );
    if (torn) throw sharedSnapshotError(torn.backup);
    this.stored = staying;
  }

  awaitUnlocked(ctx: Ctx, _repository?: Repository): Promise<void> {
    return this.#begin('awaitUnlocked', ctx);
  }

  prune(ctx: Ctx): Promise<void> {
    return this.#begin('prune', ctx);
  }

  async #begin(method: keyof Restic, ctx: Ctx): Promise<void> {
    this.calls.push(method);
    await this.before(method, ctx);
    ctx.signal.throwIfAborted();
  }

  #backupsIn(name: string): Backup[] {
    const found = this.stored.filter(({ repository }) => repository === name).map(({ backup }) => backup);
    return found.toSorted(byTime);
  }

  #damagedIn({ name }: Repository): StoredBackup[] {
    return this.stored.filter(({ backup, repository }) => repository === name && this.damaged.has(backup.id));
  }

  #find({ name }: Repository, id: string): StoredBackup {
    const found = this.stored.find(({ repository, backup }) => repository === name && backup.id === id);
    if (!found) throw new RepositoryError('failed', `repository ${name} has no backup ${id}`);
    return found;
  }
}
