/** Identity of the etcd member in the data directory, stored outside of it: so the plugin notices a missing or swapped one. */
import { randomBytes } from 'node:crypto';
import { mkdir, open, readdir, rename, rm, stat } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { AppError } from '../../errors.js';
import { exists, readJsonFile, unlessMissing, writeFileAtomic } from '../../lib/files.js';
import type { Members } from '../../state/members.js';
import { isLoopbackUrl } from './membership.js';

const shape = z.object({
  /** Token of the etcd cluster: a new one each time a cluster is created. */
  token: z.string().min(1),
  /** The member has served requests once. From then on a missing data directory means a lost member, never a new one. */
  formed: z.boolean(),
  name: z.string().min(1),
  /** For a member that joined others: all members at that time. */
  initialCluster: z.string().optional(),
  /** IDs in etcd; missing until etcd has reported them. */
  member: z.string().optional(),
  clusterId: z.string().optional(),
  /** Checksum of the image and the settings with which the member has last answered. */
  workedWith: z.string().optional(),
});
export type MemberIdentity = z.infer<typeof shape>;

const KEPT = 3;

export function readMemberIdentity(paths: HostPaths): Promise<MemberIdentity | null> {
  const file = paths.etcdIncarnation;
  const damaged = `${file} is damaged, so the plugin does not know its etcd member and cannot start etcd: restore that file. If most etcd members work on other hosts, move the file and ${paths.etcdData}/member away instead: this host then gets a new member`;
  return readJsonFile(paths.view(file), shape, damaged);
}

export async function writeMemberIdentity(paths: HostPaths, identity: MemberIdentity): Promise<void> {
  await writeFileAtomic(paths.view(paths.etcdIncarnation), JSON.stringify(identity));
}

export async function createMemberIdentity(paths: HostPaths): Promise<MemberIdentity> {
  await rejectUnknownData(paths);
  const identity = { token: `openebs-${randomBytes(8).toString('hex')}`, formed: false, name: 'openebs' };
  await writeMemberIdentity(paths, identity);
  return identity;
}

export async function rejectUnknownData(paths: HostPaths): Promise<void> {
  if (!(await exists(path.join(paths.view(paths.etcdData), 'member')))) return;
  throw new AppError(
    'conflict',
    `${paths.etcdData} contains data of an etcd member, but ${paths.etcdIncarnation}, which identifies that member, is ` +
      `missing: restore that file. Or move ${paths.etcdData}/member away: etcd then starts empty, and all records are lost unless other hosts run etcd`,
  );
}

/** Whether the data directory contains an etcd log. Without one, etcd would start as a new member. As in EtcdMember.pm, an empty file is none. */
export async function hasMemberData(paths: HostPaths): Promise<boolean> {
  const files = await logFilesIn(paths.view(paths.etcdData));
  const found = await Promise.all(files.map((file) => unlessMissing(stat(file))));
  return found.some((file) => (file?.size ?? 0) > 0);
}

/** Paths of etcd's log files, the oldest first. */
async function logFilesIn(dataDirectory: string): Promise<string[]> {
  const folder = path.join(dataDirectory, 'member', 'wal');
  const names = (await readdir(folder).catch(() => [])).filter((name) => name.endsWith('.wal'));
  return names.toSorted().map((name) => path.join(folder, name));
}

/**
 * Moves the data of a former member to `former`, and deletes all but the last three there. The data moves before the identity
 * is removed: after a crash in between the member counts as lost, and this function runs again.
 * @param name of the new directory below `former`. Names must sort by time. An operation that may run several times passes the
 * same name each time: then only the data from before its first run is kept
 */
export async function putAside(
  paths: HostPaths,
  name = new Date().toISOString().replace(/[:.]/g, '-'),
): Promise<void> {
  const root = paths.view(paths.etcdData);
  const former = path.join(root, 'former');
  await mkdir(former, { recursive: true, mode: 0o700 });
  const [member, aside] = [path.join(root, 'member'), path.join(former, name)];
  // An earlier run of the same operation has already moved the old data. The data here now is from that interrupted run, so
  // nobody needs it.
  if ((await readdir(former)).includes(name)) await rm(member, { recursive: true, force: true });
  else
    await rename(member, aside).catch((reason: unknown) => {
      if ((reason as NodeJS.ErrnoException).code !== 'ENOENT') throw reason;
    });
  await rm(paths.view(paths.etcdIncarnation), { force: true });
  const outdated = (await readdir(former)).toSorted().slice(0, -KEPT);
  for (const name of outdated) await rm(path.join(former, name), { recursive: true, force: true });
}

/**
 * A member whose data may be a copy, for example because a machine was cloned or a directory was restored on the wrong host. Two
 * processes with one member ID would vote twice and break etcd's guarantees. So the plugin never starts etcd with copied data, and
 * never changes that member's address in the member list to the address of this host.
 */
export interface Suspect {
  readonly member: string;
  readonly own: string;
  readonly known: readonly string[];
}

const LIST_MS = 2000;

