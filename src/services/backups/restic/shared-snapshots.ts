/**
 * Several backups in one restic snapshot (../format.ts). Each start of restic needs a container and derives a
 * key, so a snapshot for each small place would make a backup cost by its mounts. Pure.
 *
 * INVARIANT: outside of this folder, each is a backup like any other, with an ID of its own. That ID has 160
 * bits of the snapshot's, so it cannot be forged either.
 */
import { createHash } from 'node:crypto';
import { type Backup, type BackupIdentity, identityOf, resticHostOf, tagsOf } from '../format.js';

/** What `restic snapshots` or `restic backup` says about a shared snapshot. */
export interface SharedSnapshot extends Pick<Backup, 'addedBytes' | 'id' | 'time'> {
  readonly tags: readonly string[];
}

/** The tags of a snapshot must stay small. */
export const MAX_PARTS = 100;

/** By the type of its parts: the value of a shared snapshot's tag `type`, which also begins its host. */
const PLURALS = { volume: 'volumes', directory: 'directories' };
const SHARING_TYPES = ['volume', 'directory'] as const;
/** BackupFiles.pm adds the numbers of files and bytes. */
const PART_TAG = /^part=([^/]+)\/([a-z+]*)\/(\d*)\/(\d+)\/(\d+)$/;
/** The tags in which the backups of one run differ. */
const OF_PART = {
  directory: /^(type|periods|sequence|part)=/,
  volume: /^(type|periods|sequence|part|lineage|source|origin)=/,
};
const PART_ID = /^[0-9a-f]{16}([0-9a-f]{40})da7ada7a$/;
const PREFIX_DIGITS = 40;

function typeOf({ type }: BackupIdentity): keyof typeof PLURALS {
  return type === 'volume' ? type : 'directory';
}

export function sharedHostOf(identity: BackupIdentity): string {
  return `${PLURALS[typeOf(identity)]}-${identity.project ?? ''}`;
}

/** Returns the tags that all parts have in common. */
export function sharedTagsOf(identity: BackupIdentity): string[] {
  const type = typeOf(identity);
  return [...tagsOf(identity).filter((tag) => !OF_PART[type].test(tag)), `type=${PLURALS[type]}`];
}

/** The directories of a project have one origin, but each volume has its own. */
export function originTagsOf(parts: readonly BackupIdentity[]): string[] {
  return parts
    .filter(({ type }) => type === 'volume')
    .map(({ lineage, name, source = '' }) => `origin=${name}/${lineage}/${source}`);
}

/** Returns the tag of one part, without its numbers. */
export function partTagOf({ name, periods = [], sequence }: BackupIdentity): string {
  return `part=${name}/${periods.join('+')}/${String(sequence ?? '')}`;
}

/** Returns where a shared snapshot has a path of one backup: `/data/NAME/a` for `/data/a`. */
export function pathInPart(name: string, path: string): string {
  return path.replace(/^\/[^/]+/, (top) => `${top}/${name}`);
}

/** Returns none for any other snapshot. restic knows only the sum of what they have added. */
export function partsOf({ addedBytes, id, tags, time }: SharedSnapshot): Backup[] {
  const type = SHARING_TYPES.find((one) => tags.includes(`type=${PLURALS[one]}`));
  if (type === undefined) return [];
  const read = tags.slice(0, 3 * MAX_PARTS);
  const common = read.filter((tag) => !OF_PART[type].test(tag));
  const parts = read.flatMap((tag) => {
    const [, name, periods = '', sequence = '', files, bytes] = PART_TAG.exec(tag) ?? [];
    if (name === undefined) return [];
    const position = periods === '' ? [] : [`periods=${periods}`, `sequence=${sequence}`];
    const [, lineage, source] = read.find((one) => one.startsWith(`origin=${name}/`))?.split('/') ?? [];
    const origin = lineage && source ? [`lineage=${lineage}`, `source=${source}`] : [];
    const identity = identityOf(resticHostOf({ type, name }), [
      ...common,
      `type=${type}`,
      ...position,
      ...origin,
    ]);
    // Each has its description besides its files.
    return identity ? { ...identity, sizeBytes: Number(bytes), fileCount: Number(files) + 1 } : [];
  });
  const totalBytes = parts.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  return parts.map((part) => ({
    ...part,
    id: partIdOf(id, part.name),
    time: part.takenAt ?? time,
    addedBytes: Math.round((addedBytes * part.sizeBytes) / Math.max(1, totalBytes)),
  }));
}

export function partIdOf(snapshotId: string, name: string): string {
  const own = createHash('sha256').update(`${snapshotId} ${name}`).digest('hex').slice(0, 16);
  return `${own}${snapshotId.slice(0, PREFIX_DIGITS)}da7ada7a`;
}

/** Returns the beginning of the ID of the shared snapshot that has this backup; null if it has its own. */
export function sharedPrefixOf(id: string): string | null {
  return PART_ID.exec(id)?.[1] ?? null;
}
