import { readFile } from 'node:fs/promises';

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

/** Returns the mounts that this process sees, in the order in which they were mounted. */
export async function readMounts(): Promise<MountEntry[]> {
  return parseMountInfo(await readFile('/proc/self/mountinfo', 'utf8'));
}

/** Reads the mounts from the text of a file /proc/PID/mountinfo. */
export function parseMountInfo(text: string): MountEntry[] {
  return text
    .split('\n')
    .filter((line) => line !== '')
    .map(parseLine);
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
