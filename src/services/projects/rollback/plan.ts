/** Compares a project with a snapshot, to say what a rollback would change. */
import type { Ctx } from '../../../context.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { few } from '../../../lib/text.js';
import { areSameContainers, differingFiles } from '../comparison.js';
import type { ProjectDeps } from '../deps.js';
import { findPlaces } from '../snapshots/draft.js';
import { sinceRollback } from '../snapshots/history.js';
import { ownVolumeNames, type ProjectObjects, type SavedVolume } from '../model/definition.js';
import { type Deployment, isOutside } from '../model/deployment.js';
import { existingDirectories, type Manifest } from '../model/manifest.js';
import { describePlace, isLeftBehind } from '../places/place.js';
import type {
  FileChange,
  ProjectRollbackRequest,
  RollbackPlan,
  ServiceChange,
  SnapshotSummary,
} from '../project-requests.js';
import { describeRefusals, findUnrestorable } from './directories.js';
import { findReturningLocals } from './volume-names.js';
import { countUpdates } from '../updates/rule.js';

/** What a rollback does to the data. */
export type DataChanges = Pick<RollbackPlan, 'volumes' | 'directories' | 'unchanged' | 'refusals'>;

export const NO_DATA_CHANGES: DataChanges = { volumes: [], directories: [], unchanged: [], refusals: [] };

/** @param target the snapshot, with only the data that the rollback takes from it */
export async function findDataChanges(
  ctx: Ctx,
  deps: ProjectDeps,
  target: Manifest,
  objects: ProjectObjects,
): Promise<DataChanges> {
  const { deployment, leftBehind = [], project } = target;
  // A volume without a snapshot still takes the place of a newer one with its name.
  const staysAsItIs = ({ id, lacksSnapshot, name }: SavedVolume) =>
    lacksSnapshot === true && objects.volumes.some((one) => one.id === id && one.name === name);
  const volumes = [
    ...ownVolumeNames({ volumes: target.volumes.filter((one) => !staysAsItIs(one)) }),
    ...(await findReturningLocals(ctx, deps, target)).map(({ name }) => name),
  ];
  const saved = existingDirectories(target);
  const refusals = await findUnrestorable(ctx, deps, target, objects);
  const directories = saved.map(({ path }) => path).filter((path) => !refusals.has(path));
  const places = await findPlaces(ctx, deps, { project, deployment, objects });
  const disks = await Promise.all(volumes.map((volume) => deps.pathMounts.disksIn(volume)));
  const written = [
    ...ownVolumeNames(objects),
    ...disks.flat().map(({ mountpoint }) => mountpoint),
    ...places.filter((place) => isLeftBehind(place) && !volumes.includes(place.source)).map(describePlace),
    ...leftBehind,
  ];
  return {
    volumes,
    directories,
    unchanged: [...new Set(written)].filter((one) => !volumes.includes(one) && !directories.includes(one)),
    refusals: describeRefusals(saved, refusals),
  };
}

export function fileChanges(deployment: Deployment, onDisk: Deployment): FileChange[] {
  const differing = differingFiles(deployment.files, onDisk.files);
  return deployment.files
    .filter(({ path }) => differing.includes(path))
    .map((file) => ({
      path: file.path,
      realPath: file.realPath,
      isOutside: isOutside(file, deployment),
      action: file.copy === null ? 'delete' : 'write',
    }));
}

export function serviceChanges(
  present: readonly SavedContainer[],
  saved: readonly SavedContainer[],
): ServiceChange[] {
  const services = new Set([...saved, ...present].map(({ service }) => service));
  return [...services].flatMap((service) => {
    const isOwn = (one: SavedContainer) => one.service === service;
    const [now, after] = [present.filter(isOwn), saved.filter(isOwn)];
    if (areSameContainers(now, after)) return [];
    const runs = (some: readonly SavedContainer[]) => some.some(({ wasRunning }) => wasRunning);
    const stops = after.length > 0 && runs(now) && !runs(after);
    return { service, now: now[0]?.image ?? null, after: after[0]?.image ?? null, ...(stops && { stops }) };
  });
}

/** Says where the software and the data, or the images and their sources, do not match afterwards. */
export function warningsOnSoftware(
  saved: Manifest,
  { dataOnly, onDisk }: ProjectRollbackRequest,
  present: readonly SavedContainer[],
): string[] {
  const changes = serviceChanges(present, saved.containers);
  if (dataOnly) {
    const others = changes.filter(({ now }) => now !== null).map(({ service }) => service);
    return others.length > 0 ? [`the present version of ${few(others)} has not run on this data`] : [];
  }
  const rebuilt = changes.filter(({ after, now }) => after && now && after.id !== now.id);
  const contexts = [saved.deployment, onDisk]
    .flatMap(({ contents }) => contents?.services ?? [])
    .filter(({ name }) => rebuilt.some(({ service }) => service === name))
    .flatMap(({ buildContext }) => buildContext ?? []);
  return [...new Set(contexts)].map(
    (context) =>
      `the build context ${context} is still the newer one, so "docker compose up --build" would repeat the update: take its files back yourself`,
  );
}

/** Leaves out the updates from before the last rollback, which may have undone them already. */
export function undoneUpdates(manifests: readonly Manifest[], target: Manifest): SnapshotSummary[] {
  const complete = manifests.filter(({ state }) => state === 'complete');
  return sinceRollback(complete)
    .filter(({ kind, sequence }) => kind === 'update' && sequence >= target.sequence)
    .map(summaryOf);
}

export function summaryOf({ name, kind, createdAt, update }: Manifest): SnapshotSummary {
  if (update === undefined) return { name, kind, createdAt, update };
  const { failure, isLate, services } = update;
  const count = countUpdates(update);
  return { name, kind, createdAt, update: { services, isLate, failure, ...(count > 1 && { count }) } };
}
