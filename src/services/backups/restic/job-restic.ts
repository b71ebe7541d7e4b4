/** Implements the contract of restic with Debian's program, in jobs. */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { parseJson } from '../../../lib/json.js';
import {
  type Backup,
  DATA_PATH,
  INCOMPLETE_TAG,
  OWN_TAG,
  resticHostOf,
  SPARSE_LIST_FILE,
  tagsOf,
} from '../format.js';
import {
  MAX_SPARSE_LIST_BYTES,
  parseSparseFiles,
  type SparseFile,
  sparseFilesCommand,
  scanWrapper,
  withMostHoles,
} from './backup-files.js';
import { BackupOutput } from './backup-output.js';
import type { ResticCommand, ResticCommands } from './commands.js';
import { failureOf, isFailedRemoval, isFullAt, repositoryError } from './failures.js';
import { imageAccessOf } from './image.js';
import type { RepositoryLocks } from './locks.js';
import { parseDamagedIds, parseEntries, restoreStatus, sizesOf } from './messages.js';
import {
  type BackupEntry,
  type BackupRequest,
  type CheckRequest,
  type FileRequest,
  hasProblem,
  type ListOptions,
  NoRoomError,
  type Repository,
  RepositoryError,
  type Restic,
  type RestoreTotals,
  type ResticRestoreRequest,
} from './restic.js';
import type { RepositorySetup } from './setup.js';
import { SnapshotList } from './snapshot-list.js';

export interface ResticParts {
  readonly commands: ResticCommands;
  readonly locks: RepositoryLocks;
  readonly setup: RepositorySetup;
}

const READING = ['DAC_OVERRIDE'];
const WRITING = [...READING, 'CHOWN', 'FOWNER', 'FSETID', 'MKNOD', 'SETFCAP'];
/** A backup waits longer than the 30 minutes after which the lock of a dead host expires. */
const BACKUP_WAIT_MINUTES = 45;
const REMOVAL_WAIT_MINUTES = 10;
const MAX_LIST_BYTES = 48 << 20;
/** How many IDs one command lists, and how many of these commands may crash. Each takes about a second. */
const LIST_BATCH = 500;
const MAX_LIST_CRASHES = 50;
/** An append-only repository refuses each removal, so it gets only the first batch of many thousands. */
const FORGET_BATCH = 100;
/** How long a check of the repository's ID stays valid. Each check costs a job and 0.5 s of CPU time. */
const CHECKED_MS = 30_000;
const RESTORE_ROOT = '/target';

export class JobRestic implements Restic {
  readonly #parts: ResticParts;
  /** Repository name -> its record at the last check, and the time of that check by the monotonic clock. */
  readonly #checked = new Map<string, { readonly record: string; readonly at: number }>();

  constructor(parts: ResticParts) {
    this.#parts = parts;
  }

