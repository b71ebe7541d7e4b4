/** Says what a project has lost, and how to get it back or accept the loss. It reads only from memory. */
import { type Finding, wrong } from '../../../lib/finding.js';
import { type Advice, advice, command, type Remedy } from '../../../lib/remedy.js';
import { few, plain } from '../../../lib/text.js';
import type { DeletedVolume } from '../../../volumes/records/trash-records.js';
import type { VolumeRecords } from '../../../volumes/records/volume-records.js';
import { findPredecessor, isRestorable } from '../../../volumes/trash/deleted-volumes.js';
import type { ProjectRecord } from '../hosts/records.js';
import type { Loss } from '../model/loss.js';
import type { Place } from '../model/place.js';
import { isPopulated } from './volumes.js';

export interface OpenLoss extends Loss {
  /** Only for a replaced volume that the trash has. */
  readonly former?: DeletedVolume;
}

/**
 * Returns the losses of a project with containers. The trash also shows those from before its host followed
 * it.
 */
export function findLosses(records: VolumeRecords, project: ProjectRecord): OpenLoss[] {
  const { acceptedLosses = [], hasContainers, losses = [], places } = project;
  if (!hasContainers) return [];
  const inTrash = places
    .filter(({ isLeftOut, isShare, mounts }) => !isLeftOut && !isShare && mounts.length > 0)
    .flatMap((place): OpenLoss[] => {
      const former = formerOf(records, project, place);
      if (former === undefined || acceptedLosses.includes(former.volume.id)) return [];
      const { deletion, volume } = former;
      return [
        { id: volume.id, kind: 'replaced volume', key: place.key, noticedAt: deletion.deletedAt, former },
      ];
    });
  // A restore into the empty volume creates no container, so no inspection follows it.
  const isRestored = ({ key, successor = key }: Loss) =>
    places.some(
      (one) =>
        one.key === successor && one.kind === 'volume' && isPopulated(records.readableVolume(one.source)),
    );
  const others = losses.filter((loss) => !inTrash.some(({ id }) => id === loss.id) && !isRestored(loss));
  return [...inTrash, ...others];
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

/** One finding for all losses with the same way back, so that one command ends it. */
export function describeLosses(project: ProjectRecord, losses: readonly OpenLoss[]): Finding[] {
  const groups = Map.groupBy(losses, ({ former, kind }) => (former ? 'in trash' : kind));
  return Array.from(groups, ([group, some]) => DESCRIPTIONS[group](project, some));
}

/** Returns a clause, such as `/srv/shop/.env was deleted`. */
export function describeLoss({ key, kind, successor = '' }: Loss): string {
  if (kind === 'deleted file') return `${plain(key)} was deleted`;
  if (kind === 'unused volume') return `it mounts ${plain(successor)} where it had its data in ${plain(key)}`;
  return `its volume ${plain(key)} was removed, and an empty one has taken its place`;
}

type Describe = (project: ProjectRecord, losses: readonly OpenLoss[]) => Finding;

const DESCRIPTIONS: Readonly<Record<Loss['kind'] | 'in trash', Describe>> = {
  'in trash'(project, losses) {
    const ids = losses.map(({ id }) => id);
    const [expiresAt = ''] = losses.flatMap(({ former }) => former?.deletion.expiresAt ?? []).toSorted();
    const restore = command`docker openebs volume restore ${ids} --replace`;
    return wrong(
      'volume-replaced',
      `project ${project.name}`,
      describeReplacement(losses),
      advice`to get the data back, run "${restore}". ${startAnew(project, losses)}`,
      `the former data is in the trash until ${expiresAt}, unless a write needs its space`,
    );
  },
  'replaced volume'(project, losses) {
    const [noticedAt = ''] = losses.map((loss) => loss.noticedAt).toSorted();
    return wrong(
      'volume-gone',
      `project ${project.name}`,
      describeReplacement(losses),
      advice`to get the data back, restore a backup from before ${noticedAt}: "docker openebs backup ls -p ${project.name}" lists them. ${startAnew(project, losses)}`,
      'the trash does not have the former data',
    );
  },
  'unused volume': ({ name }, losses) =>
    wrong(
      'volume-unused',
      `project ${name}`,
      few(losses.map(describeLoss)),
      advice`if that is a mistake, undo the edit. If it was the last update, run "${command`docker openebs snapshot rollback -p ${name} --keep-data`}". If you wanted it: ${accept(name)}`,
      'the former data is unchanged',
    ),
  'deleted file': ({ name }, losses) =>
    wrong(
      'file-deleted',
      `project ${name}`,
      `${few(losses.map(({ key }) => plain(key)))} no longer ${losses.length === 1 ? 'exists' : 'exist'}`,
      advice`to get the last version back, run "${command`docker openebs project repair ${name}`}". If you wanted it: ${accept(name)}`,
      'the next "docker compose up" can fail, or start the project with other settings',
    ),
};

function describeReplacement(losses: readonly Loss[]): string {
  return `its volume ${few(losses.map(({ key }) => plain(key)))} was removed, and an empty one has taken its place`;
}

/** A local volume in place of a converted one needs undo again. */
function startAnew({ name, places, protection }: ProjectRecord, losses: readonly Loss[]): Advice {
  const needsConversion = losses.every(
    ({ key }) =>
      protection?.converted.includes(key) && places.some((one) => one.key === key && one.kind !== 'volume'),
  );
  const remedy = needsConversion ? command`docker openebs project protect ${name}` : accept(name);
  return advice`If you wanted to start anew: ${remedy}`;
}

function accept(project: string): Remedy {
  return command`docker openebs project accept ${project}`;
}
