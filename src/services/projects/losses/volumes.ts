/**
 * Notices that a project runs without the data that it had. It compares with what the state of the project
 * remembers, so it needs no trash. These functions only read their arguments.
 */
import type { VolumeRecord } from '../../../cluster/state/records.js';
import { mountsOf } from '../../../docker/container-spec.js';
import type { VolumeRecords } from '../../../volumes/records/volume-records.js';
import type { KnownVolume, Loss } from '../model/loss.js';
import type { Place } from '../model/place.js';
import type { Project } from '../model/project.js';

type Records = Pick<VolumeRecords, 'readableVolume'>;

export interface VolumeReview {
  readonly knownVolumes: KnownVolume[];
  readonly losses: Omit<Loss, 'noticedAt'>[];
}

/** Returns the losses that root has not accepted, and the volumes to remember from now on. */
export function reviewVolumes(records: Records, project: Project): VolumeReview {
  const { acceptedLosses = [], knownVolumes = [], losses = [] } = project.state;
  const present = presentVolumesOf(records, project);
  if (present === null)
    return { knownVolumes, losses: losses.filter(({ id }) => knownVolumes.some((one) => one.id === id)) };
  const absent = knownVolumes
    .filter(({ id }) => !acceptedLosses.includes(id) && !present.some((one) => one.id === id))
    .map((known) => ({ known, successor: successorOf(project, known) }))
    .filter(({ known, successor }) =>
      successor ? lacksData(records, project, known, successor) : isAwaited(project, known),
    );
  const isSuccessor = ({ key }: KnownVolume) => absent.some(({ successor }) => successor?.key === key);
  return {
    // After a second `down -v`, the first volume is still the one with the data.
    knownVolumes: [...absent.map(({ known }) => known), ...present.filter((one) => !isSuccessor(one))],
    losses: absent.flatMap(({ known: { id, key }, successor }) => {
      if (successor === undefined) return [];
      return successor.key === key
        ? { id, kind: 'replaced volume', key }
        : { id, kind: 'unused volume', key, successor: successor.key };
    }),
  };
}

/** True if a restore, an import or a clone has given a volume its files. */
export function isPopulated(volume: VolumeRecord | null): boolean {
  return (volume?.isPopulated ?? volume?.populating ?? volume?.importedImage) !== undefined;
}

/** Returns null if a volume has changed since the definition was read. Another inspection follows then. */
function presentVolumesOf(records: Records, { definition, places, state }: Project): KnownVolume[] | null {
  const present: KnownVolume[] = [];
  for (const place of places.filter((one) => one.kind === 'volume' && isUsed(one))) {
    const { key, source } = place;
    const volume = records.readableVolume(source);
    if (volume === null || !definition.volumes.some(({ id }) => id === volume.id)) return null;
    const isConverted = state.protection?.converted.includes(key) ?? false;
    present.push({
      id: volume.id,
      createdAt: volume.createdAt,
      key,
      mounts: mountKeysOf(place),
      isConverted,
    });
  }
  return present;
}

function isUsed({ isLeftOut, isOnlyDeclared = false, mounts }: Place): boolean {
  return !isLeftOut && !isOnlyDeclared && mounts.length > 0;
}

function mountKeysOf({ mounts }: Place): string[] {
  return mounts.map(({ service, target }) => `${service}:${target}`);
}

/** Without a protection, nothing was promised about the places that a project uses. */
function successorOf({ places, state }: Project, { key, mounts }: KnownVolume): Place | undefined {
  const mounted = places.filter((place) => place.mounts.length > 0 && place.isOnlyDeclared !== true);
  const named = mounted.find((place) => place.key === key);
  if (named !== undefined || state.protection === undefined) return named;
  return mounted.find((place) => mountKeysOf(place).some((one) => mounts.includes(one)));
}

/** True between `down -v` and `up`: the definition still has the containers, but not the volume. */
function isAwaited({ definition, places }: Project, { key, mounts }: KnownVolume): boolean {
  const now = definition.containers.flatMap(({ service, spec }) =>
    mountsOf(spec).map(({ target }) => `${service}:${target}`),
  );
  const served = places.flatMap(mountKeysOf);
  return (
    !places.some((place) => place.key === key) &&
    mounts.some((one) => now.includes(one) && !served.includes(one))
  );
}

/** False if the successor has data of its own, or if root has chosen it. */
function lacksData(records: Records, { state }: Project, known: KnownVolume, successor: Place): boolean {
  const { isLeftOut, isShare = false, key, kind, source } = successor;
  if (isLeftOut || isShare || state.protection?.kept.includes(key) === true) return false;
  if (kind === 'volume') {
    const volume = records.readableVolume(source);
    return volume !== null && !isPopulated(volume) && volume.createdAt >= known.createdAt;
  }
  // That is the work of `project unprotect`, or else a gap (reports.ts).
  if (key === known.key && known.isConverted) return false;
  return kind === 'local volume' || kind === 'directory';
}
