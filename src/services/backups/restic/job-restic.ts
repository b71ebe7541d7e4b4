/** Implements the contract of restic with Debian's program, in jobs. */
import type { Ctx } from '../../../context.js';
import { failPoint } from '../../../lib/fail-points.js';
import { parseJson } from '../../../lib/json.js';
import { isWithin, literalPattern } from '../../../lib/paths.js';
import { unlessAborted } from '../../../lib/sleep.js';
import { RecentMap } from '../../../lib/recent-map.js';
import { type Backup, OWN_FILES_PATH, OWN_TAG, SPARSE_LIST_FILE } from '../format.js';
import {
  MAX_SPARSE_LIST_BYTES,
  parseSparseFiles,
  type SparseFile,
  sparseFilesCommand,
  withMostHoles,
} from './backup-files.js';
import { BackupOutput } from './backup-output.js';
import type { ResticCommand, ResticCommands } from './commands.js';
import {
  backupCommand,
  dataPathsOf,
  type Located,
  markCommand,
  pathBelow,
  RESTORE_ROOT,
  restoreCommand,
  sharedCommand,
} from './data-commands.js';
import { failureOf, isFailedRemoval, isFullAt, repositoryError } from './failures.js';
import type { RepositoryLocks } from './locks.js';
import {
  parseDamagedIds,
  parseEntries,
  parseFound,
  type ResticSummary,
  restoreStatus,
  sizesOf,
} from './messages.js';
import { PartFiles } from './part-files.js';
import {
  type BackupEntry,
  type BackupRequest,
  type CheckRequest,
  type FileRequest,
  type FindRequest,
  type FoundFile,
  hasProblem,
  type ListOptions,
  NoRoomError,
  type Repository,
  RepositoryError,
  type Restic,
  type RestoreTotals,
  type ResticRestoreRequest,
  type SharedRequest,
  sharedSnapshotError,
  type TypeOptions,
} from './restic.js';
import type { RepositorySetup } from './setup.js';
import { originTagsOf, partsOf, pathInPart, sharedPrefixOf, sharedTagsOf } from './shared-snapshots.js';
import type { SnapshotList } from './snapshot-list.js';
import { LIST_BATCH, MAX_LIST_BYTES, SnapshotReader } from './snapshot-reader.js';

export interface ResticParts {
  readonly commands: ResticCommands;
  readonly locks: RepositoryLocks;
  readonly setup: RepositorySetup;
}

/** A backup waits longer than the 30 minutes after which the lock of a dead host expires. */
const BACKUP_WAIT_MINUTES = 45;
const REMOVAL_WAIT_MINUTES = 10;
/** An append-only repository refuses each removal, so it gets only the first batch of many thousands. */
const FORGET_BATCH = 100;
/** How long a check of the repository's ID stays valid. Each check costs a job. */
const CHECKED_MS = 30_000;
const MAX_LOCATED = 2000;

export class JobRestic implements Restic {
  readonly #parts: ResticParts;
  /** Repository name -> its record at the last check, and the time of that check by the monotonic clock. */
  readonly #checked = new Map<string, { readonly record: string; readonly at: number }>();
  readonly #checking = new Map<string, Promise<void>>();
  /** By the ID of a backup. That never changes, and a restore asks for each. */
  readonly #located = new RecentMap<string, Located>(MAX_LOCATED);
  readonly #partFiles: PartFiles;
  readonly #snapshots: SnapshotReader;

  constructor(parts: ResticParts) {
    this.#parts = parts;
    this.#partFiles = new PartFiles(parts.commands);
    this.#snapshots = new SnapshotReader(parts.commands);
  }

  async list(ctx: Ctx, repository: Repository, options?: ListOptions): Promise<Backup[]> {
    const all = await this.listAll(ctx, repository, [], options);
    return all.filter(({ incomplete }) => incomplete === undefined);
  }

