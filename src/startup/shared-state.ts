/** Connects to shared state: the user's etcd, the plugin's own etcd, or a file on this host. */
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import type { StateLocation } from '../admin/messages.js';
import { ETCD_CONTAINER } from '../cluster/members/member-container.js';
import { openOwnCluster, type OwnCluster, type OwnClusterParts } from '../cluster/own-cluster.js';
import type { Config } from '../config/config.js';
import { readSettingFile } from '../config/setting-file.js';
import type { Ctx } from '../context.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import { AppError } from '../errors.js';
import { readJsonFile, writeFileAtomic } from '../lib/files.js';
import type { EtcdOptions } from '../state/etcd/client.js';
import { createEtcdState } from '../state/etcd/etcd-state.js';
import { keys } from '../state/keys.js';
import { openLocalState, readLocalState } from '../state/local/local-state.js';
import { openRecordCache, readCachedEntries, type RecordCache } from '../state/record-cache.js';
import { SameClusterState } from '../state/same-cluster.js';
import type { State } from '../state/state.js';

export interface SharedState {
  readonly state: State;
  readonly location: StateLocation;
  /** Starts the plugin's own etcd if it does not run, or checks the file. For the user's etcd, reads its certificates again. */
  readonly ensureAvailable: (ctx: Ctx) => Promise<void>;
  /** Null if the plugin does not run its own etcd. */
  readonly cluster: OwnCluster | null;
}

type SharedStateParts = Pick<OwnClusterParts, 'paths' | 'roles' | 'image' | 'cluster'>;

export async function connectState(ctx: Ctx, config: Config, parts: SharedStateParts): Promise<SharedState> {
  const { endpoints } = config.etcd;
  const isLocal = config.cluster === 'none';
  const refusal = await noteKeptIn(parts.paths, config.cluster);
  if (refusal !== null) {
    ctx.log.error(
      { err: refusal },
      'the setting CLUSTER was changed, but the plugin cannot find existing volumes with the new value',
    );
    const refuse = () => Promise.reject(refusal);
    return {
      state: {
        ...{ get: refuse, range: refuse, transact: refuse, lease: refuse },
        watch: () => ({ close: () => undefined }),
        close: () => Promise.resolve(),
      },
      location: { none: isLocal, own: !isLocal && endpoints.length === 0, endpoints },
      ensureAvailable: refuse,
      cluster: null,
    };
  }
  if (isLocal) return connectLocal(parts);
  return endpoints.length > 0 ? connectExternal(ctx, config, parts.paths) : connectOwn(ctx, config, parts);
}

async function connectLocal({ paths, roles }: SharedStateParts): Promise<SharedState> {
  const shown = paths.localState;
  const state = await openLocalState({ directory: paths.view(shown), shown });
  return {
    state,
    location: { none: true, own: false, endpoints: [] },
    async ensureAvailable(caller) {
      await state.get(caller, keys.cluster);
      // Removes the etcd container from before the change to CLUSTER=none: no volume needs it. Its data stays on disk.
      const { present } = await roles.observe(caller, ETCD_CONTAINER);
      if (present) await roles.remove(caller, ETCD_CONTAINER, 0);
    },
    cluster: null,
  };
}

async function connectExternal(ctx: Ctx, { etcd }: Config, paths: HostPaths): Promise<SharedState> {
  const { endpoints, user, passwordFile } = etcd;
  let tls = await readTls(etcd, paths);
  const reread = async () => (await readSettingFile(paths, passwordFile))?.toString('utf8').trim();
  const password = await reread();
  const state = createEtcdState({
    ...{ endpoints, log: ctx.log },
    ...(tls && { tls }),
    ...(user !== undefined && password !== undefined && { auth: { username: user, password, reread } }),
  });
  return {
    state,
    location: { own: false, endpoints },
    async ensureAvailable() {
      // One of the files may be missing while the user replaces them. Then keep the former certificates.
      const found = await readTls(etcd, paths).catch(() => null);
      if (!found || isDeepStrictEqual(found, tls)) return;
      tls = found;
      state.renew(found);
      ctx.log.info('using the new certificates for etcd');
    },
    cluster: null,
  };
}

