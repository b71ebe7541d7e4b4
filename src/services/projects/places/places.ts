/** Finds each place where a project keeps data, from its definition. Pure functions. */
import { labelsOf, PROJECT_LABEL } from '../../../docker/container-labels.js';
import { mountsOf } from '../../../docker/container-spec.js';
import { isOwnDriver } from '../../../docker/containers.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { isAnonymousVolume } from '../../../lib/anonymous-volumes.js';
import { isWithin } from '../../../lib/paths.js';
import { plain } from '../../../lib/text.js';
import { type DeclaredMount, unparsedFilesOf, UNTRUSTED } from '../model/deployment.js';
import type { Definition, SavedVolume } from '../model/definition.js';
import type { Place, PlaceMount } from '../model/place.js';
import type { ProjectState } from '../model/state.js';
import { placesOfOwnDirectories } from './own-directories.js';

/** What the labels of a service say about its data. */
export interface ServiceLabels {
  /** The paths in its containers whose data is left out. */
  readonly excluded: readonly string[];
  readonly stopsForBackup: boolean;
}

/** All that decides about the places of a project. */
export interface PlaceFacts extends Pick<
  ProjectState,
  'databases' | 'ownDirectories' | 'protection' | 'smallDirectories' | 'unmountedLogs'
> {
  readonly definition: Omit<Definition, 'networks'>;
  /** By service. */
  readonly labels: ReadonlyMap<string, ServiceLabels>;
  /** Where the host has disks and shares, without the paths of volumes. */
  readonly mountpoints?: readonly string[];
}

/** The key of the place that stands for Compose files whose paths are unknown. */
export const COMPOSE_FILES = 'compose-files';

/**
 * These paths describe or reach the host itself. A container that can write there keeps no data of its own.
 */
const NO_DATA = [
  /^\/(boot|dev|proc|sys|var\/lock|(var\/)?run(?!\/media\/)|(usr\/)?(s?bin|lib(32|64|x32|exec)?))(\/|$)/,
  /^\/usr\/(include|src\/(linux[^/]*|kernels)|share\/(zoneinfo|fonts|ca-certificates))(\/|$)/,
  /^\/(|etc|usr|usr\/src|tmp|var|var\/(lib|log|tmp)|var\/lib\/docker(\/volumes)?)$/,
  /^\/var\/(lib\/(docker\/(containers|image|overlay2|plugins)|containerd|openebs)|log\/journal)(\/|$)/,
  /^\/etc\/(localtime|timezone|TZ|passwd|group|shadow|hosts|hostname|machine-id|os-release|resolv\.conf|nsswitch\.conf|ssl\/certs)(\/|$)/,
  /^\/tmp\/\.X11-unix(\/|$)|\.sock(et)?$/,
];
/** A container that only reads these is a monitor, or a shipper of logs. */
const READ_BY_MONITORS = '/var/log/';

/** Returns the places of a project: those with data first. */
export function placesOf(facts: PlaceFacts): Place[] {
  const { containers, volumes, deployment } = facts.definition;
  const uses = usesOf(containers);
  const binds = [...uses.values()].filter(({ type }) => type === 'bind');
  const ofVolumes = volumes.map((volume) => {
    const bound = binds.filter(({ source }) => isInVolume(source, volume));
    const mounts = [uses.get(`volume ${volume.name}`) ?? [], bound].flat().flatMap((use) => use.mounts);
    return placeOfVolume(facts.definition.project, volume, mounts);
  });
  const ofPaths = placesOfPaths(facts, binds).filter(
    ({ source }) => !volumes.some((volume) => isInVolume(source, volume)),
  );
  const contexts = (deployment.contents?.buildContexts ?? [])
    .filter((source) => !hasNoData(source))
    .map((source): Found =>
      isRefused(facts, source)
        ? untrustedPlaceOf(source)
        : { kind: 'project files', source, key: source, mounts: [] },
    );
  const variables = [...new Set(deployment.shellVariables?.map(({ name }) => name))].map((source): Found => ({
    kind: 'shell variable',
    source,
    key: source,
    mounts: [],
  }));
  const unparsed = unparsedFilesOf(deployment).map(({ path, reason }): Found => ({
    kind: 'unparsed file',
    source: path,
    key: path,
    mounts: [],
    reason,
  }));
  const used = [...ofVolumes, ...ofPaths, ...contexts];
  const { ownDirectories, protection = { excluded: [], kept: [] } } = facts;
  const unused =
    ownDirectories?.of === deployment.source.directory
      ? placesOfOwnDirectories(ownDirectories, protection, used)
      : [];
  const all = [
    ...mergeByKey([...used, ...unused, ...missingFilesOf(facts), ...acceptedFilesOf(facts)]),
    ...ofVolumes.flatMap((volume) => innerDisksOf(facts, volume)),
    ...unparsed,
    ...variables,
  ];
  const order = (place: Found) => Number(['definition', 'read-only', 'no data'].includes(place.kind));
  return all.toSorted((one, other) => order(one) - order(other)).map((place) => withAnswers(facts, place));
}