  async list(ctx: Ctx, repository: Repository, { isInUse = false }: ListOptions = {}): Promise<Backup[]> {
    const all = await (isInUse ? this.#list(ctx, repository, []) : this.listAll(ctx, repository));
    return all.filter(({ incomplete }) => incomplete === undefined);
  }

  listAll(ctx: Ctx, repository: Repository, ids: readonly string[] = []): Promise<Backup[]> {
    // Forces the check, because it fails within seconds if the server is down, and a user is waiting.
    this.#checked.delete(repository.name);
    return this.#list(ctx, repository, ids);
  }

  async #list(ctx: Ctx, repository: Repository, ids: readonly string[]): Promise<Backup[]> {
    await this.#rejectOther(ctx, repository);
    const list = new SnapshotList();
    try {
      await this.#readSnapshots(
        ctx,
        repository,
        list,
        ids.length > 0 ? ['--', ...ids] : [`--tag=${OWN_TAG}`],
      );
    } catch (reason) {
      if (ids.length > 0 || !hasProblem(reason, 'failed')) throw reason;
      return this.#listAroundCrashes(ctx, repository);
    }
    return list.backups();
  }

  /**
   * restic skips a snapshot that it cannot decrypt, but crashes on a file of less than 16 bytes. Halving the
   * IDs finds such files.
   */
  async #listAroundCrashes(ctx: Ctx, repository: Repository): Promise<Backup[]> {
    const command = { words: ['list', 'snapshots'] };
    const text = await this.#parts.commands.read(ctx, repository, command, MAX_LIST_BYTES);
    const list = new SnapshotList();
    let crashes = 0;
    const hasRead = (ids: readonly string[]) =>
      this.#readSnapshots(ctx, repository, list, ['--', ...ids]).then(
        () => true,
        (reason: unknown) => {
          crashes += 1;
          if (!hasProblem(reason, 'failed') || crashes > MAX_LIST_CRASHES) throw reason;
          return false;
        },
      );
    const read = async (ids: readonly string[]): Promise<void> => {
      if (ids.length <= LIST_BATCH && (await hasRead(ids))) return;
      if (ids.length <= 1) return;
      const half = Math.ceil(ids.length / 2);
      await read(ids.slice(0, half));
      await read(ids.slice(half));
    };
    await read(text.match(/^[0-9a-f]{64}$/gm) ?? []);
    return list.backups();
  }

  async #readSnapshots(
    ctx: Ctx,
    repository: Repository,
    list: SnapshotList,
    filter: readonly string[],
  ): Promise<void> {
    const { commands } = this.#parts;
    const onOutput = (chunk: Buffer) => {
      if (!list.add(chunk)) throw repositoryError(commands.attemptOn(repository), 'too many backups');
    };
    await commands.run(ctx, repository, { words: ['snapshots', '--json', ...filter], onOutput });
  }

  async backup(ctx: Ctx, repository: Repository, request: BackupRequest): Promise<Backup> {
    await this.#rejectOther(ctx, repository);
    const output = new BackupOutput(request);
    const command = { ...backupCommand(request), onLine: output.onLine, onErrorLine: output.onErrorLine };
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
    if (reason === null)
      return {
        ...request.identity,
        id: summary.snapshot_id,
        time: request.identity.takenAt ?? summary.backup_start,
        ...sizesOf(summary),
      };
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
      if (!(reason instanceof NoRoomError) || sparsest.length === sparse.length) throw reason;
      return this.#restoreWith(ctx, repository, request, sparse);
    }
  }

  async #listSparseFiles(
    ctx: Ctx,
    repository: Repository,
    { id, paths }: ResticRestoreRequest,
  ): Promise<SparseFile[]> {
    const request = { id, path: SPARSE_LIST_FILE, maxBytes: MAX_SPARSE_LIST_BYTES };
    const text = await this.readFile(ctx, repository, request).catch((reason: unknown) => {
      // Most backups have no list. And a restore from a damaged repository must still recover the intact
      // files.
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
    const command = restoreCommand(request);
    if (sparse.length > 0)
      await commands.run(ctx, repository, {
        ...command,
        ...sparseFilesCommand(request.id, sparse, `${RESTORE_ROOT}${DATA_PATH}`),
      });
    let restored: RestoreTotals = { fileCount: 0, sizeBytes: 0 };
    const onLine = (line: string) => {
      const { data } = restoreStatus.safeParse(parseJson(line));
      if (!data) return;
      const sizeBytes = data.bytes_restored + data.bytes_skipped;
      restored = { fileCount: data.files_restored + data.files_skipped, sizeBytes };
      request.onProgress?.(sizeBytes, Math.max(sizeBytes, data.total_bytes));
    };
    // restic would go on, and download all other files in vain.
    const onErrorLine = (line: string) => {
      if (isFullAt(RESTORE_ROOT, line)) throw new NoRoomError();
    };
    await commands.run(ctx, repository, { ...command, onLine, onErrorLine });
    return restored;
  }

  readFile(ctx: Ctx, repository: Repository, { id, maxBytes, path: file }: FileRequest): Promise<string> {
    return this.#parts.commands.read(ctx, repository, { words: ['dump', '--', id, file] }, maxBytes);
  }

  async listFiles(
    ctx: Ctx,
    repository: Repository,
    id: string,
    paths: readonly string[],
  ): Promise<BackupEntry[]> {
    if (paths.length === 0) return [];
    const command = { words: ['ls', '--json', '--', id, ...paths.map(pathInBackup)] };
    return parseEntries(await this.#parts.commands.read(ctx, repository, command, MAX_LIST_BYTES));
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
    for (let first = 0; first < ids.length; first += FORGET_BATCH) {
      const batch = ids.slice(first, first + FORGET_BATCH);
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
    const isMarked = await hasWorked(
      this.#parts.locks.run(ctx, repository, markCommand(id), REMOVAL_WAIT_MINUTES),
    );
    const isRemoved = await hasWorked(this.forget(ctx, repository, [id]));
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

  async #rejectOther(ctx: Ctx, repository: Repository): Promise<void> {
    const record = JSON.stringify(repository);
    const last = this.#checked.get(repository.name);
    if (last?.record === record && performance.now() - last.at < CHECKED_MS) return;
    if ((await this.#parts.setup.identify(ctx, repository)) !== repository.id)
      throw repositoryError(
        this.#parts.commands.attemptOn(repository),
        'missing',
        'another repository is there',
      );
    this.#checked.set(repository.name, { record, at: performance.now() });
  }

  #error(repository: Repository, detail: string): RepositoryError {
    return repositoryError(this.#parts.commands.attemptOn(repository), 'failed', detail);
  }
}

function pathInBackup(pathInVolume: string): string {
  return path.resolve(DATA_PATH, `.${path.resolve('/', pathInVolume)}`);
}

function backupCommand({ dataDirectory, files, identity, image, live }: BackupRequest): ResticCommand {
  const mounts =
    dataDirectory === undefined ? [] : [{ source: dataDirectory, target: DATA_PATH, isReadOnly: true }];
  const tops = [
    ...((image ?? dataDirectory ?? live) === undefined ? [] : [DATA_PATH]),
    ...files.map((file) => file.path.split('/', 2).join('/')),
  ];
  const tags = tagsOf(identity).map((tag) => `--tag=${tag}`);
  const excludes = (live?.excludes ?? []).map((pattern) => `--exclude=${pattern}`);
  const hasOwners = files.some(({ gid = 0, uid = 0 }) => uid !== 0 || gid !== 0);
  return {
    words: ['backup', '--json', `--host=${resticHostOf(identity)}`, ...tags, ...excludes, ...new Set(tops)],
    files,
    mounts: live ? [live.mount] : mounts,
    ...(image && imageAccessOf(image)),
    ...(tops.includes(DATA_PATH) && {
      keepsAttributes: true,
      wrapper: live ? [] : scanWrapper(files.length),
    }),
    capabilities: READING.concat(hasOwners ? 'CHOWN' : [], image ? 'MKNOD' : []),
  };
}

/** The marker's host `_incomplete` is not a valid volume name, so it cannot collide with a backup. */
function markCommand(id: string): ResticCommand {
  const tags = [OWN_TAG, `${INCOMPLETE_TAG}${id}`].map((tag) => `--tag=${tag}`);
  return {
    words: ['backup', '--json', '--host=_incomplete', ...tags, '/openebs'],
    files: [{ path: '/openebs/incomplete', content: `Snapshot ${id} lacks files.\n` }],
  };
}

/**
 * Restores `/data` itself, not only what is in it, so that the volume's root directory gets its owner and
 * mode back.
 */
function restoreCommand(request: ResticRestoreRequest): ResticCommand {
  const { dataDirectory, deletesOthers = false, guards, id, paths = ['/'], verifies = false } = request;
  if (paths.length === 0) throw new AppError('invalid_argument', 'a restore needs at least one path');
  const includes = paths.map((one) => `--include=${pathInBackup(one).replaceAll(/[\\[\]*?]/g, '\\$&')}`);
  const options = [
    `--target=${RESTORE_ROOT}`,
    `--delete=${String(deletesOthers)}`,
    `--verify=${String(verifies)}`,
  ];
  return {
    words: ['restore', '--json', '--sparse', '--overwrite=always', ...options, ...includes, '--', id],
    mounts: [{ source: dataDirectory, target: `${RESTORE_ROOT}${DATA_PATH}`, isReadOnly: false, ...guards }],
    keepsAttributes: true,
    capabilities: WRITING,
    avoidsCache: verifies,
  };
}
