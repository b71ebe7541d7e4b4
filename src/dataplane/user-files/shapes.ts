import { z } from 'zod';

const rights = z.object({ mode: z.int(), uid: z.int(), gid: z.int() });

export const savedFileShape = z.object({
  /** Absolute, as Compose names it. */
  path: z.string(),
  /** Without symbolic links. */
  realPath: z.string(),
  /** Null: the file does not exist. Compose would read it if it did. */
  copy: rights.extend({ base64: z.string(), directory: rights }).nullable(),
  /** The read-only mount that is this file, or a directory above it. */
  mount: z.string().optional(),
});
export type SavedFile = z.infer<typeof savedFileShape>;

/** Returns the content of a file; nothing if it has no copy. */
export function textOf(file: SavedFile | undefined): string {
  return Buffer.from(file?.copy?.base64 ?? '', 'base64').toString();
}
