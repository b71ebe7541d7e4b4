/** Finds the volumes of a project that empty ones have replaced, as `down -v` and `up` do. */
import { type Finding, wrong } from '../../../lib/finding.js';
import { advice, command } from '../../../lib/remedy.js';
import { few } from '../../../lib/text.js';
import type { DeletedVolume } from '../../../volumes/records/trash-records.js';
import type { VolumeRecords } from '../../../volumes/records/volume-records.js';
import { findPredecessor, isRestorable } from '../../../volumes/trash/deleted-volumes.js';
import type { ProjectRecord } from '../hosts/records.js';
import type { Place } from '../model/place.js';

export interface ReplacedVolume {
  readonly place: Place;
  readonly former: DeletedVolume;
}

/** Returns only those that the trash still has. */
export function findReplacedVolumes(records: VolumeRecords, project: ProjectRecord): ReplacedVolume[] {
  if (!project.hasContainers) return [];
  return project.places
    .filter(({ isLeftOut, isShare, mounts }) => !isLeftOut && !isShare && mounts.length > 0)
    .flatMap((place) => {
      const former = formerOf(records, project, place);
      return former ? { place, former } : [];
    });
}

function formerOf(
  records: VolumeRecords,
  { node, protection }: ProjectRecord,
  { key, kind, source }: Place,
): DeletedVolume | undefined {
  if (!['volume', 'local volume'].includes(kind) || records.trash.named(source).length === 0)
    return undefined;
  const deps = { node, records };
  if (kind === 'volume') {
    const id = records.readableVolume(source)?.replaces;
    return records.trash.named(source).find((one) => one.volume.id === id && isRestorable(deps, one));
  }
  const former = protection?.kept.includes(key) ? undefined : findPredecessor(deps, source);
  // Each host can have a local volume of this name.
  return former?.volume.lastUse?.node === node ? former : undefined;
}

/** One finding for all, so that one command brings them back. */
export function describeReplacedVolumes(
  { name, protection }: ProjectRecord,
  replaced: readonly ReplacedVolume[],
): Finding[] {
  if (replaced.length === 0) return [];
  const ids = replaced.map(({ former }) => former.volume.id);
  const [expiresAt = ''] = replaced.map(({ former }) => former.deletion.expiresAt).toSorted();
  const needsConversion = protection && replaced.every(({ place }) => place.kind === 'local volume');
  const accept = needsConversion
    ? advice`If you wanted to start anew: ${command`docker openebs project protect ${name}`}`
    : advice`If you wanted to start anew, delete the former data: ${command`docker openebs volume rm --now ${ids}`}`;
  return [
    wrong(
      'volume-replaced',
      `project ${name}`,
      `its volume ${few(replaced.map(({ place }) => place.source))} was removed, and an empty one has taken its place`,
      advice`to get the data back, run "${command`docker openebs volume restore ${ids} --replace`}". ${accept}`,
      `the former data is in the trash until ${expiresAt}, unless a write needs its space`,
    ),
  ];
}
