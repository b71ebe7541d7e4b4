/** Restores the files of a Compose project, on this host or through the plugin on the one that has them. */
import type { AdminClient } from '../../../admin/client.js';
import type { SavedFile } from '../../../dataplane/user-files/shapes.js';
import { AppError } from '../../../errors.js';
import { localRules, realPathOf } from '../../../dataplane/user-files/open-path.js';
import {
  changedLinkError,
  readSavedFile,
  realNameOf,
  writeSavedFile,
} from '../../../dataplane/user-files/saved-files.js';

/** No snapshot has a larger file. */
const MAX_BYTES = 2 * 2 ** 20;
const WRITE_TIMEOUT_MS = 120_000;

/** Only to compare a file with its copy. Nothing is written where these lead. */
const ANY_LINK = localRules();

/** The files of a rollback. */
export interface FilesToRestore {
  readonly files: readonly SavedFile[];
  /** Real paths outside of the project's directory, to whose change the user has not agreed. */
  readonly forbidden: readonly string[];
}

export interface RestoredFiles {
  readonly changed: readonly string[];
  /** One line for each file that it could not restore. */
  readonly problems: readonly string[];
}

/**
 * Gives each file its former content, owner and mode, and deletes those that did not exist. It continues
 * after a failure.
 */
export function restoreFiles(request: FilesToRestore): Promise<RestoredFiles> {
  return restoreWith(request, {
    read: (file) => readSavedFile(file, MAX_BYTES, ANY_LINK),
    async write(saved) {
      // Compose would not read the file that this writes.
      const now = await (saved.copy === null ? realNameOf : realPathOf)(saved.path, ANY_LINK);
      if (now !== saved.realPath) throw changedLinkError(saved.realPath);
      await writeSavedFile(saved);
    },
  });
}

/** Like `restoreFiles`, on another host. */
export async function restoreFilesOn(home: AdminClient, request: FilesToRestore): Promise<RestoredFiles> {
  const source = { directory: '', files: [], envFiles: [] };
  const more = request.files.map((file) => file.path);
  const present = await home.post('/v1/projects/read-files', { source, mounted: [], more }, WRITE_TIMEOUT_MS);
  return restoreWith(request, {
    read: (file) => Promise.resolve(present.files.find((one) => one.path === file) ?? null),
    async write(file) {
      await home.post('/v1/projects/write-file', { file }, WRITE_TIMEOUT_MS);
    },
  });
}

interface FileAccess {
  /** Returns null for a file that it cannot compare. */
  read(file: string): Promise<SavedFile | null>;
  write(file: SavedFile): Promise<void>;
}

async function restoreWith({ files, forbidden }: FilesToRestore, access: FileAccess): Promise<RestoredFiles> {
  const changed: string[] = [];
  const problems: string[] = [];
  for (const file of files) {
    try {
      const now = await access.read(file.path);
      if (now !== null && now.copy?.base64 === file.copy?.base64) continue;
      if (forbidden.includes(file.realPath))
        throw new AppError(
          'conflict',
          `${file.realPath} has changed during the rollback: repeat the command`,
        );
      await access.write(file);
      changed.push(file.path);
    } catch (reason) {
      problems.push(`cannot restore ${file.path}: ${(reason as Error).message}`);
    }
  }
  return { changed, problems };
}
