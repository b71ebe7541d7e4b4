/** Follows what one `restic backup` prints, and says whether its snapshot is complete. */
import { parseJson } from '../../../lib/json.js';
import { incompleteError, isHealed, type UnreadFile, unreadFileOf } from './failures.js';
import {
  backupStatus,
  type ResticSummary,
  backupSummary,
  partsMessage,
  scanMessage,
  sparseListMessage,
} from './messages.js';
import type { BackupRequest, RepositoryError } from './restic.js';

export class BackupOutput {
  /** Set once restic has saved a snapshot. It also does that if it cannot read some files. */
  summary: ResticSummary | undefined;
  /** Only for a shared snapshot. */
  partTags: readonly string[] = [];
  /** The snapshot has the list of sparse files, which is no file of the user. */
  hasSparseList = false;
  readonly #request: Pick<BackupRequest, 'identity' | 'onProgress'>;
  #expectedFiles = 0;
  #firstUnread: UnreadFile | undefined;
  #hasHealed = false;

  constructor(request: Pick<BackupRequest, 'identity' | 'onProgress'>) {
    this.#request = request;
  }

  readonly onLine = (line: string): void => {
    const message = parseJson(line);
    const status = backupStatus.safeParse(message).data;
    if (status)
      this.#request.onProgress?.(status.bytes_done, Math.max(status.bytes_done, status.total_bytes));
    this.#expectedFiles = scanMessage.safeParse(message).data?.files ?? this.#expectedFiles;
    this.hasSparseList ||= sparseListMessage.safeParse(message).success;
    this.partTags = partsMessage.safeParse(message).data?.tags ?? this.partTags;
    this.summary ??= backupSummary.safeParse(message).data;
  };

  readonly onErrorLine = (line: string): void => {
    this.#hasHealed ||= isHealed(line);
    this.#firstUnread ??= unreadFileOf(line) ?? undefined;
  };

  /**
   * Returns why the saved snapshot does not count; null if it does.
   * @param failure null if restic has exited with 0
   */
  errorAfter(failure: RepositoryError | null): RepositoryError | null {
    if (failure !== null && failure.problem !== 'incomplete') return failure;
    const hasAllFiles = (this.summary?.total_files_processed ?? 0) >= this.#expectedFiles;
    const isHarmless = failure === null || (this.#hasHealed && this.#firstUnread === undefined);
    return hasAllFiles && isHarmless ? null : incompleteError(this.#request.identity.name, this.#firstUnread);
  }
}
