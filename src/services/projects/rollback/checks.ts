/** Finds out whether a rollback can succeed, before it stops a container. */
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { describeDataRecovery } from '../../../lib/snapshot-names.js';
import { few } from '../../../lib/text.js';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import { isPlaceholder } from '../../../docker/container-spec.js';
import { nameOf } from '../../../docker/containers.js';
import type { ContainerSummary } from '../../../docker/shapes.js';
import { isPlainLocal } from '../../imports/front.js';
import type { ProjectDeps } from '../deps.js';
import type { Manifest } from '../model/manifest.js';
import type { SavedVolume } from '../model/definition.js';
import { findDeletedVolume, UsabilityCheck } from '../snapshots/usability.js';
import { registerWithLabels } from '../sending/volume-labels.js';
import { findHostProblems, type Present } from './host-check.js';
import { findReturningLocals, nameOutOfTrash } from './volume-names.js';
import { findSavedVolume, knownVolume } from '../snapshots/volume-operations.js';

/**
 * Checks that everything the snapshot needs exists, and that nothing blocks the rollback. Changes nothing.
 * @returns its volumes that are in the trash
 * @throws `conflict` with the remedy; `unavailable` if the host of a volume is down
 */
export async function checkRollback(
  ctx: Ctx,
  deps: ProjectDeps,
  target: Manifest,
  now: Present,
): Promise<SavedVolume[]> {
  const volumes = target.volumes.filter(({ id }) => id !== null);
  const removed: SavedVolume[] = [];
  const found = await Promise.all(volumes.map((volume) => findSavedVolume(ctx, deps, volume)));
  for (const volume of volumes.filter((_, index) => !found[index])) {
    await deps.records.trash.fetch(ctx, volume.id ?? '');
    if (findDeletedVolume(deps, volume)) removed.push(volume);
  }
  await rejectUnusable(ctx, deps, target);
  await checkContainerNames(ctx, deps, target, now);
  const problems = await findHostProblems(ctx, deps, target, now);
  if (problems.length > 0) throw refusal(target, problems.join('; '));
  const checked = { target, now, outsiders: await findOutsiders(ctx, deps, now) };
  const existing = volumes.filter((volume) => removed.includes(volume) || knownVolume(deps, volume));
  await Promise.all(existing.map(({ name }) => deps.pathMounts.rejectMountsBelow(name)));
  for (const volume of existing) await checkVolume(ctx, deps, checked, volume);
  for (const { name } of await findReturningLocals(ctx, deps, target)) {
    const record = deps.records.volume(name);
    if (record !== null) await rejectOtherUsers(ctx, deps, checked, { record, isRenamed: true });
  }
  return removed;
}

/**
 * Does `checkRollback`, and only then restores the volumes from the trash.
 * @returns one sentence for each restored volume
 */
export async function prepareRollback(
  ctx: Ctx,
  deps: ProjectDeps,
  target: Manifest,
  now: Present,
): Promise<string[]> {
  const removed = await checkRollback(ctx, deps, target, now);
  const restored: string[] = [];
  try {
    for (const volume of removed) restored.push(await restore(ctx, deps, target, volume));
    // The snapshots of a volume cannot be listed while it is in the trash.
    if (restored.length > 0) await rejectUnusable(ctx, deps, target);
    return restored;
  } catch (cause) {
    const { code, message } = AppError.from(cause);
    throw new AppError(code, [message, ...restored.map((done) => `The plugin ${done}`)].join('. '), {
      cause,
    });
  }
}

/**
 * For a rollback that keeps the data. Docker would give the containers a new, empty volume.
 * @throws `conflict` if no volume has the name of one that they mount
 */
export async function requirePresentVolumes(
  ctx: Ctx,
  { engine }: ProjectDeps,
  target: Manifest,
): Promise<void> {
  for (const { id, isMounted, name } of target.volumes)
    if (id !== null && isMounted && (await engine.inspect(ctx, 'volumes', name)) === null)
      throw refusal(
        target,
        `its volume ${name} was removed, so it has no data to keep: leave out --keep-data`,
      );
}

/**
 * For a rollback that takes the data.
 * @throws `conflict` if the snapshot of the data has failed
 */
export function rejectIfWithoutData(saved: Manifest): void {
  if (saved.update?.failure === undefined) return;
  throw refusal(
    saved,
    'it has no data. Leave out --at for the newest snapshot that has some, or start its software on the present data with --keep-data',
  );
}

async function rejectUnusable(ctx: Ctx, deps: ProjectDeps, target: Manifest): Promise<void> {
  const { intactParts, blockers, usable, warnings } = await new UsabilityCheck(ctx, deps).of(target);
  if (usable === 'unknown') throw new AppError('unavailable', refusal(target, warnings.join('; ')).message);
  if (usable === 'no')
    throw refusal(
      target,
      [[...blockers, ...warnings].join('; '), describeDataRecovery(intactParts)].filter(Boolean).join('. '),
    );
}

