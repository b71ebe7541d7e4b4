/** Finds out which objects a Docker event may have changed. */
import { type DockerEvent, routineActions, actionName } from '../docker/docker-event.js';
import { type ObjectKind, objectKinds } from '../docker/objects.js';
import { roleInEvent } from '../docker/container-labels.js';

/** An object to inspect, or all objects of a kind. */
export interface Affected {
  readonly kind: ObjectKind;
  /** Null: the event names no object, so all objects of the kind are listed again. */
  readonly id: string | null;
  /** The object was removed, and must not be inspected. */
  readonly isGone?: boolean;
}

/** Frequent actions that never change what an inspection returns. */
const ignoredActions = new Set([
  ...routineActions,
  'archive-path',
  'extract-to-dir',
  'export',
  'copy',
  'push',
  'save',
]);
/**
 * These actions can move a tag from one image to another. The engine sends no event for the image that loses
 * the tag, so all images are listed again.
 */
const taggingActions = new Set(['tag', 'load', 'import', 'pull', 'create']);

/**
 * The objects that an event may have changed: the one that it names, and the container that it involves,
 * because a container's inspection includes its networks and volumes.
 */
export function affectedBy(event: DockerEvent): Affected[] {
  const kind = objectKinds.find((known) => known === event.type);
  const action = actionName(event);
  if (kind === undefined || ignoredActions.has(action)) return [];
  // Older engines send no other event for the image that `docker commit` creates.
  if (kind === 'container' && action === 'commit') return [{ kind: 'image', id: null }];
  // In events of containers and images, this attribute is a label that a user has set.
  const container = kind === 'network' || kind === 'volume' ? (event.attributes['container'] ?? '') : '';
  const involved: Affected[] = container === '' ? [] : [{ kind: 'container', id: container }];
  const id = namesOneObject(event, kind) ? event.actorId : null;
  return [{ kind, id, ...goneBy(event) }, ...involved];
}

/**
 * Marks a removed volume as gone, so that it is not inspected. A local volume can have hidden a plugin volume
 * of the same name, as in an import. After an inspection, the engine would never accept the labels of that
 * plugin volume.
 */
function goneBy({ type, action }: DockerEvent): Pick<Affected, 'isGone'> {
  return type === 'volume' && action === 'destroy' ? { isGone: true } : {};
}

/**
 * True if the inspection can be delayed. These events happen while a container waits for its volumes, or a
 * command for a job, and an inspection would slow that down.
 */
export function canWait(event: DockerEvent, { kind }: Affected): boolean {
  if (event.type === 'volume') return kind === 'volume' && event.action === 'mount';
  // These networks give no address, and the container has an event of its own for its start and its end.
  if (event.type === 'network') return ['host', 'none'].includes(event.attributes['name'] ?? '');
  const role = roleInEvent(event.attributes);
  return role === 'job' || (role === 'initiator' && ['create', 'start'].includes(event.action));
}

function namesOneObject(event: DockerEvent, kind: ObjectKind): boolean {
  const { actorId } = event;
  // Some events name no object, for example a prune.
  if (actorId === '') return false;
  // An image can be named by its tag instead of its ID.
  if (kind === 'image') return actorId.startsWith('sha256:') && !taggingActions.has(actionName(event));
  // The event for the pull of a plugin contains the plugin's name and tag instead of its ID.
  return kind !== 'plugin' || /^[0-9a-f]{64}$/.test(actorId);
}
