/** What Docker's `/info` says about userns-remap. */

export interface Owner {
  readonly uid: number;
  readonly gid: number;
}

/** The fields of the answer to `/info`. */
export interface RemapFacts {
  readonly SecurityOptions?: readonly string[] | null;
  readonly DockerRootDir?: string;
}

/**
 * The plugin cannot read /etc/subuid and /etc/subgid. It assumes one range of this size, which Docker and
 * useradd create.
 */
export const REMAPPED_IDS = 65_536;

/**
 * The host's IDs of root in containers; null without userns-remap. Docker names its data directory after
 * them.
 */
export function remappedRootOf({ SecurityOptions, DockerRootDir = '' }: RemapFacts): Owner | null {
  if (SecurityOptions?.includes('name=userns') !== true) return null;
  const [, uid, gid] = /\/(\d+)\.(\d+)$/.exec(DockerRootDir) ?? [];
  return uid === undefined ? null : { uid: Number(uid), gid: Number(gid) };
}
