/**
 * The mounts of a namespace: reads them, finds the disk that a path is on, and compares that with another
 * namespace.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { readKernelFile } from './kernel-files.js';
import { reusingLast } from './shared-calls.js';

/** One line of /proc/self/mountinfo (proc(5)). */
export interface MountEntry {
  readonly id: string;
  readonly parent: string;
  /** `major:minor` of the file system. */
  readonly device: string;
  /** The directory within the file system that is mounted; `/` for the whole file system. */
  readonly root: string;
  readonly mountpoint: string;
  /** Whether this mount is read-only. `superOptions` tells whether the file system is. */
  readonly isReadOnly: boolean;
  /** Optional fields: `shared:N`, `master:N`. */
  readonly propagation: readonly string[];
  readonly type: string;
  readonly source: string;
  readonly superOptions: readonly string[];
}

/** A table has the same lines as its last version, except for a few. */
const parsedLines = new Map<string, MountEntry>();
const MAX_PARSED_LINES = 2000;

/** One mount of a volume reads the table many times, and a large host has hundreds of lines in it. */
const parseOwnMounts = reusingLast(parseMountInfo);

/** Returns the mounts that this process sees, in the order in which they were mounted. */
export async function readMounts(): Promise<readonly MountEntry[]> {
  return parseOwnMounts(await readKernelFile('/proc/self/mountinfo'));
}

/** Like `readMounts`, for work that no other work of this process may delay. It waits for no disk. */
export function readMountsAtOnce(): readonly MountEntry[] {
  return parseOwnMounts(readFileSync('/proc/self/mountinfo', 'utf8'));
}

/** Reads the mounts from the text of a file /proc/PID/mountinfo. */
export function parseMountInfo(text: string): MountEntry[] {
  return text
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => parsedLines.get(line) ?? parseNewLine(line));
}

function parseNewLine(inTable: string): MountEntry {
  if (parsedLines.size >= MAX_PARSED_LINES) parsedLines.clear();
  // A part of a string keeps all of that in memory, and its copy does not.
  const line = Buffer.from(inTable).toString();
  const entry = parseLine(line);
  parsedLines.set(line, entry);
  return entry;
}

function parseLine(line: string): MountEntry {
  const fields = line.split(' ');
  const separator = fields.indexOf('-', 6);
  const field = (index: number) => fields[index] ?? '';
  return {
    id: field(0),
    parent: field(1),
    device: field(2),
    root: unescape(field(3)),
    mountpoint: unescape(field(4)),
    isReadOnly: field(5).split(',').includes('ro'),
    propagation: fields.slice(6, separator),
    type: field(separator + 1),
    source: unescape(field(separator + 2)),
    superOptions: field(separator + 3).split(','),
  };
}

/** The kernel writes space, tab, newline and backslash as octal numbers. */
function unescape(field: string): string {
  return field.replace(/\\([0-7]{3})/g, (_, octal: string) => String.fromCharCode(parseInt(octal, 8)));
}

/** A directory, and the mounts of the namespace in which it has this path. */
export interface MountTree {
  readonly directory: string;
  readonly mounts: readonly MountEntry[];
}

/** A path at which two trees show different disks. */
export interface MountDifference {
  /** Relative to the directories of the trees; empty for these themselves. */
  readonly at: string;
  /** True if the copy has a mount that the original no longer has. False if the copy lacks a mount. */
  readonly isSurplus: boolean;
}

/** Whether `inner` is the directory `outer`, or is below it. */
export function contains(outer: string, inner: string): boolean {
  return outer === '/' || inner === outer || (inner[outer.length] === '/' && inner.startsWith(outer));
}

/**
 * Returns the mounts through which the kernel reaches the path. The last one is visible, and hides the
 * others.
 */
function mountsAlongPath(mounts: readonly MountEntry[], target: string): MountEntry[] {
  const above = mounts.filter(({ mountpoint }) => contains(mountpoint, target));
  const ids = new Set(above.map(({ id }) => id));
  const way: MountEntry[] = [];
  let next = above.filter(({ id, parent }) => parent === id || !ids.has(parent));
  for (;;) {
    // Of several mounts on one parent, the one with the shortest path hides the others.
    const [first] = next.toSorted((one, other) => one.mountpoint.length - other.mountpoint.length);
    if (first === undefined) return way;
    way.push(first);
    next = above.filter(({ id, parent }) => parent === first.id && id !== first.id);
  }
}

/** Returns the mount that has the file with this path. */
export function mountOf(mounts: readonly MountEntry[], target: string): MountEntry | undefined {
  return mountsAlongPath(mounts, target).at(-1);
}

/** Returns the mount that is visible at this directory; undefined if the directory is not a mountpoint. */
export function mountAt(mounts: readonly MountEntry[], directory: string): MountEntry | undefined {
  const visible = mountOf(mounts, directory);
  return visible?.mountpoint === directory ? visible : undefined;
}

/**
 * Names the directory that the path has in this mount, in the same way in all namespaces: `8:1
 * /var/lib/openebs`.
 */
export function locationIn({ device, root, mountpoint }: MountEntry, target: string): string {
  return `${device} ${path.join(root, path.relative(mountpoint, target))}`;
}

/**
 * Returns all directories that have this path, as in `locationIn`. The last one is visible, the others are
 * below a mount.
 */
export function locationsOf(mounts: readonly MountEntry[], target: string): string[] {
  return mountsAlongPath(mounts, target).map((mount) => locationIn(mount, target));
}

/** A remount changes `isReadOnly` only in its own namespace, so it is a difference too. */
function describe(mount: MountEntry, target: string): string {
  return `${locationIn(mount, target)} ${mount.isReadOnly ? 'ro' : 'rw'}`;
}

/** Returns the paths at which `copy` shows something else than `original`, the shortest first. */
export function compareTrees(original: MountTree, copy: MountTree): MountDifference[] {
  const locations = new Set(['', ...mountpointsIn(original), ...mountpointsIn(copy)]);
  return [...locations]
    .toSorted((one, other) => one.length - other.length)
    .flatMap((at) => {
      const [there, here] = [path.join(original.directory, at), path.join(copy.directory, at)];
      const wanted = mountsAlongPath(original.mounts, there).map((mount) => describe(mount, there));
      const visible = mountsAlongPath(copy.mounts, here).at(-1);
      const found = visible && describe(visible, here);
      if (found === wanted.at(-1)) return [];
      return [{ at, isSurplus: visible?.mountpoint === here && !wanted.includes(found ?? '') }];
    });
}

/** Returns the mountpoints at and below the directory of the tree, relative to it. */
export function mountpointsIn({ directory, mounts }: MountTree): string[] {
  return mounts
    .filter(({ mountpoint }) => contains(directory, mountpoint))
    .map(({ mountpoint }) => path.relative(directory, mountpoint));
}