async function readTls(
  { caFile, certFile, keyFile }: Config['etcd'],
  paths: HostPaths,
): Promise<EtcdOptions['tls'] | null> {
  const [ca, certificate, key] = await Promise.all(
    [caFile, certFile, keyFile].map((file) => readSettingFile(paths, file)),
  );
  return ca ? { ca, ...(certificate ? { certificate } : {}), ...(key ? { key } : {}) } : null;
}

async function connectOwn(ctx: Ctx, config: Config, parts: SharedStateParts): Promise<SharedState> {
  const { backup, etcd, memberGraceMs, targetPorts } = config;
  const own = await openOwnCluster({
    ...parts,
    log: ctx.log,
    port: etcd.port,
    targetPorts,
    graceMs: memberGraceMs,
    backup,
  });
  return {
    state: own.state,
    location: {
      own: true,
      get endpoints() {
        return own.membership().endpoints;
      },
    },
    ensureAvailable: (caller) => own.ensure(caller),
    cluster: own,
  };
}

/** If other hosts can join, targets listen at the address that those hosts reach, unless TARGET_ADDRESS names another one. */
export function withAdvertisedAddress(config: Config, cluster: OwnCluster | null): Config {
  const { advertise = null } = cluster?.membership() ?? {};
  const isDefault = config.targetAddress === '127.0.0.1';
  return advertise !== null && isDefault ? { ...config, targetAddress: advertise } : config;
}

/** If they belong to different clusters and the cache has volumes, shared state rejects reads and writes. */
export async function openRecords(
  ctx: Ctx,
  { paths, shared }: { readonly paths: HostPaths; readonly shared: SharedState },
): Promise<{ state: State; cache: RecordCache }> {
  let cache: RecordCache | null = null;
  const state = new SameClusterState(shared.state, {
    cache: () => cache,
    log: ctx.log,
    stateName: shared.location.none ? `the file in ${paths.localState}` : 'the connected etcd',
  });
  cache = await openRecordCache({
    state,
    prefixes: [
      ...[keys.volumes, keys.targets, keys.attachments],
      ...[keys.cluster, keys.nodes, keys.formerNodes, keys.peers, keys.allNodeSettings, keys.placement],
    ],
    file: paths.view(paths.recordCache),
    log: ctx.log,
  });
  return { state, cache };
}

type Location = Config['cluster'];

const storedShape = z.object({ cluster: z.enum(['etcd', 'none']) });

/**
 * Prevents a change of the setting CLUSTER from hiding volumes: it decides whether records are in etcd or in a file. So the plugin
 * stores on this host where the records are, and rejects a change while there are volumes.
 * @returns an error if volumes would be hidden @throws AppError if the stored location is damaged
 */
export async function noteKeptIn(paths: HostPaths, location: Location): Promise<AppError | null> {
  const file = paths.view(paths.keptIn);
  const damaged = `${paths.keptIn} is damaged: replace its content with the previous value of CLUSTER, {"cluster":"etcd"} or {"cluster":"none"}`;
  const stored = (await readJsonFile(file, storedShape, damaged))?.cluster;
  if (stored === location) return null;
  if (stored !== undefined) {
    const count = await countVolumes(paths, stored);
    if (count !== 0) return hiddenVolumes(paths, stored, count);
  }
  await writeFileAtomic(file, JSON.stringify({ cluster: location }));
  return null;
}

async function countVolumes(paths: HostPaths, former: Location): Promise<number | null> {
  const known = await readCachedEntries(paths.view(paths.recordCache), keys.volumes);
  if (former === 'etcd') return known?.length ?? null;
  const shown = paths.localState;
  const read = readLocalState({ directory: paths.view(shown), shown }, keys.volumes);
  // If the file is missing or damaged, count the volumes in the cache.
  const volumes = (await read.catch(() => null)) ?? known;
  return volumes?.length ?? null;
}

function hiddenVolumes(paths: HostPaths, former: Location, count: number | null): AppError {
  const volumes = count === null ? 'volumes may be' : `${String(count)} volume(s) are`;
  const where = former === 'etcd' ? 'in etcd' : `in ${paths.localState}`;
  const now = former === 'etcd' ? 'none' : 'etcd';
  return new AppError(
    'conflict',
    `CLUSTER=${now}, but ${volumes} recorded ${where}, where the plugin cannot find them with this setting. Volumes in use continue to work, but none can be created ` +
      `or removed. Disable the plugin, run "docker plugin set openebs CLUSTER=${former}", and enable the plugin. To change CLUSTER, ` +
      'remove the volumes first',
  );
}
