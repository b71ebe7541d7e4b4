/** Lets the small places of a run share a snapshot of restic (../restic/shared-snapshots.ts). */
import type { Ctx } from '../../../context.js';
import { hasCode, isTemporary } from '../../../errors.js';
import type { Backup } from '../format.js';
import {
  hasProblem,
  type OnProgress,
  type Repository,
  type Restic,
  type SharedRequest,
} from '../restic/restic.js';
import { MAX_PARTS } from '../restic/shared-snapshots.js';

/**
 * Returns the places of each snapshot.
 * @param minSharing with fewer small ones, each keeps a snapshot of its own, which is easier to restore with
 * plain restic
 */
export function groupsOf<Place>(
  all: readonly Place[],
  small: readonly Place[],
  minSharing: number,
): Place[][] {
  const sharing = small.length < minSharing ? [] : small;
  const shared = Map.groupBy(sharing, (_, index) => Math.floor(index / MAX_PARTS));
  return [...shared.values(), ...all.filter((one) => !sharing.includes(one)).map((one) => [one])];
}

/** True if the places of a shared snapshot that has failed for this reason may succeed one by one. */
export function mayBeCausedByPlace(reason: unknown): boolean {
  if (isTemporary(reason) || hasCode(reason, 'canceled')) return false;
  return !hasProblem(reason, 'unreachable', 'locked', 'full', 'missing', 'wrong password');
}

export type Part = SharedRequest['parts'][number];

/** Keeps a place open during `use`, whose signal may abort if the place is lost. */
export type Opener = <Result>(ctx: Ctx, use: (ctx: Ctx, part: Part) => Promise<Result>) => Promise<Result>;

/** Saves these places in one snapshot. If one of them fails, none is saved. */
export function saveGroup(
  ctx: Ctx,
  restic: Restic,
  repository: Repository,
  openers: readonly Opener[],
  onProgress: OnProgress,
): Promise<Backup[]> {
  return withAll(ctx, openers, async (inner, parts) =>
    parts[0] && parts.length === 1
      ? [await restic.backup(inner, repository, { ...parts[0], onProgress })]
      : restic.backupTogether(inner, repository, { parts, onProgress }),
  );
}

function withAll<Result>(
  ctx: Ctx,
  [open, ...others]: readonly Opener[],
  use: (ctx: Ctx, parts: readonly Part[]) => Promise<Result>,
): Promise<Result> {
  if (open === undefined) return use(ctx, []);
  return open(ctx, (inner, part) => withAll(inner, others, (last, parts) => use(last, [part, ...parts])));
}