  async listAll(
    ctx: Ctx,
    repository: Repository,
    ids: readonly string[] = [],
    { isInUse = false }: ListOptions = {},
  ): Promise<Backup[]> {
    // Forces the check, because it fails within seconds if the server is down, and a user is waiting.
    if (!isInUse) this.#checked.delete(repository.name);
    // Neither job writes, so they run side by side. The list counts only once the check has passed.
    const rejected = new AbortController();
    const checking = this.#rejectOther(ctx, repository).catch((reason: unknown) => {
      rejected.abort();
      throw reason;
    });
    const signal = AbortSignal.any([ctx.signal, rejected.signal]);
    const reading = this.#snapshots.readList({ ...ctx, signal }, repository, ids);
    await Promise.allSettled([checking, reading]);
    await checking;
    const list = await reading;
    const backups = list
      .backups()
      .filter(
        (one) =>
          ids.length === 0 ||
          ids.some((id) => one.id.startsWith(id) || list.snapshotIdOf(one).startsWith(id)),
      );
    this.#noteLocations(list, backups);
    return backups;
  }

  async typeOf(
    ctx: Ctx,
    repository: Repository,
    id: string,
    { isFresh }: TypeOptions,
  ): Promise<Backup['type'] | null> {
    await this.#rejectOther(ctx, repository);
    const known = isFresh ? undefined : this.#located.get(id)?.type;
    if (known !== undefined) return known;
    const list = await this.#snapshots.readList(ctx, repository, [id]);
    const backups = list.backups();
    this.#noteLocations(list, backups);
    return backups.find((one) => one.id === id)?.type ?? null;
  }

  async awaitUnlocked(ctx: Ctx, repository: Repository): Promise<void> {
    await this.#rejectOther(ctx, repository);
    await this.#parts.locks.run(ctx, repository, { words: ['cat', 'config'] }, BACKUP_WAIT_MINUTES);
  }

  async backup(ctx: Ctx, repository: Repository, request: BackupRequest): Promise<Backup> {
    const { identity } = request;
    const output = new BackupOutput(request);
    const summary = await this.#save(ctx, repository, backupCommand(request), output);
    return {
      ...identity,
      id: summary.snapshot_id,
      time: identity.takenAt ?? summary.backup_start,
      ...sizesOf(summary),
      fileCount: summary.total_files_processed - (output.hasSparseList ? 1 : 0),
    };
  }

  async backupTogether(ctx: Ctx, repository: Repository, request: SharedRequest): Promise<Backup[]> {
    const identity = request.parts[0]?.identity;
    if (identity === undefined) return [];
    const output = new BackupOutput({ identity, onProgress: request.onProgress });
    const summary = await this.#save(ctx, repository, sharedCommand(identity, request), output);
    const origins = originTagsOf(request.parts.map((part) => part.identity));
    const tags = [...sharedTagsOf(identity), ...origins, ...output.partTags];
    const parts = partsOf({ id: summary.snapshot_id, time: summary.backup_start, tags, ...sizesOf(summary) });
    if (parts.length === request.parts.length) return parts;
    throw this.#error(repository, 'the job has not counted the files of each part');
  }

  async #save(
    ctx: Ctx,
    repository: Repository,
    saving: ResticCommand,
    output: BackupOutput,
  ): Promise<ResticSummary> {
    await this.#rejectOther(ctx, repository);
    const command = { ...saving, onLine: output.onLine, onErrorLine: output.onErrorLine };
    const failure = await this.#parts.locks.run(ctx, repository, command, BACKUP_WAIT_MINUTES).then(
      () => null,
      (reason: unknown) => {
        if (output.summary === undefined || !(reason instanceof RepositoryError)) throw reason;
        return reason;
      },
    );
    const { summary } = output;
    if (!summary) throw this.#error(repository, 'restic has not named the backup that it made');
    const reason = output.errorAfter(failure);
    if (reason === null) return summary;
    await failPoint('after incomplete backup');
    if (await this.invalidate(ctx, repository, summary.snapshot_id)) throw reason;
    ctx.signal.throwIfAborted();
    const warning = `The incomplete backup ${summary.snapshot_id.slice(0, 8)} could not be removed: do not restore it`;
    throw new RepositoryError(reason.problem, `${reason.message}. ${warning}`);
  }

  async restore(ctx: Ctx, repository: Repository, request: ResticRestoreRequest): Promise<RestoreTotals> {
    const sparse = await this.#listSparseFiles(ctx, repository, request);
    const sparsest = withMostHoles(sparse);
    try {
      return await this.#restoreWith(ctx, repository, request, sparsest);
    } catch (reason) {
      const written = sparsest.filter(({ hasLongHoles }) => !hasLongHoles);
      if (!(reason instanceof NoRoomError) || written.length === sparse.length) throw reason;
      // restic also fills a small part of each long hole.
      const all = sparse.map((file) => ({ ...file, hasLongHoles: false }));
      return this.#restoreWith(ctx, repository, request, all);
    }
  }

  async #listSparseFiles(
    ctx: Ctx,
    repository: Repository,
    { id, paths }: ResticRestoreRequest,
  ): Promise<SparseFile[]> {
    if ((await this.#locate(ctx, repository, id)).hasNoSparseList) return [];
    const request = { id, path: SPARSE_LIST_FILE, maxBytes: MAX_SPARSE_LIST_BYTES };
    const text = await this.readFile(ctx, repository, request).catch((reason: unknown) => {
      // It may have no list. And a restore from a damaged repository must still recover the intact files.
      if (hasProblem(reason, 'failed', 'damaged')) return '';
      throw reason;
    });
    return parseSparseFiles(text, paths);
  }

  async #restoreWith(
    ctx: Ctx,
    repository: Repository,
    request: ResticRestoreRequest,
    sparse: readonly SparseFile[],
  ): Promise<RestoreTotals> {
    const { commands } = this.#parts;
    const located = await this.#locate(ctx, repository, request.id);
    const command = restoreCommand(request, located);
    if (sparse.length > 0)
      await commands.run(ctx, repository, {
        ...command,
        ...sparseFilesCommand(located.snapshotId, sparse, dataPathsOf(located)),
      });
    const paths = sparse
      .filter((one) => one.hasLongHoles)
      .map(({ hexPath }) => Buffer.from(hexPath, 'hex').toString());
    if (!request.verifies || paths.length === 0) return this.#download(ctx, repository, command, request);
    // restic would read the holes to verify these files. So they come first, and the second run skips them.
    const first = restoreCommand({ ...request, paths, verifies: false }, located);
    await this.#download(ctx, repository, { ...first, avoidsCache: true }, request);
    return this.#download(ctx, repository, restoreCommand(request, located, 'if-changed'), request);
  }

  async #download(
    ctx: Ctx,
    repository: Repository,
    command: ResticCommand,
    { onProgress }: ResticRestoreRequest,
  ): Promise<RestoreTotals> {
    let restored: RestoreTotals = { fileCount: 0, sizeBytes: 0 };
    const onLine = (line: string) => {
      const { data } = restoreStatus.safeParse(parseJson(line));
      if (!data) return;
      const sizeBytes = data.bytes_restored + data.bytes_skipped;
      restored = { fileCount: data.files_restored + data.files_skipped, sizeBytes };
      onProgress?.(sizeBytes, Math.max(sizeBytes, data.total_bytes));
    };
    // restic would go on, and download all other files in vain.
    const onErrorLine = (line: string) => {
      if (isFullAt(RESTORE_ROOT, line)) throw new NoRoomError();
    };
    await this.#parts.commands.run(ctx, repository, { ...command, onLine, onErrorLine });
    return restored;
  }

  async readFile(ctx: Ctx, repository: Repository, { id, maxBytes, path }: FileRequest): Promise<string> {
    const { part, snapshotId } = await this.#locate(ctx, repository, id);
    const there = part === undefined ? path : pathInPart(part, path);
    const isShared = part !== undefined && isWithin(path, OWN_FILES_PATH);
    const files = isShared ? await this.#partFiles.read(ctx, repository, snapshotId, part) : null;
    if (files === null)
      return this.#parts.commands.read(
        ctx,
        repository,
        { words: ['dump', '--', snapshotId, there] },
        maxBytes,
      );
    const content = files.get(there);
    if (content !== undefined && content.length <= maxBytes) return content.toString();
    throw this.#error(repository, `the file ${path} of backup ${id.slice(0, 8)} is missing or too large`);
  }

  async listFiles(
    ctx: Ctx,
    repository: Repository,
    id: string,
    paths: readonly string[],
  ): Promise<BackupEntry[]> {
    if (paths.length === 0) return [];
    const located = await this.#locate(ctx, repository, id);
    const [{ snapshotId }, { source: top }] = [located, dataPathsOf(located)];
    const command = { words: ['ls', '--json', '--', snapshotId, ...paths.map((one) => pathBelow(top, one))] };
    return parseEntries(await this.#parts.commands.read(ctx, repository, command, MAX_LIST_BYTES), top);
  }

  async find(ctx: Ctx, repository: Repository, { ids, paths }: FindRequest): Promise<FoundFile[]> {
    const found: FoundFile[] = [];
    for (let first = 0; first < ids.length; first += LIST_BATCH) {
      const batch = ids.slice(first, first + LIST_BATCH);
      const shared = await this.#snapshots.readShared(ctx, repository, batch);
      const parts = new Map(shared.backups().map((one) => [one.id, one]));
      const wanted = batch.flatMap((id) => {
        const part = parts.get(id);
        const snapshot = part ? shared.snapshotIdOf(part) : id;
        return paths.map((path) => ({
          id,
          path,
          snapshot,
          there: part ? pathInPart(part.name, path) : path,
        }));
      });
      const snapshots = new Set(wanted.map(({ snapshot }) => `--snapshot=${snapshot}`));
      const patterns = new Set(wanted.map(({ there }) => literalPattern(there)));
      const command = { words: ['find', '--json', ...snapshots, '--', ...patterns] };
      // restic also lists all that is below a directory.
      const all = parseFound(await this.#parts.commands.read(ctx, repository, command, MAX_LIST_BYTES));
      const byPlace = new Map(all.map((one) => [one.id + one.path, one]));
      for (const { id, path, snapshot, there } of wanted) {
        const file = byPlace.get(snapshot + there);
        if (file) found.push({ ...file, id, path });
      }
    }
    return found;
  }

  async check(ctx: Ctx, repository: Repository, request: CheckRequest): Promise<void> {
    const { locks, readsData, usesCache = false } = request;
    await this.#rejectOther(ctx, repository);
    const words = ['check', `--read-data=${String(readsData)}`, `--with-cache=${String(usesCache)}`];
    const command = { words, avoidsCache: !usesCache };
    if (locks) await this.#parts.locks.run(ctx, repository, command, BACKUP_WAIT_MINUTES);
    else await this.#parts.commands.run(ctx, repository, command);
  }

  async repair(ctx: Ctx, repository: Repository): Promise<string[]> {
    await this.#remove(ctx, repository, { words: ['repair', 'index'], avoidsCache: true });
    const command = { words: ['repair', 'snapshots', '--dry-run', `--tag=${OWN_TAG}`], avoidsCache: true };
    return parseDamagedIds(await this.#parts.commands.read(ctx, repository, command, MAX_LIST_BYTES));
  }

  async forget(ctx: Ctx, repository: Repository, ids: readonly string[]): Promise<void> {
    const shared = await this.#snapshots.readShared(ctx, repository, ids);
    const removed = new Set(ids);
    const staying = new Set(
      shared.backups().flatMap(({ id }) => (removed.has(id) ? [] : sharedPrefixOf(id))),
    );
    const torn = shared.backups().find(({ id }) => removed.has(id) && staying.has(sharedPrefixOf(id)));
    if (torn) throw sharedSnapshotError(torn);
    const own = ids.filter((id) => sharedPrefixOf(id) === null);
    const snapshots = [...new Set([...own, ...shared.backups().map((one) => shared.snapshotIdOf(one))])];
    for (let first = 0; first < snapshots.length; first += FORGET_BATCH) {
      const batch = snapshots.slice(first, first + FORGET_BATCH);
      await this.#remove(ctx, repository, { words: ['forget', '--', ...batch] });
    }
  }

  /**
   * Marks the backup before removing it, because a removal waits for all running backups and may be refused.
   */
  async invalidate(ctx: Ctx, repository: Repository, id: string): Promise<boolean> {
    const hasWorked = (work: Promise<unknown>) =>
      work.then(
        () => true,
        (err: unknown) => {
          ctx.log.warn({ backup: id, err }, 'cannot mark or remove an incomplete backup');
          return false;
        },
      );
    const { snapshotId } = await this.#locate(ctx, repository, id);
    const isMarked = await hasWorked(
      this.#parts.locks.run(ctx, repository, markCommand(snapshotId), REMOVAL_WAIT_MINUTES),
    );
    const isRemoved = await hasWorked(this.forget(ctx, repository, [snapshotId]));
    return isMarked || isRemoved;
  }

  prune(ctx: Ctx, repository: Repository): Promise<void> {
    return this.#remove(ctx, repository, { words: ['prune'] });
  }

  async #remove(ctx: Ctx, repository: Repository, command: ResticCommand): Promise<void> {
    const { commands, locks } = this.#parts;
    await this.#rejectOther(ctx, repository);
    const errors = await locks.run(ctx, repository, command, REMOVAL_WAIT_MINUTES);
    if (errors.some(isFailedRemoval)) throw failureOf(commands.attemptOn(repository), 0, errors);
  }

  async #locate(ctx: Ctx, repository: Repository, id: string): Promise<Located> {
    if (sharedPrefixOf(id) === null) return this.#located.get(id) ?? { snapshotId: id };
    if (!this.#located.has(id)) {
      const shared = await this.#snapshots.readShared(ctx, repository, [id]);
      this.#noteLocations(shared, shared.backups());
    }
    const located = this.#located.get(id);
    if (located) return located;
    throw this.#error(repository, `it has no backup ${id.slice(0, 8)}`);
  }

  /** Whoever has listed backups often reads one of them next, which then needs no job to find it. */
  #noteLocations(list: SnapshotList, backups: readonly Backup[]): void {
    for (const one of backups.slice(-MAX_LOCATED))
      this.#located.set(one.id, {
        snapshotId: list.snapshotIdOf(one),
        type: one.type,
        ...(sharedPrefixOf(one.id) !== null && { part: one.name }),
        hasNoSparseList: list.hasNoSparseList(one),
      });
  }

  /** Calls at the same time share one check. */
  async #rejectOther(ctx: Ctx, repository: Repository): Promise<void> {
    const record = JSON.stringify(repository);
    const isChecked = () => {
      const last = this.#checked.get(repository.name);
      return last?.record === record && performance.now() - last.at < CHECKED_MS;
    };
    // A check that fails is repeated, because its caller may only have been canceled.
    const running = this.#checking.get(record);
    if (running && !isChecked())
      await unlessAborted(
        running.catch(() => undefined),
        ctx.signal,
      );
    if (isChecked()) return;
    const checking = this.#parts.setup.identify(ctx, repository).then((id) => {
      if (id !== repository.id)
        throw repositoryError(
          this.#parts.commands.attemptOn(repository),
          'missing',
          'another repository is there',
        );
      this.#checked.set(repository.name, { record, at: performance.now() });
    });
    this.#checking.set(record, checking);
    await checking.finally(() => this.#checking.delete(record));
  }

  #error(repository: Repository, detail: string): RepositoryError {
    return repositoryError(this.#parts.commands.attemptOn(repository), 'failed', detail);
  }
}
