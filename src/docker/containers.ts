/** What the engine's list of containers means. */
import { DEPENDS_ON_LABEL, PROJECT_LABEL } from './container-labels.js';
import type { Container, ContainerSummary } from './shapes.js';

/** A container as the engine lists it, with the volumes that may belong to this plugin. */
export interface ListedContainer {
  readonly id: string;
  readonly name: string;
  readonly image: string;
  /**
   * Names of its volumes, sorted, without those of the driver `local`. The plugin can be installed under any
   * name, so this cannot leave out those of other plugins: at worst, a volume with the same name is not
   * removed.
   */
  readonly volumes: readonly string[];
  /** Its Compose project. */
  readonly project?: string | undefined;
  /** Also while it is paused, but not while it waits for a restart. */
  readonly isRunning?: true | undefined;
  /** Another container of its project starts only after it has ended, as after a migration. */
  readonly isOneTime?: true | undefined;
}

/** Returns the IDs of the containers whose end another one of their project waits for. */
export function oneTimeContainers(
  containers: readonly Pick<ContainerSummary, 'Id' | 'Labels'>[],
): Set<string> {
  const keyOf = (labels: Readonly<Record<string, string>>, service = '') =>
    `${labels[PROJECT_LABEL] ?? ''}/${service}`;
  const awaited = new Set<string>();
  for (const { Labels } of containers)
    for (const entry of (Labels[DEPENDS_ON_LABEL] ?? '').split(',')) {
      const [service, condition] = entry.split(':');
      if (condition === 'service_completed_successfully') awaited.add(keyOf(Labels, service));
    }
  const found = containers.filter(({ Labels }) =>
    awaited.has(keyOf(Labels, Labels['com.docker.compose.service'])),
  );
  return new Set(found.map(({ Id }) => Id));
}

export { PROJECT_LABEL } from './container-labels.js';

/** True for the name of this plugin, with or without a tag. */
export const isOwnDriver = (driver: string) => /^openebs(:|$)/.test(driver);

/** A volume of Docker's own driver. */
export interface LocalVolume {
  readonly directory: string;
  /** Its Compose project. */
  readonly project?: string;
}

type Mounts = readonly { readonly Name?: string | undefined; readonly Driver?: string | undefined }[];

/**
 * The names of a container's volumes that belong to this plugin. Volumes of other drivers can have the same
 * names.
 */
export function ownVolumesOf(mounts: Mounts): string[] {
  return volumesOf(mounts, isOwnDriver);
}

/**
 * The names of a container's volumes that may belong to this plugin, which can be installed under any name.
 */
export function pluginVolumesOf({ Mounts }: Pick<Container, 'Mounts'>): string[] {
  return volumesOf(Mounts, (driver) => driver !== 'local');
}

/** The sources of a container's bind mounts. */
export function bindSourcesOf({ Mounts }: Pick<Container, 'Mounts'>): string[] {
  return Mounts.filter(({ Type }) => Type === 'bind').map(({ Source }) => Source);
}

/** The sorted names of a container's volumes whose driver is wanted. */
function volumesOf(mounts: Mounts, isWanted: (driver: string) => boolean): string[] {
  const own = mounts.flatMap(({ Name = '', Driver = '' }) =>
    Name !== '' && Driver !== '' && isWanted(Driver) ? [Name] : [],
  );
  // Docker lists them in random order, and lists a volume twice if it is mounted at two paths.
  return [...new Set(own)].toSorted();
}

/** One of the plugin's own containers, as the engine lists it. */
export interface OwnContainer {
  /** Empty if the container belongs to no volume. */
  readonly volume: string;
  /** Also true while it is paused, or waits for a restart. */
  readonly runs: boolean;
}

/**
 * Decides whether a stopped container may be removed.
 * @param mounted the directories of the host that the container mounts
 */
export type IsOrphaned = (name: string, mounted: readonly string[]) => Promise<boolean>;

/** The name of an inspected or listed container, without Docker's leading slash. */
export function nameOf(container: Pick<Container, 'Name'> | Pick<ContainerSummary, 'Id' | 'Names'>): string {
  const name = 'Names' in container ? (container.Names[0] ?? container.Id) : container.Name;
  return name.replace(/^\//, '');
}
