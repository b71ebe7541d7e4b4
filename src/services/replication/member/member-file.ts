/**
 * All that a host needs to run its daemons, without etcd and without the other hosts.
 *
 *   /var/lib/openebs/replicated/member.json
 *                               disk.img      the data, unless it is on a device
 *                               mon/, osd/    the small files of these daemons. They can write there, so the
 *                               plugin reads none
 */
import path from 'node:path';
import { z } from 'zod';
import type { HostPaths } from '../../../dataplane/host-paths.js';
import { Format } from '../../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../../lib/formats/json-file.js';
import { versionShape } from '../ceph/admin.js';
import { memberShape, membersShape, secretShape, settingsShape } from '../record.js';

/** Its name in the state directory. */
export const MEMBER_DIRECTORY = 'replicated';

const daemonShape = z.object({
  /** Its ID in Ceph. */
  id: z.string(),
  /** A monitor has none of its own. */
  secret: secretShape.optional(),
  /** It stays on this image until `pool upgrade`. */
  image: z.object({ id: z.string(), name: z.string() }),
  version: versionShape,
  /** It may have run. From then on, nothing creates its data again. */
  isFormatted: z.boolean(),
});
export type DaemonEntry = z.infer<typeof daemonShape>;

export const monitorMapShape = z.object({
  /** The operation that has made it. A monitor takes each map once. */
  id: z.string().regex(/^[0-9a-z-]{1,64}$/),
  members: membersShape,
});
export type MonitorMap = z.infer<typeof monitorMapShape>;

const fileShape = memberShape.extend({
  schema: z.literal(1),
  pool: settingsShape,
  /** The disk begins with it. */
  osdUuid: z.string(),
  sizeBytes: z.number(),
  /** Where the device was last found; null if the data is in disk.img. */
  device: z.string().nullable(),
  /** The disk has its size and its label. */
  isPrepared: z.boolean(),
  monitorMap: monitorMapShape,
  /** The members, as this host has last seen them. */
  members: membersShape,
  /** Those that were started. */
  daemons: z.object({
    mon: daemonShape.optional(),
    mgr: daemonShape.optional(),
    osd: daemonShape.optional(),
  }),
});
/** It contains keys: never log it. */
export type MemberFile = z.infer<typeof fileShape>;
export const memberFormat = new Format('pool member', fileShape);

type Paths = Pick<HostPaths, 'state' | 'view'>;

/** Returns the path on the host of the member's directory, or of an entry of it. */
export function memberPath({ state }: Pick<HostPaths, 'state'>, name = ''): string {
  return path.join(state, MEMBER_DIRECTORY, name);
}

/**
 * Returns null if this host has no copy of a pool.
 * @throws `internal` if the file is damaged
 */
export function readMemberFile(paths: Paths): Promise<MemberFile | null> {
  const file = memberPath(paths, 'member.json');
  const damaged = `${file} is damaged: remove it, and replace the copy of this host with "docker openebs pool add POOL HOST"`;
  return readJsonFile(paths.view(file), memberFormat, damaged);
}

export function writeMemberFile(paths: Paths, file: MemberFile): Promise<void> {
  return writeJsonFile(paths.view(memberPath(paths, 'member.json')), memberFormat, file);
}
