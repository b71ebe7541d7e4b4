/** Says which containers a project had before an update, from a definition that was read during it. */
import { DEPENDS_ON_LABEL, labelsOf, NUMBER_LABEL } from '../../../docker/container-labels.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { asText } from '../../../lib/json.js';
import type { Definition } from '../model/definition.js';
import type { NewContainer } from '../model/update.js';

/** Compose gives a container this prefix until it has removed the one that it replaces. */
const TEMPORARY_PREFIX = /^[0-9a-f]{12}_/;

/**
 * Returns the containers of a definition without those that Compose was about to replace when it was read,
 * and with the names that their successors get.
 */
export function settledContainers({ containers }: Pick<Definition, 'containers'>): SavedContainer[] {
  const finalName = ({ name, spec }: SavedContainer) =>
    NUMBER_LABEL in labelsOf(spec) ? name.replace(TEMPORARY_PREFIX, '') : name;
  const successors = new Set(containers.filter((one) => finalName(one) !== one.name).map(finalName));
  return containers
    .filter(({ name }) => !successors.has(name))
    .map((one) => ({ ...one, name: finalName(one) }));
}

/**
 * Returns the containers that a rollback of the update creates. The updater may have stopped or removed any
 * of them already, so those that it has touched count as running, unless they are jobs or have a profile.
 * @param states of the containers that exist now, by ID
 */
export function formerContainers(
  former: Definition,
  changed: readonly NewContainer[],
  states: ReadonlyMap<string, string>,
): SavedContainer[] {
  const containers = settledContainers(former);
  const services = former.deployment.contents?.services ?? [];
  return containers.map((container) => {
    const { id, service } = container;
    const state = states.get(id);
    const isReplaced = changed.some((one) => one.service === service && !one.isOneOff);
    const hasProfile = services.some(({ name, profiles }) => name === service && profiles.length > 0);
    const isTouched = isReplaced || ((state === undefined || container.wasRunning) && !hasProfile);
    const wasRunning = isRunningState(state) || (isTouched && !isJob(service, containers));
    return { ...container, wasRunning };
  });
}

/** True for the state of a listed container that no prune removes. */
export function isRunningState(state: string | undefined): boolean {
  return ['running', 'paused', 'restarting'].includes(state ?? '');
}

function isJob(service: string, containers: readonly SavedContainer[]): boolean {
  return containers.some(({ spec }) =>
    asText(labelsOf(spec)[DEPENDS_ON_LABEL])
      .split(',')
      .some((entry) => entry.startsWith(`${service}:service_completed_successfully`)),
  );
}
