/**
 * Identity of the etcd member in the data directory, stored outside of it: so the plugin notices a missing or
 * swapped one.
 */
import { randomBytes } from 'node:crypto';
import { mkdir, readdir, rename, rm, stat } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { AppError } from '../../errors.js';
import { exists, removeUnlessDirectory, unlessMissing } from '../../lib/files.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';
import type { Members } from '../state/members.js';
import { isLoopbackUrl } from './membership.js';
import { logFilesIn, readDataOwner } from './etcd-log.js';

const shape = z.object({
  /** Token of the etcd cluster: a new one each time a cluster is created. */
  token: z.string().min(1),
  /**
   * The member has served requests once. From then on a missing data directory means a lost member, never a
   * new one.
   */
  formed: z.boolean(),
  name: z.string().min(1),
  /** If this member has joined others, this lists all members at that time. */
  initialCluster: z.string().optional(),
  /** IDs in etcd; missing until etcd has reported them. */
  member: z.string().optional(),
  clusterId: z.string().optional(),
  /** Checksum of the image and the settings with which the member has last answered. */
  workedWith: z.string().optional(),
});
/** Which etcd member the data on this host belongs to. */
export type MemberIdentity = z.infer<typeof shape>;
export const memberIdentityFormat = new Format('member identity', shape);

const KEPT = 3;

/**
 * Reads the identity of this host's member; null if it has none.
 * @throws AppError if the file is damaged
 */
export function readMemberIdentity(paths: HostPaths): Promise<MemberIdentity | null> {
  const file = paths.etcdIncarnation;
  const damaged = `${file} is damaged, so the plugin does not know its etcd member and cannot start etcd: restore that file. If most etcd members work on other hosts, move the file and ${paths.etcdData}/member away instead: this host then gets a new member`;
  return readJsonFile(paths.view(file), memberIdentityFormat, damaged);
}

export async function writeMemberIdentity(paths: HostPaths, identity: MemberIdentity): Promise<void> {
  await writeJsonFile(paths.view(paths.etcdIncarnation), memberIdentityFormat, identity);
}

/** Creates and stores the identity of the first member of a new etcd. */
export async function createMemberIdentity(paths: HostPaths): Promise<MemberIdentity> {
  await rejectUnknownData(paths);
  const identity = { token: `openebs-${randomBytes(8).toString('hex')}`, formed: false, name: 'openebs' };
  await writeMemberIdentity(paths, identity);
  return identity;
}

/**
 * Checks that a new member finds no data.
 * @throws `conflict` if there is data without an identity
 */
export async function rejectUnknownData(paths: HostPaths): Promise<void> {
  if (!(await exists(path.join(paths.view(paths.etcdData), 'member')))) return;
  throw new AppError(
    'conflict',
    `${paths.etcdData} contains data of an etcd member, but ${paths.etcdIncarnation}, which identifies that member, is ` +
      `missing: restore that file. Or move ${paths.etcdData}/member away: etcd then starts empty, and all records are lost unless other hosts run etcd`,
  );
}

/**
 * Checks whether the data directory contains an etcd log. Without one, etcd would start as a new member. As
 * in EtcdMember.pm, an empty file does not count.
 */
export async function hasMemberData(paths: HostPaths): Promise<boolean> {
  const files = await logFilesIn(paths.view(paths.etcdData));
  const found = await Promise.all(files.map((file) => unlessMissing(stat(file))));
  return found.some((file) => (file?.size ?? 0) > 0);
}

/**
 * Moves the data of a former member to `former`, and deletes all but the last three there. The data moves
 * before the identity is removed: after a crash in between the member counts as lost, and this function runs
 * again.
 * @param name of the new directory below `former`. Names must sort by time. An operation that may run several
 * times passes the same name each time: then only the data from before its first run is kept
 */
export async function archiveMemberData(
  paths: HostPaths,
  name = new Date().toISOString().replace(/[:.]/g, '-'),
): Promise<void> {
  const root = paths.view(paths.etcdData);
  const former = path.join(root, 'former');
  // etcd can write to its directory. If it replaced `former` with a symbolic link, this function would delete
  // other files of the host.
  await removeUnlessDirectory(former);
  await mkdir(former, { recursive: true, mode: 0o700 });
  const [member, aside] = [path.join(root, 'member'), path.join(former, name)];
  // An earlier run of the same operation has already moved the old data. The data here now is from that
  // interrupted run, so nobody needs it.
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
 * A member whose data may be a copy, for example because a machine was cloned or a directory was restored on
 * the wrong host. Two processes with one member ID would vote twice and break etcd's guarantees. So the
 * plugin never starts etcd with copied data, and never changes that member's address in the member list to
 * the address of this host.
 */
export interface PossibleCopy {
  readonly member: string;
  readonly own: string;
  readonly known: readonly string[];
}

const LIST_MS = 2000;

/**
 * Checks that the data on this host belongs to its member.
 * @throws AppError `conflict` if somebody has put data of another member, or of another etcd cluster, into
 * the directory
 */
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
 * Checks that no other host runs this member. Call it only while no member runs on this host: then any
 * process that answers with the member's ID is a second one. Also checks the member's address in the member
 * list, if etcd has a majority.
 * @throws AppError `conflict` if the member runs elsewhere
 */
export async function rejectCopiedData(
  ctx: Ctx,
  deps: { readonly members: Members; readonly paths: HostPaths },
  suspect: PossibleCopy,
): Promise<void> {
  const [list] = await Promise.all([
    deps.members.list(withDeadline(ctx, LIST_MS)).catch(() => null),
    rejectDuplicateMember(ctx, deps, suspect),
  ]);
  const listed = list?.members.find(({ id }) => id === suspect.member);
  if (listed) await rejectDuplicateMember(ctx, deps, { ...suspect, known: listed.clientUrls });
}

/**
 * Asks the known URLs of other hosts for their member.
 * @throws AppError `conflict` if the member answers at one of the known URLs of other hosts
 */
export async function rejectDuplicateMember(
  ctx: Ctx,
  { members, paths }: { readonly members: Members; readonly paths: HostPaths },
  { member, own, known }: PossibleCopy,
): Promise<void> {
  const others = known.filter((url) => url !== own && !isLoopbackUrl(url));
  const statuses = await Promise.all(others.map((url) => members.status(ctx, url).catch(() => null)));
  const at = others.find((_url, index) => statuses[index]?.id === member);
  if (at !== undefined) throw copiedDataError(paths, `another host, whose etcd member answers at ${at}`);
}

/**
 * Returns the error for a copy of another host's data.
 * @param owner the host with the original
 */
export function copiedDataError(paths: HostPaths, owner: string): AppError {
  return new AppError(
    'conflict',
    `the etcd data on this host is a copy of the data of ${owner}. The plugin does not use the copy. ` +
      `Move ${paths.etcdData}/member and ${paths.etcdIncarnation} away: this host gets a new member when the cluster ` +
      'needs one',
  );
}
