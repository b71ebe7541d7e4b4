/**
 * Checks whether the options `uid` and `gid` of volumes mean the users of containers on an engine with
 * userns-remap.
 */
import { readFile } from 'node:fs/promises';
import { REMAPPED_IDS, type RemapFacts, remappedRootOf } from '../../docker/user-remap.js';
import { type Check, ok, warn } from '../../dataplane/host-checks/check.js';

const NAME = 'userns-remap';

/** Checks the ranges of user and group IDs. It returns nothing for an engine without userns-remap. */
export async function checkUserRemap(
  info: RemapFacts,
  read = (file: string) => readFile(file, 'utf8'),
): Promise<Check[]> {
  const root = remappedRootOf(info);
  if (root === null) return [];
  const found = `root in containers is ${String(root.uid)}:${String(root.gid)} on this host`;
  const hasRange = async (file: string, first: number) =>
    (await read(file).catch(() => '')).split('\n').some((line) => {
      const [, start, count] = line.split(':');
      return Number(start) === first && Number(count) >= REMAPPED_IDS;
    });
  if ((await hasRange('/etc/subuid', root.uid)) && (await hasRange('/etc/subgid', root.gid)))
    return [ok(NAME, `${found}; the options uid and gid of volumes mean the users of containers`)];
  return [
    warn(
      'engine-unsuitable',
      NAME,
      `${found}, but /etc/subuid or /etc/subgid has no range of ${String(REMAPPED_IDS)} IDs that starts there`,
      'root in containers can write to new volumes, but the options uid and gid can give a volume to the wrong user',
      'do not use these options: run chown in a container instead',
    ),
  ];
}
