/** Connects to shared state: the user's etcd, the plugin's own etcd, or a file on this host. */
import { isDeepStrictEqual } from 'node:util';
import type { StateLocation } from '../../admin/messages.js';
import { withCarriedRecords } from '../../cluster/carrying/insertion.js';
import { carriedKindsOf } from '../../cluster/carrying/selection.js';
import { ETCD_CONTAINER } from '../../cluster/members/etcd-container.js';
import { openOwnCluster, type OwnCluster, type OwnClusterParts } from '../../cluster/own-cluster.js';
import type { Config } from '../../config/config.js';
import { readSettingFile } from '../../config/setting-file.js';
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { EtcdOptions } from '../../cluster/state/etcd/client.js';
import { createEtcdState } from '../../cluster/state/etcd/etcd-state.js';
import { keys } from '../../cluster/state/keys.js';
import { openLocalState } from '../../cluster/state/local/local-state.js';
import { openRecordCache, type RecordCache } from '../../cluster/state/record-cache.js';
import { SameClusterState } from '../../cluster/state/same-cluster.js';
import type { State } from '../../cluster/state/state.js';
import { recordStateLocation } from './state-location.js';
import type { ClusterExtension } from '../../cluster/extension.js';
import { cachedRecordsOf } from '../../cluster/state/cached-records.js';

/** The connection to shared state, wherever that is. */
export interface SharedState {
  readonly state: State;
  readonly location: StateLocation;
  /**
   * Starts the plugin's own etcd if it does not run, or checks the file. For the user's etcd, reads its
   * certificates again.
   */
  readonly ensureAvailable: (ctx: Ctx) => Promise<void>;
  /** The cluster of the plugin's own etcd; null with the user's etcd, or without any. */
  readonly cluster: OwnCluster | null;
}

type SharedStateParts = Pick<OwnClusterParts, 'paths' | 'roles' | 'image' | 'cluster'>;

/**
 * Connects to shared state as the settings say. If CLUSTER was changed while volumes exist, each call of the
 * result fails.
 */
export async function connectState(ctx: Ctx, config: Config, parts: SharedStateParts): Promise<SharedState> {
  const { endpoints } = config.etcd;
  const isLocal = config.cluster === 'none';
  const refusal = await recordStateLocation(parts.paths, config.cluster);
  if (refusal !== null) {
    ctx.log.error(
      { err: refusal },
      'the setting CLUSTER was changed, but the plugin cannot find existing volumes with the new value',
    );
    const refuse = () => Promise.reject(refusal);
    return {
      state: {
        get: refuse,
        range: refuse,
        transact: refuse,
        lease: refuse,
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
      // Removes the etcd container from before the change to CLUSTER=none: no volume needs it. Its data stays
      // on disk.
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
    endpoints,
    log: ctx.log,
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
  const { stateBackup, etcd, memberGraceMs, targetPorts } = config;
  const own = await openOwnCluster({
    paths: parts.paths,
    roles: parts.roles,
    image: parts.image,
    cluster: parts.cluster,
    log: ctx.log,
    port: etcd.port,
    targetPorts,
    graceMs: memberGraceMs,
    stateBackup,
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

/**
 * Returns the settings that apply in a cluster. If other hosts can join, targets listen at the address that
 * those hosts reach, unless TARGET_ADDRESS names another one.
 */
export function withAdvertisedAddress(config: Config, cluster: OwnCluster | null): Config {
  const { advertise = null } = cluster?.membership() ?? {};
  const isDefault = config.targetAddress === '127.0.0.1';
  return advertise !== null && isDefault ? { ...config, targetAddress: advertise } : config;
}

/**
 * Opens the record cache, and guards shared state with it. If they belong to different clusters and the cache
 * has volumes, shared state rejects reads and writes.
 */
export async function openRecords(
  ctx: Ctx,
  { node, paths, shared }: { readonly node: string; readonly paths: HostPaths; readonly shared: SharedState },
  extensions: readonly ClusterExtension[],
): Promise<{ state: State; cache: RecordCache }> {
  let cache: RecordCache | null = null;
  const kinds = carriedKindsOf(extensions, node);
  const state = new SameClusterState(await withCarriedRecords(ctx, shared.state, { kinds, node, paths }), {
    cache: () => cache,
    log: ctx.log,
    stateName: shared.location.none ? `the file in ${paths.localState}` : 'the connected etcd',
  });
  cache = await openRecordCache({
    state,
    prefixes: Object.keys(cachedRecordsOf(extensions)),
    file: paths.view(paths.recordCache),
    log: ctx.log,
  });
  return { state, cache };
}
