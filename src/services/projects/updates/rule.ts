/**
 * Decides which new containers are an update, and where one ends. These functions only read their arguments.
 */
import { hash } from 'node:crypto';
import { DEPENDS_ON_LABEL, labelsOf } from '../../../docker/container-labels.js';
import { mountsOf, usedContainersOf } from '../../../docker/container-spec.js';
import { HASH_LABEL, type SavedContainer } from '../../../docker/saved-container.js';
import { isAnonymousVolume } from '../../../lib/anonymous-volumes.js';
import { asList, asText } from '../../../lib/json.js';
import type { Definition } from '../model/definition.js';
import type { Deployment } from '../model/deployment.js';
import type { Manifest } from '../model/manifest.js';
import type { NewContainer, Update } from '../model/update.js';

/** Compose can wait this long for a health check between two containers of an update. */
export const UPDATE_MS = 5 * 60_000;
/** A migration by `compose run` can take this long before the `up` that belongs to it. */
const AFTER_ONE_OFF_MS = 60 * 60_000;

const NUMBER_LABEL = 'com.docker.compose.container-number';
/** Compose gives a container this prefix until it has removed the one that it replaces. */
const TEMPORARY_PREFIX = /^[0-9a-f]{12}_/;

const digestOf = (value: unknown) => hash('sha256', JSON.stringify(value)).slice(0, 16);

/**
 * Describes a container for comparisons. Of a one-off, only the image and the variables count, because each
 * `compose run` has a command of its own.
 */
export function describeContainer({ image, service, spec }: SavedContainer, isOneOff: boolean): NewContainer {
  const variables = asList(spec['Env']).map(asText).toSorted();
  const mounts = mountsOf(spec)
    .filter(({ source }) => !isAnonymousVolume(source))
    .map(({ source, target }) => `${source}:${target}`);
  // That hash has the IDs of the containers that it uses, which are new after each `down`.
  const ofCompose = usedContainersOf(spec).length > 0 ? '' : labelsOf(spec)[HASH_LABEL];
  // Managers that replace a container keep its labels, so the hash of Compose is not enough.
  const rest = isOneOff ? [] : [ofCompose, spec['Cmd'] ?? [], spec.Entrypoint, mounts.toSorted()];
  return { service, image: image.id, configuration: digestOf([variables, rest]), isOneOff };
}

/** True if no container of the service had this image and configuration. */
export function isChanged(container: NewContainer, former: Definition): boolean {
  const present = settledContainers(former).map((one) => describeContainer(one, false));
  return !present.some((one) => isSame(one, container));
}

/**
 * True if the project runs what a one-off runs, or an update since the last rollback has. With the same
 * files, only its image counts: a job can get other variables each night.
 * @param files as in `Update`
 */
export function isRoutine(
  oneOff: NewContainer,
  files: string,
  former: Definition,
  manifests: readonly Manifest[],
): boolean {
  const sinceRollback = manifests.slice(manifests.findLastIndex(({ kind }) => kind === 'rollback') + 1);
  const present = {
    files: digestOfFiles(former.deployment),
    containers: settledContainers(former).map((one) => describeContainer(one, true)),
  };
  return [present, ...sinceRollback.flatMap(({ update }) => update ?? [])].some((known) =>
    known.containers.some((one) =>
      known.files === files ? one.image === oneOff.image : isSame(one, oneOff),
    ),
  );
}

function isSame(one: NewContainer, other: NewContainer): boolean {
  const { configuration, image, service } = other;
  return one.service === service && one.image === image && one.configuration === configuration;
}

/** What has happened around some changed containers. */
export interface Circumstances {
  readonly containers: readonly NewContainer[];
  /** As in `Update`. */
  readonly files: string;
  /** The IDs of their images that were pulled or built after the last container of the earlier update. */
  readonly newerImages: readonly string[];
  readonly nowMs: number;
}

/**
 * True if the containers belong to an earlier update, such as `up` after `run migrate`. A second snapshot
 * would have a mix of both versions, and a rollback would choose it.
 */
export function continues(update: Update, { containers, files, newerImages, nowMs }: Circumstances): boolean {
  const pauseMs = nowMs - Date.parse(update.noticedAt);
  const limitMs = update.containers.at(-1)?.isOneOff === true ? AFTER_ONE_OFF_MS : UPDATE_MS;
  const replacesOwn = (next: NewContainer) =>
    update.containers.some(
      (one) =>
        one.service === next.service &&
        (one.isOneOff || next.isOneOff ? one.image !== next.image : !isSame(one, next)),
    );
  const hasNewImage = newerImages.some((id) => !update.containers.some(({ image }) => image === id));
  return (
    pauseMs >= 0 &&
    pauseMs < limitMs &&
    files === update.files &&
    !hasNewImage &&
    !containers.some(replacesOwn)
  );
}

/**
 * Returns the hash for `Update.files`. Mounted files do not count, because other programs change them too.
 */
export function digestOfFiles({ files }: Deployment): string {
  const own = files.filter(({ mount }) => mount === undefined);
  return digestOf(own.map(({ copy, path }) => `${path} ${copy?.base64 ?? ''}`).toSorted());
}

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
