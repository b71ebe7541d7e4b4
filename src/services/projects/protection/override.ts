/**
 * The Compose file that makes a project use its new volumes. Compose merges the mounts of a service by their
 * targets, so no file of the user changes.
 */
import path from 'node:path';
import { type SavedFile, textOf } from '../../../dataplane/user-files/shapes.js';
import {
  defaultOverrideOf,
  defaultPathsOf,
  hasDefaultName,
  OVERRIDE_FILES,
} from '../../../docker/compose-names.js';
import { overrideText } from '../../../docker/compose-override.js';
import type { Definition } from '../model/definition.js';
import { isSameMount } from '../places/conversions.js';
import type { Conversion } from '../model/state.js';
import type { PlaceMount } from '../model/place.js';
import { labelsOf } from '../../../docker/container-labels.js';
import { asText } from '../../../lib/json.js';

/** Compose reads this file only if the user names it. */
const EXTRA_FILE = 'compose.openebs.yaml';
const FIRST_LINE = '# Written by "docker openebs project protect", which replaces any change.';
/** With `\s`, a file of empty lines would take quadratic time. */
const SETS_COMPOSE_FILE = /^[ \t]*(export[ \t]+)?COMPOSE_FILE[ \t]*=/m;

/** Where the override file of a project goes. */
export interface OverrideLocation {
  /** Null if no file can work. */
  readonly path: string | null;
  /** Why Compose would not read it by itself; null if it would. */
  readonly blocker: string | null;
}

/** What decides about the override file besides the definition. */
export interface Surroundings {
  /** False if the files of the project are on another host. */
  readonly isAtHome: boolean;
  /** Another project that Compose has started in the same directory. */
  readonly neighbour: string | undefined;
}

export function locateOverride(
  { containers, deployment }: Definition,
  { isAtHome, neighbour }: Surroundings,
): OverrideLocation {
  const { contents, files, source } = deployment;
  const present = files.filter(({ copy, path: file }) => copy !== null && !contents?.deleted.includes(file));
  const isOfCompose1 = containers.some(({ spec }) =>
    asText(labelsOf(spec)['com.docker.compose.version']).startsWith('1.'),
  );
  const impossible = (blocker: string) => ({ path: null, blocker });
  if (!isAtHome) return impossible('its Compose files are on another host');
  if (neighbour !== undefined) return impossible(`project ${neighbour} uses the same Compose files`);
  if (!present.some((file) => file.path === source.files[0]))
    return impossible('its Compose files were not found');
  if (isOfCompose1) return impossible('Compose 1 has started it: start it with "docker compose"');
  if (contents?.manager?.namesFiles)
    return impossible(`${contents.manager.name} gives Compose no override file`);
  const ours = present.find(isOverrideOfPlugin)?.path;
  const extra = path.join(source.directory, EXTRA_FILE);
  if (ours !== undefined && (ours !== extra || source.files.includes(ours)))
    return { path: ours, blocker: null };
  const override = present.find(
    (file) => OVERRIDE_FILES.includes(path.basename(file.path)) && defaultPathsOf(source).includes(file.path),
  );
  const namesFiles = present.some((file) => SETS_COMPOSE_FILE.test(textOf(file)));
  const remedy = `(to add a file yourself, use --extra-file)`;
  if (override)
    return {
      path: extra,
      blocker: `Compose reads only one override file, and the project has ${path.basename(override.path)} ${remedy}`,
    };
  if (source.files.length > 1 || !hasDefaultName(source) || namesFiles)
    return { path: extra, blocker: `with --file or COMPOSE_FILE, Compose reads no override file ${remedy}` };
  return { path: defaultOverrideOf(source), blocker: null };
}

export interface PlannedOverride {
  readonly path: string;
  readonly text: string;
  readonly isReadByItself: boolean;
}

/** Returns null if the conversions need no file, or if the file is as it should be. */
export function planOverride(
  definition: Definition,
  location: OverrideLocation,
  conversions: readonly Conversion[],
): PlannedOverride | null {
  const { contents, files } = definition.deployment;
  const isReadByItself = location.blocker === null;
  const isNeeded = conversions.some(
    ({ composeKey, from }) => from !== 'local volume' || (composeKey !== undefined && isReadByItself),
  );
  if (location.path === null || !isNeeded) return null;
  const text = textOfOverride(definition, conversions);
  const onDisk = files.find((one) => one.path === location.path && !contents?.deleted.includes(one.path));
  return textOf(onDisk) === text ? null : { path: location.path, text, isReadByItself };
}

export function isOverrideOfPlugin(file: SavedFile): boolean {
  return textOf(file).startsWith(FIRST_LINE);
}

/** Leaves out the services that the user has removed: Compose would reject a service without an image. */
function textOfOverride({ deployment, project }: Definition, conversions: readonly Conversion[]): string {
  const { contents, files } = deployment;
  const ours = files.filter(isOverrideOfPlugin).map((file) => file.path);
  const services = (contents?.servicesByFile ?? [])
    .filter((file) => !ours.includes(file.path))
    .flatMap((file) => file.services);
  const asWritten = (mount: PlaceMount) => ({
    ...mount,
    target: contents?.mounts?.find((one) => isSameMount(one, mount))?.writtenTarget ?? mount.target,
  });
  const mounted = conversions
    .filter(({ from }) => from !== 'local volume')
    .map((one) => ({
      ...one,
      mounts: one.mounts.filter(({ service }) => services.includes(service)).map(asWritten),
    }));
  return overrideText({
    comment: [
      FIRST_LINE,
      '# It gives the services the volumes that have their data. If you use --file, name this file last.',
      `# To go back to directories and local volumes: docker openebs project unprotect ${project}`,
    ],
    mounted: mounted.filter(({ mounts }) => mounts.length > 0),
    project,
    withDriver: conversions.flatMap(({ composeKey }) => composeKey ?? []),
  });
}

/** Returns the file to write. It gets the owner of the first Compose file. */
export function overrideFile(
  { deployment: { contents, files, source } }: Definition,
  file: string,
  text: string,
): SavedFile {
  const root = { mode: 0o755, uid: 0, gid: 0 };
  const { uid, gid } = files.find((one) => one.path === source.files[0])?.copy ?? root;
  const isInProject = path.dirname(file) === source.directory;
  const directory = (isInProject ? contents?.realDirectory : undefined) ?? path.dirname(file);
  const copy = { mode: 0o644, uid, gid, base64: Buffer.from(text).toString('base64'), directory: root };
  return { path: file, realPath: path.join(directory, path.basename(file)), copy };
}