/**
 * Returns the paths of the host that all containers mount read-only, and that may have files of the project.
 */
export function readOnlyPathsOf(containers: readonly SavedContainer[]): string[] {
  const paths = [...usesOf(containers).values()].filter(({ type }) => type === 'bind');
  const written = paths.filter(({ source, mounts }) => isWritten(mounts) && !hasNoData(source));
  return paths
    .map(({ source }) => source)
    .filter((source) => !hasNoData(source) && !source.startsWith(READ_BY_MONITORS))
    .filter((source) => !written.some((one) => isWithin(source, one.source) || isWithin(one.source, source)));
}

export function hasNoData(path: string): boolean {
  return NO_DATA.some((pattern) => pattern.test(path));
}

type Found = Omit<Place, 'isLeftOut' | 'stopsForBackup'>;

interface Use {
  readonly type: string;
  readonly source: string;
  readonly mounts: PlaceMount[];
}

/** By type and source. The replicas of a service count once. */
function usesOf(containers: readonly SavedContainer[]): Map<string, Use> {
  const uses = new Map<string, Use>();
  for (const { service, spec } of containers)
    for (const { type, source, target, isReadOnly } of mountsOf(spec)) {
      const use = uses.get(`${type} ${source}`) ?? { type, source, mounts: [] };
      if (!use.mounts.some((one) => one.service === service && one.target === target))
        use.mounts.push({ service, target, isReadOnly });
      uses.set(`${type} ${source}`, use);
    }
  return uses;
}

/**
 * Adds what the services without a container would mount: `compose run` leaves none, and neither does a
 * profile.
 */
function placesOfPaths(facts: PlaceFacts, used: readonly Use[]): Found[] {
  const { containers, deployment } = facts.definition;
  const declared = (deployment.contents?.mounts ?? []).filter(
    (mount) => mount.source.startsWith('/') && !containers.some(({ service }) => service === mount.service),
  );
  const added = declared.filter(({ isReadOnly, source }) => !(isReadOnly || hasNoData(source)));
  const isTrusted = ({ source }: DeclaredMount) => !isRefused(facts, source);
  const refused = added.filter((one) => !isTrusted(one)).map(({ source }) => untrustedPlaceOf(source));
  const sources = new Set([...used, ...added.filter(isTrusted)].map(({ source }) => source));
  const trusted = Array.from(sources, (source): Found => {
    const own = used.find((one) => one.source === source)?.mounts;
    const more = declared.filter((one) => one.source === source && isTrusted(one));
    const mounts = [
      ...(own ?? []),
      ...more.map(({ isReadOnly, service, target }) => ({ service, target, isReadOnly })),
    ];
    const kind = kindOfPath(facts, source, mounts);
    return { kind, source, key: source, mounts, ...(own === undefined && { isOnlyDeclared: true }) };
  });
  return [...trusted, ...refused];
}

/** True if a container may have written this path into the files, and root has not accepted it. */
function isRefused({ definition, protection }: PlaceFacts, source: string): boolean {
  const { untrustedPaths = [] } = definition.deployment.contents ?? {};
  return untrustedPaths.includes(source) && !protection?.kept.includes(source);
}

function untrustedPlaceOf(source: string): Found {
  return { kind: 'untrusted path', source, key: source, mounts: [], reason: UNTRUSTED };
}

/** They stay places, so that root can change the answer. */
function acceptedFilesOf({ definition: { deployment }, protection }: PlaceFacts): Found[] {
  const { lacking = [], untrustedPaths = [] } = deployment.contents ?? {};
  const files = [...deployment.files, ...lacking].map(({ path }) => path);
  return (protection?.kept ?? [])
    .filter((source) => untrustedPaths.includes(source) && files.includes(source))
    .map((source) => ({ kind: 'definition', source, key: source, mounts: [] }));
}

/** The backup of a directory reads the disks in it, but the snapshot of a volume has only that volume. */
function innerDisksOf(facts: PlaceFacts, volume: Found): Found[] {
  const { key, kind, source } = volume;
  if (kind !== 'volume' || withAnswers(facts, volume).isLeftOut) return [];
  const inside = (facts.mountpoints ?? []).filter((one) => one.startsWith(`${key}/`));
  const reason = `it is another disk, which is mounted inside of volume ${source}`;
  return inside
    .filter((one) => !inside.some((other) => one.startsWith(`${other}/`)))
    .map((one) => ({ kind: 'inner disk', source: one, key: one, mounts: [], reason }));
}

