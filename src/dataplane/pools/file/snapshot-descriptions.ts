/**
 * Reads the files that describe snapshots. It remembers them, because each command lists all snapshots of a
 * volume several times.
 */
import { lstat, readFile } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import { Format } from '../../../lib/formats/format.js';
import { unlessMissing } from '../../../lib/files.js';
import { joinPaths } from '../../../lib/paths.js';
import { snapshotShape } from '../snapshots.js';

export const DESCRIPTION_FILE = 'snapshot.json';

const description = snapshotShape.extend({
  /** Differs from the name of the directory if somebody has copied or renamed that. */
  name: z.string().optional(),
  replacedGeneration: z.number().optional(),
});

type Description = z.infer<typeof description>;
export const descriptionFormat = new Format('snapshot description', description);

/** Returns the content of the file. It has only the fields of a description. */
export function encodeDescription(snapshot: Description): string {
  return descriptionFormat.encodeReadably(description.parse(snapshot));
}

interface Known {
  /** Changes whenever somebody writes or replaces the file. */
  readonly version: string;
  readonly content: Description | undefined;
}

/** Directory with the snapshots of a volume -> name of a snapshot -> its description. */
const known = new Map<string, Map<string, Known>>();

/**
 * Returns the description in the directory of a snapshot; undefined if it is missing or damaged. Reads it
 * only if it has changed.
 */
export async function readSnapshotDescription(directory: string): Promise<Description | undefined> {
  const file = joinPaths(directory, DESCRIPTION_FILE);
  const found = await unlessMissing(lstat(file));
  if (found === null) return undefined;
  const version = [found.dev, found.ino, found.size, found.ctimeMs].join(' ');
  const [parent, name] = [path.dirname(directory), path.basename(directory)];
  const earlier = known.get(parent)?.get(name);
  if (earlier?.version === version) return earlier.content;
  const text = await unlessMissing(readFile(file, 'utf8'));
  const content = descriptionFormat.decodeOrNull(text) ?? undefined;
  known.set(parent, (known.get(parent) ?? new Map<string, Known>()).set(name, { version, content }));
  return content;
}

/** Frees the memory for snapshots that the directory of a volume no longer has. */
export function forgetDescriptions(parent: string, remaining: ReadonlySet<string>): void {
  const descriptions = known.get(parent);
  for (const name of descriptions?.keys() ?? []) if (!remaining.has(name)) descriptions?.delete(name);
  if (descriptions?.size === 0) known.delete(parent);
}
