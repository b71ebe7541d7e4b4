/** Checks that a host can take all its volumes along, and removes them from the cluster that it leaves. */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { few } from '../../lib/text.js';
import { keys } from '../state/keys.js';
import type { State } from '../state/state.js';
import { unchanged } from '../state/transaction.js';
import { type ClusterRecords, readCluster } from './conflicts.js';
import { bundlesOf, isCarriedBy, listerOf, type VolumeBundle } from './selection.js';

/** Returns what would lose a volume if the node went with its own ones, each with its remedy. */
export function findDepartureBlockers(cluster: ClusterRecords, node: string): string[] {
  const list = listerOf(cluster.entries);
  const all = bundlesOf(list);
  const stored = all.filter(({ volume }) => volume.replicas.some((replica) => replica.node === node));
  const unreadable = list(keys.volumes)
    .filter(
      ({ key, value }) => value.includes(node) && !all.some((one) => keys.volume(one.volume.name) === key),
    )
    .map(({ key }) => key.slice(keys.volumes.length));
  const busy = stored.filter(
    ({ volume }) =>
      !isCarriedBy(volume, node) || volume.reservation !== undefined || volume.replicas.length > 1,
  );
  const lent = stored.filter(({ attachment }) => attachment !== null && attachment.node !== node);
  const borrowed = all.filter((one) => one.attachment?.node === node && !stored.includes(one));
  const blocker = (names: readonly string[], text: (listed: string) => string) =>
    names.length === 0 ? [] : [text(few(names, 50))];
  return [
    ...blocker(unreadable, (names) => `the records of ${names} are unreadable: see "docker openebs status"`),
    ...blocker(namesOf(busy), (names) => `operations are changing ${names}: wait for their end`),
    ...blocker(
      namesOf(lent),
      (names) => `other hosts use ${names}: stop their containers, or move these volumes`,
    ),
    ...blocker(
      namesOf(borrowed),
      (names) =>
        `it uses ${names}, but does not store them: stop their containers, or move these volumes here`,
    ),
  ];
}

function namesOf(bundles: readonly VolumeBundle[]): string[] {
  return bundles.map(({ volume }) => volume.name);
}

/** @throws `in_use` */
export async function rejectBlockedDeparture(ctx: Ctx, state: State, node: string): Promise<void> {
  const blockers = findDepartureBlockers(await readCluster(ctx, state, []), node);
  if (blockers.length > 0)
    throw new AppError(
      'in_use',
      `this host cannot take its volumes along, because ${blockers.join('. Also, ')}`,
    );
}

/** Frees the names of the volumes that the node takes along, unless another host has just attached one. */
export async function removeDeparted(
  ctx: Ctx,
  state: State,
  node: string,
  ids: readonly string[],
): Promise<void> {
  const cluster = await readCluster(ctx, state, []);
  for (const { attachment, volume } of ids.flatMap((id) => cluster.volume(id) ?? [])) {
    if (!isCarriedBy(volume, node) || (attachment?.node ?? node) !== node) continue;
    const touched = [keys.volume(volume.name), keys.target(volume.id), keys.attachment(volume.id)];
    await state.transact(ctx, {
      if: touched.map((key) => unchanged(key, cluster.get(key))),
      then: touched.map((key) => ({ delete: key })),
    });
  }
}
