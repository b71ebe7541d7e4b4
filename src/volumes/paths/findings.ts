/** What `status` says about a path that lacks its volume. */
import { basename, dirname } from 'node:path';
import { about, type Finding, wrong } from '../../lib/finding.js';
import { advice, type AdvicePart, command } from '../../lib/remedy.js';
import { plain } from '../../lib/text.js';
import type { PathMount } from './list.js';

export function notMounted({ path, project, volume }: PathMount, failure: string): Finding {
  const protect = command`docker openebs project protect ${project}`;
  return about(
    { key: path, application: project, isOutage: true },
    wrong(
      'path-not-mounted',
      `project ${project}`,
      `${plain(path)} is empty and cannot be written, because volume ${volume} is not mounted there: ${failure}`,
      advice`remove the cause: the plugin then mounts it, and starts its containers. After you have restored the volume, run "${protect}"`,
    ),
  );
}

export function renamed({ path, project, renamedFrom }: PathMount): Finding[] {
  if (renamedFrom === undefined) return [];
  const finding = wrong(
    'path-renamed',
    `project ${project}`,
    `its directory ${plain(renamedFrom)} is now ${plain(path)}, so its containers would start without their data`,
    advice`${renameBack(path, renamedFrom)}. Or start the project in its new directory, and run "docker openebs project protect" there`,
  );
  return [about({ key: path, application: project, isOutage: false }, finding)];
}

/**
 * A move to another parent gets no command: a container may have made it, and left a link on the way back.
 */
function renameBack(now: string, former: string): AdvicePart {
  if (dirname(now) === dirname(former)) return advice`rename it back: "${command`mv -T ${now} ${former}`}"`;
  return basename(now) === basename(former) ? renameBack(dirname(now), dirname(former)) : 'move it back';
}

export function notRestarted({ path, project, volume }: PathMount, container: string): Finding {
  return about(
    { key: `${path} in container ${container}`, application: project, isOutage: false },
    wrong(
      'path-not-seen',
      `project ${project}`,
      `container ${container} does not see the files of ${plain(path)}, because it has started before volume ${volume} was mounted there`,
      command`docker restart ${container}`,
    ),
  );
}
