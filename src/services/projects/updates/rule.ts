/**
 * The rule that docs/undo.md gives under "What an update is": which new containers are an update, and where
 * one ends. These functions only read their arguments.
 */
import { hash } from 'node:crypto';
import { labelsOf } from '../../../docker/container-labels.js';
import { mountsOf, usedContainersOf } from '../../../docker/container-spec.js';
import { HASH_LABEL, type SavedContainer } from '../../../docker/saved-container.js';
import { isAnonymousVolume } from '../../../lib/anonymous-volumes.js';
import { asList, asText } from '../../../lib/json.js';
import type { Definition } from '../model/definition.js';
import type { Deployment } from '../model/deployment.js';
import type { Manifest } from '../model/manifest.js';
import type { NewContainer, Update } from '../model/update.js';
import { lastStep } from '../snapshots/history.js';
import { settledContainers } from './former-containers.js';

/** Compose can wait this long for a health check between two containers of an update. */
export const UPDATE_MS = 5 * 60_000;
/** A migration by `compose run` can take this long before the `up` that belongs to it. */
const AFTER_ONE_OFF_MS = 60 * 60_000;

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

/** A container that `isChanged`, or a one-off that is not routine. */
export interface Change {
  readonly described: NewContainer;
  /** When an image of its repository was last pulled or built, in ms since 1970. 0 if that is not known. */
  readonly pulledAtMs: number;
}

/** Some changes that were noticed together, and what has happened before them. */
export interface Circumstances {
  readonly changes: readonly Change[];
  /** As in `Update`. */
  readonly files: string;
  readonly former: Definition;
  /** The oldest is first. */
  readonly manifests: readonly Manifest[];
  /** The name of the snapshot that was taken when Docker reported them, and whether it came too late. */
  readonly snapshot: { readonly name: string; readonly isLate: boolean } | undefined;
  readonly nowMs: number;
}

/** Returns the manifest of the last update with the changes added, or null if they begin a new update. */
export function joinLastUpdate(circumstances: Circumstances): Manifest | null {
  const { manifests, snapshot } = circumstances;
  const last = lastStep(manifests);
  if (last?.update === undefined || last.state === 'removing') return null;
  const isSameSnapshot = last.name === snapshot?.name;
  if (!isSameSnapshot && !continues(last.update, circumstances)) return null;
  const isLate = last.update.isLate || (isSameSnapshot && snapshot.isLate);
  return { ...last, update: withChanges({ ...last.update, isLate }, circumstances) };
}

/**
 * An update that begins while the writers are still held for the last one shares its snapshot: the data is
 * the same, and the containers in between have written nothing to it.
 */
export function countUpdates({ containers }: Update): number {
  const lasting = containers.filter(({ isOneOff }) => !isOneOff);
  const services = [...Map.groupBy(lasting, ({ service }) => service).values()];
  const versionsOf = (ofService: readonly NewContainer[]) =>
    new Set(ofService.map(({ configuration, image }) => `${image} ${configuration}`)).size;
  return Math.max(1, ...services.map(versionsOf));
}

/** Returns the update that begins with the changes. */
export function beginUpdate(circumstances: Circumstances): Update {
  const { files, snapshot } = circumstances;
  const isLate = snapshot === undefined || snapshot.isLate || hasMigratedEarlier(circumstances);
  return withChanges({ services: [], isLate, containers: [], noticedAt: '', files }, circumstances);
}

/**
 * True if the changes belong to an earlier update, such as `up` after `run migrate`. A second snapshot would
 * have a mix of both versions, and a rollback would choose it.
 */
function continues(update: Update, { changes, files, nowMs }: Circumstances): boolean {
  const noticedAtMs = Date.parse(update.noticedAt);
  const pauseMs = nowMs - noticedAtMs;
  const limitMs = update.containers.at(-1)?.isOneOff === true ? AFTER_ONE_OFF_MS : UPDATE_MS;
  const replacesOwn = ({ described: next }: Change) =>
    update.containers.some(
      (one) =>
        one.service === next.service &&
        (one.isOneOff || next.isOneOff ? one.image !== next.image : !isSame(one, next)),
    );
  const hasNewerImage = ({ described, pulledAtMs }: Change) =>
    pulledAtMs > noticedAtMs && !update.containers.some(({ image }) => image === described.image);
  return (
    pauseMs >= 0 &&
    pauseMs < limitMs &&
    files === update.files &&
    !changes.some(hasNewerImage) &&
    !changes.some(replacesOwn)
  );
}

/** True if a migration has run one of the new images, too long ago to count as the same update. */
function hasMigratedEarlier({ changes, former, manifests }: Circumstances): boolean {
  const isNew = (image: string) => !former.containers.some((one) => one.image.id === image);
  return (lastStep(manifests)?.update?.containers ?? []).some(
    ({ image, isOneOff }) =>
      isOneOff && isNew(image) && changes.some(({ described }) => described.image === image),
  );
}

function withChanges(update: Update, { changes, nowMs }: Circumstances): Update {
  const containers = [...update.containers, ...changes.map(({ described }) => described)];
  const services = [...new Set(containers.map(({ service }) => service))];
  return { ...update, services, containers, noticedAt: new Date(nowMs).toISOString() };
}

/**
 * Returns the hash for `Update.files`. Mounted files do not count, because other programs change them too.
 */
export function digestOfFiles({ files }: Deployment): string {
  const own = files.filter(({ mount }) => mount === undefined);
  return digestOf(own.map(({ copy, path }) => `${path} ${copy?.base64 ?? ''}`).toSorted());
}
