/** Reports what has happened to project snapshots, for the journal and the metrics. */
import type { ProjectDeps } from '../deps.js';
import type { Manifest } from '../model/manifest.js';

/** Reports an event about a project snapshot. A step that is repeated after a crash can report it twice. */
export function noteEvent(
  { events }: ProjectDeps,
  action: 'snapshot' | 'rollback' | 'destroy',
  { project, name, kind }: Manifest,
  more: Readonly<Record<string, string>> = {},
): void {
  events.note({ type: 'project', action, actorId: `${project}@${name}`, attributes: { kind, ...more } });
}