/** @throws AppError `conflict` if somebody has put data of another member, or of another etcd cluster, into the directory */
export async function rejectForeignData(
  paths: HostPaths,
  { member, clusterId }: Pick<MemberIdentity, 'member' | 'clusterId'>,
): Promise<void> {
  const found = await readDataOwner(paths.view(paths.etcdData));
  if (found === null || member === undefined) return;
  if (found.member === member && (clusterId === undefined || found.clusterId === clusterId)) return;
  const expected = `member ${member}${clusterId === undefined ? '' : ` of etcd cluster ${clusterId}`}`;
  throw new AppError(
    'conflict',
    `the etcd data on this host belongs to member ${found.member} of etcd cluster ${found.clusterId}, but according to ` +
      `${paths.etcdIncarnation} this host is ${expected}. The plugin does not start etcd with the ` +
      `data in ${paths.etcdData}/member`,
  );
}

/**
 * Call it only while no member runs on this host: then any process that answers with the member's ID is a second one. Also checks
 * the member's address in the member list, if etcd has a majority.
 * @throws AppError `conflict` if the member runs elsewhere
 */
export async function rejectCopiedData(
  ctx: Ctx,
  deps: { readonly members: Pick<Members, 'list' | 'status'>; readonly paths: HostPaths },
  suspect: Suspect,
): Promise<void> {
  const [list] = await Promise.all([
    deps.members.list(withDeadline(ctx, LIST_MS)).catch(() => null),
    rejectDuplicateMember(ctx, deps, suspect),
  ]);
  const listed = list?.members.find(({ id }) => id === suspect.member);
  if (listed) await rejectDuplicateMember(ctx, deps, { ...suspect, known: listed.clientUrls });
}

/** @throws AppError `conflict` if the member answers at one of the known URLs of other hosts */
export async function rejectDuplicateMember(
  ctx: Ctx,
  { members, paths }: { readonly members: Pick<Members, 'status'>; readonly paths: HostPaths },
  { member, own, known }: Suspect,
): Promise<void> {
  const others = known.filter((url) => url !== own && !isLoopbackUrl(url));
  const statuses = await Promise.all(others.map((url) => members.status(ctx, url).catch(() => null)));
  const at = others.find((_url, index) => statuses[index]?.id === member);
  if (at !== undefined) throw copiedDataError(paths, `another host, whose etcd member answers at ${at}`);
}

/** @param owner the host with the original */
export function copiedDataError(paths: HostPaths, owner: string): AppError {
  return new AppError(
    'conflict',
    `the etcd data on this host is a copy of the data of ${owner}. The plugin does not use the copy. ` +
      `Move ${paths.etcdData}/member and ${paths.etcdIncarnation} away: this host gets a new member when the cluster ` +
      'needs one',
  );
}

type DataOwner = Readonly<Record<'member' | 'clusterId', string>>;

const METADATA = 1n;
const HEAD_BYTES = 4096;

/**
 * Reads from an etcd log which member it belongs to. The files of the log begin with two records: a checksum, then the IDs of
 * the member and its cluster. Each record starts with eight bytes, little-endian: the length of its protobuf, with the number
 * of padding bytes in the highest byte. The protobuf and the padding follow. Source: etcd's package wal; the format is the same
 * from etcd 3.0 to 3.6.
 *
 * Null if there is no log, or if its beginning is not readable. etcd itself rejects a damaged log.
 */
export async function readDataOwner(dataDirectory: string): Promise<DataOwner | null> {
  const [oldest] = await logFilesIn(dataDirectory);
  if (oldest === undefined) return null;
  await using file = await open(oldest, 'r');
  const { buffer, bytesRead } = await file.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0);
  return ownerIn(buffer.subarray(0, bytesRead));
}

function ownerIn(head: Buffer): DataOwner | null {
  let at = 0;
  while (at + 8 <= head.length) {
    const word = head.readBigUInt64LE(at);
    const length = Number(word & 0xff_ffff_ffff_ffffn);
    const padding = word >> 63n === 1n ? Number((word >> 56n) & 7n) : 0;
    if (length === 0 || at + 8 + length > head.length) return null;
    const record = fieldsOf(head.subarray(at + 8, at + 8 + length));
    const data = record.get(3);
    if (record.get(1) === METADATA && Buffer.isBuffer(data)) {
      const numbers = fieldsOf(data);
      const [member, clusterId] = [numbers.get(1), numbers.get(2)];
      if (typeof member !== 'bigint' || typeof clusterId !== 'bigint') return null;
      return { member: String(member), clusterId: String(clusterId) };
    }
    at += 8 + length + padding;
  }
  return null;
}

/** Parses a protobuf message that contains only numbers and bytes. The keys are its field numbers. */
function fieldsOf(message: Buffer): Map<number, bigint | Buffer> {
  const fields = new Map<number, bigint | Buffer>();
  let at = 0;
  const varint = (): bigint => {
    let value = 0n;
    for (let shift = 0n; at < message.length; shift += 7n) {
      const byte = BigInt(message[at++] ?? 0);
      value |= (byte & 127n) << shift;
      if (byte < 128n) break;
    }
    return BigInt.asUintN(64, value);
  };
  while (at < message.length) {
    const tag = varint();
    const value = varint();
    const isBytes = (tag & 7n) === 2n;
    if (!isBytes) fields.set(Number(tag >> 3n), value);
    else fields.set(Number(tag >> 3n), message.subarray(at, (at += Number(value))));
  }
  return fields;
}
