/**
 * The identity of this host. It is stored on disk, so that the plugin can start while the engine does not
 * answer.
 */
import { randomUUID } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { PROPAGATED_MOUNT } from '../../dataplane/mounts/host-mounts.js';
import { readMounts } from '../../lib/mount-info.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';
import { type RoleContainers, parseRoleName } from '../../dataplane/roles/role-container.js';
import { AppError } from '../../errors.js';
import { few, quote } from '../../lib/text.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';

const shape = z.object({ node: z.string().min(1), cluster: z.string().min(1) });
/** The IDs of this host and of its cluster. */
export type NodeIdentity = z.infer<typeof shape>;
export const identityFormat = new Format('node identity', shape);

type IdentityPath = Pick<HostPaths, 'identity' | 'view'>;

/** The identity at the start of the plugin. */
export interface LoadedIdentity extends NodeIdentity {
  /** The previous node ID if NODE_ID has changed and the new ID is not stored yet, otherwise null. */
  readonly former: string | null;
}

/**
 * Takes the node ID from the setting NODE_ID, else from the identity file, else from the engine (`ask`). The
 * records of all volumes contain the node ID. So a damaged file is an error, and never replaced by the
 * engine's ID.
 */
export async function loadNodeIdentity(
  paths: IdentityPath,
  setting: string,
  ask: () => Promise<string>,
): Promise<LoadedIdentity> {
  const kept = await read(paths);
  const node = setting === '' ? (kept?.node ?? (await ask())) : setting;
  const identity = { node, cluster: kept?.cluster ?? randomUUID() };
  if (!kept) await saveNodeIdentity(paths, identity);
  return { ...identity, former: kept && kept.node !== node ? kept.node : null };
}

export async function saveNodeIdentity(paths: IdentityPath, { node, cluster }: NodeIdentity): Promise<void> {
  await writeJsonFile(paths.view(paths.identity), identityFormat, { node, cluster });
}

/**
 * Stores a changed node ID and returns null. If volumes on this host still depend on the old one, only
 * returns an error.
 */
export async function applyRename(
  paths: IdentityPath,
  identity: LoadedIdentity,
  records: VolumeRecords,
  roles: Pick<RoleContainers, 'list'>,
): Promise<AppError | null> {
  const { former, node } = identity;
  if (former === null) return null;
  const hasDataPlane = async () => (await roles.list()).some((name) => parseRoleName(name) !== null);
  const refusal = await renameProblem(records, { former, node, hasDataPlane });
  if (!refusal) await saveNodeIdentity(paths, identity);
  return refusal;
}

interface Rename {
  readonly former: string;
  readonly node: string;
  /**
   * Whether this host has data or containers of any volume. It is asked only if the records are incomplete.
   */
  readonly hasDataPlane: () => Promise<boolean>;
}

/**
 * Checks whether the node ID can change. If records still use the former ID, this host could neither serve
 * nor attach its own volumes, so it may only list them. Returns that reason, or null.
 */
export async function renameProblem(
  records: Pick<VolumeRecords, 'complete' | 'volumesOn'>,
  { former, node, hasDataPlane }: Rename,
): Promise<AppError | null> {
  const names = records.volumesOn(former);
  if (names.length === 0 && (records.complete || !(await hasDataPlane()))) return null;
  const which = names.length === 0 ? 'volumes' : `volumes (${few(names)})`;
  return new AppError(
    'conflict',
    `NODE_ID is ${quote(node)}, but the records of this host's ${which} use its former ID ${quote(former)}. Set NODE_ID back: ` +
      `docker plugin disable -f openebs; docker plugin set openebs NODE_ID=${former}; docker plugin enable openebs. ` +
      'To change the ID, first remove these volumes while NODE_ID has its former value',
  );
}

/**
 * Stores the ID of the host's new cluster. Does nothing if the host has no identity yet: the start creates it
 * later.
 */
export async function saveCluster(paths: IdentityPath, cluster: string): Promise<void> {
  const kept = await read(paths);
  if (kept) await saveNodeIdentity(paths, { ...kept, cluster });
}

function read(paths: IdentityPath): Promise<NodeIdentity | null> {
  const damaged = `${paths.identity} is damaged: restore it, or set NODE_ID to the former node ID of this host ("docker openebs host ls" on another host shows it) and remove the file`;
  return readJsonFile(paths.view(paths.identity), identityFormat, damaged);
}

/**
 * Finds the ID of this plugin in a path of its mounts: `DATA-ROOT/plugins/ID/propagated-mount`.
 * @throws `unavailable`
 */
export async function readPluginId(): Promise<string> {
  const [id] = (await readMounts()).flatMap(({ root }) => PROPAGATED_MOUNT.exec(root)?.[2] ?? []);
  if (id !== undefined) return id;
  throw new AppError(
    'unavailable',
    'the plugin cannot find its own ID, so it cannot disable itself: run "docker plugin disable -f openebs"',
  );
}

export interface PluginBuild {
  readonly version: string;
  /** Missing if the build did not know its commit. */
  readonly commit?: string;
}

/** Reads package.json in this directory, to which plugin/build/plugin.sh has added the commit. */
export async function readPluginBuild(directory: string): Promise<PluginBuild> {
  const text = await readFile(path.join(directory, 'package.json'), 'utf8');
  const { version = 'unknown', commit } = JSON.parse(text) as Partial<PluginBuild>;
  return commit ? { version, commit } : { version };
}
