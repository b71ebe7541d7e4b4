/** Finds out why the etcd member of this host does not run, and whether a new member would help. */
import { statfs } from 'node:fs/promises';
import type { RoleStatus } from '../../dataplane/roles/role-client.js';
import { asObject, asText, parseJson } from '../../lib/json.js';

/** Why an etcd member cannot run. */
export interface MemberFailure {
  /** What happens and why, as a sentence about etcd. */
  readonly cause: string;
  /**
   * The member can never run with its data. Otherwise the cause is its host, image or settings, and a new
   * member would fail too.
   */
  readonly isDamaged: boolean;
}

/** etcd allocates its log in files of this size. Source: SegmentSizeBytes in its package wal. */
export const MIN_FREE_BYTES = 64 * 2 ** 20;

export async function readFreeBytes(directory: string): Promise<number> {
  const space = await statfs(directory);
  return space.bavail * space.bsize;
}

/** A member that has crashed this often in a row will not recover by itself. */
const CRASHES = 3;
const MAX_REASON_LENGTH = 200;
const STOPS = 'etcd stops at each start';

/**
 * Errors of the kernel, of Go and of etcd that do not indicate damaged data. The opposite list would be too
 * long: with damaged data, etcd, its log and its database panic with many different messages.
 */
const HOST_FAULTS = new RegExp(
  [
    'listen tcp',
    'dial tcp',
    'peer urls',
    'peerURLs',
    'tls: ',
    'x509: ',
    '/spec/',
    'file already locked',
    'no space left',
    'disk quota',
    'read-only file system',
    'permission denied',
    'operation not permitted',
    'too many open files',
    'out of memory',
    'cannot allocate memory',
    'newosproc',
    'temporarily unavailable',
  ].join('|'),
  'i',
);

/** Errors of raft, of etcd's log and of its database that no image or setting can cause. */
const DATA_FAULTS = /tocommit\(|crc mismatch|invalid database|checksum error/i;

/** What else tells whether a crash comes from the member's data. */
export interface CrashContext {
  /** The free space of the disk with the member's data. */
  readonly freeBytes: number;
  /** The member has answered with its current image and settings, so these are not the cause. */
  readonly hasWorked: boolean;
}

/** Explains why etcd crashes. Null unless etcd crashes again and again (plugin/roles/EtcdMember.pm). */
export function findCrashLoop(
  status: RoleStatus | null,
  { freeBytes, hasWorked }: CrashContext,
): MemberFailure | null {
  if (status?.state !== 'error' || (status.crashes ?? 0) < CRASHES) return null;
  if (freeBytes < MIN_FREE_BYTES)
    return {
      cause: `${STOPS}, because the disk of /var/lib/openebs has less than 64 MiB free`,
      isDamaged: false,
    };
  const reason = reasonIn(status.fatal ?? '');
  // For example, the kernel kills it for lack of memory.
  if (reason === '') return { cause: status.error, isDamaged: false };
  return failureOf(reason, hasWorked);
}

function failureOf(reason: string, hasWorked: boolean): MemberFailure {
  const shown = reason.slice(0, MAX_REASON_LENGTH);
  if (HOST_FAULTS.test(reason)) return { cause: `${STOPS} (${shown})`, isDamaged: false };
  // Do not report the member as damaged. If the manager removed it, the other members would restart with the
  // same bad image (member-restart.ts).
  if (!hasWorked && !DATA_FAULTS.test(reason))
    return {
      cause: `${STOPS}, and has never worked with this version of the plugin and its settings (${shown})`,
      isDamaged: false,
    };
  return {
    cause: `${STOPS}, because its data is damaged, or was restored from an earlier state of the host (${shown})`,
    isDamaged: true,
  };
}

/** etcd logs JSON; a panic of Go is plain text. */
function reasonIn(line: string): string {
  const { msg, error } = asObject(parseJson(line));
  // etcd says "discovery failed" about each error of its start.
  const parts = [asText(msg), asText(error)].filter((part) => part !== '' && part !== 'discovery failed');
  return parts.length > 0 ? parts.join(': ') : line;
}

/**
 * Checks whether two failures have the same cause. Ignores numbers, which differ from crash to crash: each
 * new text would be logged, and written to etcd.
 */
export function isSameFailure(one: MemberFailure | null, other: MemberFailure | null): boolean {
  const kindOf = (failure: MemberFailure | null) => failure?.cause.replaceAll(/\w*\d\w*/g, '#');
  return kindOf(one) === kindOf(other);
}