async function checkContainerNames(
  ctx: Ctx,
  { engine }: ProjectDeps,
  target: Manifest,
  now: Present,
): Promise<void> {
  for (const { name } of target.containers) {
    if (now.containers.some((one) => one.name === name)) continue;
    const holder = await engine.inspect(ctx, 'containers', name);
    if (holder !== null && isPlaceholder(holder.Config))
      throw refusal(target, 'the project has not run since its restore: first run "docker compose up -d"');
    if (holder !== null && !now.containers.some(({ id }) => id === holder.Id))
      throw refusal(target, `a container outside of the project has the name ${name}: rename that container`);
  }
}

interface Checked {
  readonly target: Manifest;
  readonly now: Present;
  readonly outsiders: readonly Outsider[];
}

/** A container of this host that is not part of the project, with the result of `volumesOf`. */
type Outsider = ContainerSummary & { readonly volumes: readonly string[] };

async function findOutsiders(ctx: Ctx, { engine }: ProjectDeps, now: Present): Promise<Outsider[]> {
  const all = await engine.list(ctx, 'containers');
  return all
    .filter(({ Id }) => !now.containers.some(({ id }) => id === Id))
    .map((one) => ({ ...one, volumes: engine.volumesOf(one) }));
}

/** Checks the volume of the snapshot, and the one that has its name now. */
async function checkVolume(
  ctx: Ctx,
  deps: ProjectDeps,
  checked: Checked,
  volume: SavedVolume,
): Promise<void> {
  const { name } = volume;
  const [own, holder] = [knownVolume(deps, volume), deps.records.volume(name)];
  const isObserved = checked.now.volumes.some((one) => one.name === name && one.id === holder?.id);
  const inspected = isObserved ? null : await deps.engine.inspect(ctx, 'volumes', name);
  if (inspected !== null && isPlainLocal(inspected)) rejectUsersOfLocal(checked, name);
  else if (inspected !== null && (holder === null || inspected.Status.id !== holder.id))
    throw refusal(
      checked.target,
      `a volume of the driver ${inspected.Driver} has the name of its volume ${name}, and the plugin cannot rename it. Copy the files that you need out of it before you remove it, and repeat the rollback`,
    );
  const isRenamed = own?.name !== name;
  for (const record of isRenamed ? [own, holder] : [own])
    if (record !== null) await rejectOtherUsers(ctx, deps, checked, { record, isRenamed });
}

function rejectUsersOfLocal({ outsiders, target }: Checked, name: string): void {
  const others = outsiders.filter(({ Mounts }) => Mounts.some(({ Name }) => Name === name));
  if (others.length > 0) throw refusal(target, describeRenaming(name, few(others.map(nameOf))));
}

function describeRenaming(volume: string, outsiders: string): string {
  return `the rollback must rename volume ${volume}, but containers outside of the project have it: ${outsiders}. Create them again without it`;
}

/** A stopped container matters only if its volume gets another name. */
async function rejectOtherUsers(
  ctx: Ctx,
  { engine, liveness, node, records }: ProjectDeps,
  { now, outsiders, target }: Checked,
  { record, isRenamed }: { readonly record: VolumeRecord; readonly isRenamed: boolean },
): Promise<void> {
  const { name } = record;
  const user = records.usedBy(record) ?? node;
  if (user !== node && !isUnavailable(liveness, user))
    throw refusal(
      target,
      `host ${records.nodeName(user)} uses volume ${name}: stop the containers there first`,
    );
  if (!outsiders.some(({ volumes }) => volumes.includes(name))) return;
  const users = await engine.volumeUsers(ctx, name, isRenamed ? 'all' : 'running');
  const others = few(
    [...new Set(users)].filter((one) => !now.containers.some((member) => member.name === one)),
  );
  if (others === '') return;
  throw refusal(
    target,
    isRenamed
      ? describeRenaming(name, others)
      : `other containers use its volume ${name}, and would get the older data too: stop ${others} first`,
  );
}

/**
 * If a newer volume has its name, the restored volume gets a temporary name until the containers have
 * stopped.
 */
async function restore(ctx: Ctx, deps: ProjectDeps, target: Manifest, volume: SavedVolume): Promise<string> {
  const { id, name, spec } = volume;
  const newName = await nameOutOfTrash(ctx, deps, target, volume);
  await deps.restoreVolume(id ?? '', newName).catch((reason: unknown) => {
    throw hasCode(reason, 'not_found')
      ? refusal(target, `its volume ${name} is no longer in the trash`)
      : reason;
  });
  if (newName !== name) return `took the former volume ${name} out of the trash, as ${newName}`;
  await registerWithLabels(ctx, deps, { name, spec });
  return `took volume ${name} out of the trash`;
}

function refusal({ project, name }: Manifest, cause: string): AppError {
  return new AppError('conflict', `cannot roll project ${project} back to ${name}: ${cause}`);
}
