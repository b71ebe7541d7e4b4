/**
 * Looks for a database in each place that an update adds to a protected project, so that `status` can say
 * that it has no undo. Each backup looks again.
 */
import type { Ctx } from '../../../context.js';
import { WorkQueue } from '../../../lib/work-queue.js';
import type { ProjectTracker } from '../tracker.js';
import { isLeftBehind } from './place.js';

/** The pauses before the scans. A database creates its files some time after its first start. */
const PAUSES_MS = [10_000, 60_000, 15 * 60_000] as const;

export function scanNewPlaces(life: Ctx, tracker: ProjectTracker): void {
  /** By project: the keys of its places without undo, as of its last inspection. */
  const known = new Map<string, readonly string[]>();
  /** By project: the pauses that are left. */
  const pauses = new Map<string, number[]>();
  const queue = new WorkQueue(life, {
    what: 'look for a database in a new place',
    concurrency: 1,
    async run(project) {
      if (known.has(project)) await tracker.inspect(life, project, { scans: true });
      return pauses.get(project)?.shift() ?? null;
    },
  });
  tracker.onInspection((name, project) => {
    const before = known.get(name);
    if (project?.state.protection === undefined) {
      for (const map of [known, pauses]) map.delete(name);
      return;
    }
    const keys = project.places.filter(isLeftBehind).map(({ key }) => key);
    known.set(name, keys);
    if (before === undefined || keys.every((key) => before.includes(key))) return;
    const [firstMs, ...later] = PAUSES_MS;
    pauses.set(name, later);
    queue.addAfter(name, firstMs);
  });
}
