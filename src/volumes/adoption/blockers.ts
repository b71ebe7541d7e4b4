/** Tells users why a volume on this host's disk is not adopted, and what they can do. */
import { type Advice, advice, adviceOf, command } from '../../lib/remedy.js';
import type { VolumeKey } from '../records/known-volumes.js';
import type { Blocker } from './verdict.js';

export interface Explanation {
  /** Follows the path of the data. */
  readonly why: string;
  readonly advice: Advice;
}

export function explainBlocker(code: Blocker, { id, name }: VolumeKey, isNameFree: boolean): Explanation {
  const data = `is the data of volume ${name}`;
  const adopt = isNameFree
    ? advice`to use it again, run "${command`docker openebs volume adopt ${id}`}"`
    : advice`remove the containers on this host that name ${name}, and give the data another name: "${command`docker openebs volume adopt ${id} --as NAME`}"`;
  const orDelete = advice`${adopt}. To delete it, adopt it, and remove that volume`;
  switch (code) {
    case 'removed':
      return {
        why: `${data}, which was removed from the cluster while this data was out of reach`,
        advice: orDelete,
      };
    case 'nameTaken':
      return { why: `${data}, but another volume has that name too`, advice: orDelete };
    case 'copied':
      return {
        why: `${data}, but another pool of this host has a copy of it`,
        advice: adviceOf('unmount or delete the one that you do not want'),
      };
    case 'outdated':
      return {
        why: `${data}, but is older or smaller than its records say`,
        advice: adviceOf(
          `bring the current disk. To use this copy instead, run "docker volume rm ${name}", and adopt it`,
        ),
      };
    case 'oldRecords':
      return {
        why: `${data}, but this host has reached the etcd from before a recovery`,
        advice: adviceOf('start the host on which you ran "docker openebs cluster recover"'),
      };
    case 'owned':
      return {
        why: `${data}, which another host of the cluster stores`,
        advice: adviceOf(
          'if this is the disk of that host, remove that host with "docker openebs host rm --force"',
        ),
      };
    case 'recorded':
      return {
        why: `${data}, which the records have already`,
        advice: adviceOf('see "docker openebs volume ls", also with --deleted'),
      };
  }
}
