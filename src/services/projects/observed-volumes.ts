/** Finds the volumes of a Compose project in the engine of this host, and which of them are its own. */
import type { Ctx } from '../../context.js';
import { projectFilter } from '../../docker/client.js';
import { listMembers } from '../../docker/compose-objects.js';
import { labelsOf, PROJECT_LABEL } from '../../docker/container-labels.js';
import type { Container, Mount, Volume } from '../../docker/shapes.js';
import type { PathMount } from '../../volumes/paths/list.js';
import type { Core } from '../core.js';
import type { SavedVolume } from './model/definition.js';

/** Names of volumes that belong to a project if they exist, even if no container or label refers to them. */
export interface MoreVolumes {
  /** Those in its Compose files. */
  readonly declared?: readonly string[];
  /** Those of a snapshot. They always count as the project's own. */
  readonly required?: readonly string[];
}

/** The part of `observeProject` for which no container has to be inspected. */
export interface ProjectVolumes {
  readonly hasContainers: boolean;
  readonly volumes: SavedVolume[];
}

interface Members {
  readonly project: string;
  /** As the engine lists or inspects them. */
  readonly members: readonly Pick<Container, 'Mounts'>[];
}

export async function observeProjectVolumes(ctx: Ctx, core: Core, project: string): Promise<ProjectVolumes> {
  const members = await listMembers(ctx, core.engine, project);
  return {
    hasContainers: members.length > 0,
    volumes: await observeVolumes(ctx, core, { project, members }),
  };
}

/** Returns the volumes in the order of their names. */
export async function observeVolumes(
  ctx: Ctx,
  core: Core,
  { project, members }: Members,
  { declared = [], required = [] }: MoreVolumes = {},
): Promise<SavedVolume[]> {
  const { engine } = core;
  const mounts = members.flatMap(({ Mounts }) => Mounts);
  const mounted = mounts.map((mount) => volumeOf(core, mount));
  const labeled = await engine.list(ctx, 'volumes', projectFilter(project));
  const atPaths = core.pathMounts.all().flatMap((one) => (one.project === project ? one.volume : []));
  const volumeNames = new Set([
    ...mounted,
    ...atPaths,
    ...labeled.map(({ Name }) => Name),
    ...declared,
    ...required,
  ]);
  volumeNames.delete('');
  const unlabeled = atPaths.length > 0 ? await engine.list(ctx, 'volumes', { name: atPaths }) : [];
  const own = await ownAmong(ctx, core, [
    ...labeled,
    ...unlabeled.filter(({ Name }) => atPaths.includes(Name)),
  ]);
  const volumes = await Promise.all(
    [...volumeNames]
      .toSorted()
      .map((name) => observeVolume(ctx, core, name, mounted.includes(name), own.get(name))),
  );
  return volumes
    .flat()
    .map((one) =>
      !required.includes(one.name) && isBorrowed(core, project, one, mounts) ? { ...one, id: null } : one,
    );
}

/**
 * True for a volume of another project, and for an external one that the project only reads. A rollback must
 * leave their data alone.
 */
function isBorrowed(
  core: Core,
  project: string,
  { name, spec }: SavedVolume,
  mounts: readonly Mount[],
): boolean {
  const owner = pathMountOf(core, name)?.project ?? labelsOf(spec)[PROJECT_LABEL];
  if (owner !== undefined) return owner !== project;
  const own = mounts.filter(({ Name }) => Name === name);
  return own.length > 0 && own.every(({ RW }) => !RW);
}

/** Returns the name of the volume that a mount gives to its container; empty if there is none. */
function volumeOf({ engine }: Core, { Name, Source, Type }: Mount): string {
  return Type === 'bind' ? (engine.pathMounts.at(Source)?.volume ?? '') : Name;
}

function pathMountOf({ pathMounts }: Core, name: string): PathMount | undefined {
  return pathMounts.all().find(({ volume }) => volume === name);
}

/**
 * Returns the listed volumes of this plugin, by name. The plugin can be installed under any name, so one of
 * them is inspected to learn it. Inspecting all is slow: for each, the engine calls the plugin four times.
 */
async function ownAmong(ctx: Ctx, core: Core, listed: readonly Volume[]): Promise<Map<string, Volume>> {
  const sample = listed.find(({ Driver, Name }) => Driver !== 'local' && core.records.readableVolume(Name));
  const inspected = sample ? await core.engine.inspect(ctx, 'volumes', sample.Name) : null;
  const isOwn = inspected !== null && inspected.Status.id === core.records.readableVolume(inspected.Name)?.id;
  const own = listed.filter(({ Driver }) => isOwn && Driver === inspected.Driver);
  return new Map(own.map((volume) => [volume.Name, volume]));
}

/** @param listed what `ownAmong` has found */
async function observeVolume(
  ctx: Ctx,
  core: Core,
  name: string,
  isMounted: boolean,
  listed: Volume | undefined,
): Promise<SavedVolume[]> {
  const mount = pathMountOf(core, name);
  const describe = ({ Driver, Labels, Options }: Volume, id: string | null): SavedVolume[] => [
    {
      name,
      id,
      isMounted,
      ...(mount && { path: mount.named }),
      spec: { Driver, DriverOpts: Options, Labels },
    },
  ];
  // Only an inspection waits for a volume that is being created or removed.
  const ready = listed && (await core.records.fetchRecord(ctx, name));
  if (listed && ready?.status === 'ready') return describe(listed, ready.id);

  const inspected = await core.engine.inspect(ctx, 'volumes', name);
  if (inspected === null) return [];
  // A volume of another driver can have the name of one of this plugin.
  const record = inspected.Driver === 'local' ? null : await core.records.fetch(ctx, name);
  return describe(inspected, inspected.Status.id === record?.id ? record.id : null);
}