function isInVolume(source: string, { path }: SavedVolume): boolean {
  return path !== undefined && isWithin(source, path);
}

function isWritten(mounts: readonly PlaceMount[]): boolean {
  return mounts.some(({ isReadOnly }) => !isReadOnly);
}

function placeOfVolume(project: string, volume: SavedVolume, mounts: PlaceMount[]): Found {
  const { id, name, spec } = volume;
  const [first] = mounts;
  const key = volume.path ?? (first && isAnonymousVolume(name) ? `${first.service}:${first.target}` : name);
  const place = { source: name, key, mounts };
  const driver = spec.Driver ?? '';
  const { device, o = '', type } = spec.DriverOpts ?? {};
  const owner = labelsOf(spec)[PROJECT_LABEL] ?? project;
  if (id !== null) return { ...place, kind: 'volume' };
  if (type === 'tmpfs') return { ...place, kind: 'no data' };
  const isOnlyRead = owner !== labelsOf(spec)[PROJECT_LABEL] && !isWritten(mounts);
  if (isOwnDriver(driver) || isOnlyRead || (owner !== project && !isWritten(mounts)))
    return { ...place, kind: 'borrowed volume' };
  if (driver !== 'local') return { ...place, kind: 'foreign volume', reason: `it has the driver ${driver}` };
  if (device === undefined) return { ...place, kind: 'local volume' };
  const isBound = o.split(',').some((option) => ['bind', 'rbind'].includes(option));
  if (!isBound) return { ...place, kind: 'local volume', isShare: true };
  const path = device.replace(/(.)\/+$/, '$1');
  return { kind: hasNoData(path) ? 'no data' : 'directory', source: path, key: path, mounts, volume: name };
}

function kindOfPath(
  { definition }: PlaceFacts,
  source: string,
  mounts: readonly PlaceMount[],
): Place['kind'] {
  const { files, source: compose } = definition.deployment;
  if (hasNoData(source)) return 'no data';
  if (isWritten(mounts)) return 'directory';
  if (source.startsWith(READ_BY_MONITORS)) return 'no data';
  if (files.some(({ copy, mount, path }) => copy !== null && [mount, path].includes(source)))
    return 'definition';
  return isWithin(source, compose.directory) ? 'project files' : 'read-only';
}

function missingFilesOf(facts: PlaceFacts): Found[] {
  const { contents, source } = facts.definition.deployment;
  const place = { kind: 'missing file', mounts: [] as PlaceMount[] } as const;
  if (source.files.length === 0)
    return [{ ...place, source: '', key: COMPOSE_FILES, reason: 'no label of its containers names them' }];
  return (contents?.lacking ?? []).flatMap(({ isUntrusted, path, reason }) => {
    if (!isUntrusted) return { ...place, source: path, key: path, reason };
    return isRefused(facts, path) ? untrustedPlaceOf(path) : [];
  });
}

/** One path can be a build context, a mount, and the directory of a volume. */
function mergeByKey(places: readonly Found[]): Found[] {
  return Array.from(Map.groupBy(places, ({ source }) => source).values()).flatMap((same) => {
    const chosen = ['directory', 'project files', 'untrusted path'].map((kind) =>
      same.find((one) => one.kind === kind),
    );
    const first = chosen.find(Boolean) ?? same[0];
    return first ? { ...first, mounts: same.flatMap(({ mounts }) => mounts) } : [];
  });
}

function withAnswers(facts: PlaceFacts, place: Found): Place {
  const { databases, labels, protection, smallDirectories, unmountedLogs } = facts;
  const { key, mounts, source } = place;
  const writers = mounts.filter(({ isReadOnly }) => !isReadOnly);
  const deciding = writers.length > 0 ? writers : mounts;
  // One service must not leave out what another one keeps there.
  const isLabeled =
    deciding.length > 0 &&
    deciding.every(({ service, target }) => labels.get(service)?.excluded.includes(target));
  const database = writers.length > 0 && Object.hasOwn(databases, source) ? databases[source] : undefined;
  const isStoppedByLabel =
    writers.length > 0 && writers.every(({ service }) => labels.get(service)?.stopsForBackup);
  const log = place.kind === 'directory' ? unmountedLogs?.[source] : undefined;
  return {
    ...place,
    ...(log !== undefined && { reason: `its log ${plain(log)} is in the container, outside of the mounts` }),
    ...(database !== undefined && { database }),
    ...(place.kind === 'directory' && smallDirectories?.includes(source) && { isSmall: true }),
    isLeftOut: isLabeled || protection?.excluded.includes(key) === true,
    stopsForBackup: isStoppedByLabel || (database !== undefined && protection !== undefined),
  };
}
