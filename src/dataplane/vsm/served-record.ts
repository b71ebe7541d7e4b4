/** The file `served`, in which a target records who has used which file. Its formats are in Target.pm. */
import { constants } from 'node:fs';
import { lstat } from 'node:fs/promises';
import path from 'node:path';
import { openUntrusted } from '../../lib/untrusted-files.js';
import type { HostPaths } from '../host-paths.js';
import { targetName } from '../roles/role-container.js';
import type { LastUse } from '../pools/file/identity.js';
import type { TargetOptions } from './target-container.js';

/** What a target has recorded about its last initiator. */
export interface ServedRecord {
  /** Its CHAP account; empty if there was none, null if that is unknown. */
  readonly account: string | null;
  /** Some of its writes may never have reached the disk. */
  readonly isLost: boolean;
  /** Missing if it has used no file, or its writes are lost. */
  readonly use?: LastUse | undefined;
}

const UNKNOWN: ServedRecord = { account: null, isLost: false };
/** Matches a record, which consists of an account, a boot ID, numbers and "-". */
const RECORD = /^[\w -]{0,400}(?=\n)/;

function fileOf(paths: HostPaths, volumeId: string, name: string): string {
  return path.join(paths.view(paths.container(targetName(volumeId))), name);
}

/** Reads the record of a target. Never rejects. */
export async function readServed({ roles, bootId }: TargetOptions, volumeId: string): Promise<ServedRecord> {
  const text = await roles.readRoleFile(targetName(volumeId), 'served').catch(() => '');
  if (text === null) return { account: '', isLost: false };
  const [line] = RECORD.exec(text) ?? [];
  // The target may be writing it now.
  if (line === undefined) return UNKNOWN;
  const [first = '', ...rest] = line.split(' ');
  if (first === '-' || first === '') return parseSynced(rest);
  const [boot = bootId, inode, , birth] = rest;
  if (boot !== bootId) return { account: first, isLost: true };
  return { account: first, isLost: false, use: useOf(inode, undefined, birth) };
}

function parseSynced([account, inode, changed, birth]: readonly string[]): ServedRecord {
  return account === undefined ? UNKNOWN : { account, isLost: false, use: useOf(inode, changed, birth) };
}

/** The target writes "-" for a time that it does not know. */
function useOf(inode?: string, changed = '-', birth = '-'): LastUse | undefined {
  if (inode === undefined) return undefined;
  return {
    inode,
    changedAt: changed === '-' ? undefined : Number(changed),
    bornAtNs: birth === '-' ? undefined : birth,
  };
}

/**
 * Returns when tgtd last served its initiator, as Unix time in seconds. It touches this file regularly
 * (plugin/roles/writer.c).
 */
export async function readServedAt(paths: HostPaths, volumeId: string): Promise<number | undefined> {
  const found = await lstat(fileOf(paths, volumeId, 'writer')).catch(() => null);
  return found === null ? undefined : Math.floor(found.mtimeMs / 1000);
}

/**
 * Makes the target reject this account for good. Writes in place, because a full disk has no space for a new
 * file.
 */
export async function recordLost(paths: HostPaths, volumeId: string, account: string): Promise<void> {
  await using handle = await openUntrusted(fileOf(paths, volumeId, 'served'), constants.O_WRONLY);
  await handle.writeFile(`${account} lost\n`);
}
