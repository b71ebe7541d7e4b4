/**
 * Notices that a user removes a local volume of a protected project. Such a volume has no ID, so only
 * Docker's event shows that the next one with its name is another one.
 */
import type { Ctx } from '../../../context.js';
import type { StreamItem } from '../../../docker/docker-event.js';
import type { ProjectRecord } from '../hosts/records.js';
import type { Loss } from '../model/loss.js';
import type { Project } from '../model/project.js';
import type { ProjectState } from '../model/state.js';

const PREFIX = 'local volume ';

interface Tracker {
  protectedProjects(): ProjectRecord[];
  change(ctx: Ctx, project: string, change: (now: ProjectState) => ProjectState): Promise<void>;
}

interface Locks {
  running(ctx: Ctx, project: string): Promise<object | undefined>;
}

/** A restore that replaces the volume ends its loss. */
export async function noteRemoval(ctx: Ctx, tracker: Tracker, locks: Locks, item: StreamItem): Promise<void> {
  if (item.kind !== 'event' || item.event.type !== 'volume' || item.event.action !== 'destroy') return;
  const key = item.event.actorId;
  for (const { name } of tracker.protectedProjects().filter((project) => keepsDataIn(project, key))) {
    const isByUser = (await locks.running(ctx, name)) === undefined;
    const noticedAt = new Date().toISOString();
    const loss: Loss = { id: `${PREFIX}${key} ${noticedAt}`, kind: 'replaced volume', key, noticedAt };
    await tracker.change(ctx, name, ({ losses = [], ...state }) => {
      const earlier = losses.find((one) => isOfLocalVolume(one) && one.key === key);
      const others = losses.filter((one) => one !== earlier);
      return { ...state, losses: isByUser ? [...others, earlier ?? loss] : others };
    });
  }
}

/** Returns the losses of `noteRemoval` that still hold. */
export function remainingRemovals({ places, state }: Project): Loss[] {
  const { acceptedLosses = [], losses = [], protection } = state;
  return losses
    .filter((loss) => isOfLocalVolume(loss) && !acceptedLosses.includes(loss.id))
    .filter(({ key }) => keepsDataIn({ places: [...places], protection }, key));
}

function isOfLocalVolume({ id }: Loss): boolean {
  return id.startsWith(PREFIX);
}

/** An anonymous volume has another key, and ends with its container. A share keeps its files. */
function keepsDataIn({ places, protection }: Pick<ProjectRecord, 'places' | 'protection'>, volume: string) {
  if (protection === undefined || protection.converted.includes(volume)) return false;
  return places.some(
    ({ isLeftOut, isShare, key, kind, mounts }) =>
      kind === 'local volume' && key === volume && !isLeftOut && !isShare && mounts.length > 0,
  );
}
