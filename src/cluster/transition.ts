/**
 * Changes after which this host no longer uses its current etcd: join, leave, recover and teardown. The
 * running plugin writes the decision to one file and restarts. The next start carries it out before anything
 * else uses the old etcd. All steps can run again, so after a crash the next start begins with the first one.
 */
import { lstat, readdir, rm, rmdir } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../context.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import type { RoleContainers } from '../dataplane/roles/role-container.js';
import { poolMarker } from '../dataplane/pools/file/layout.js';
import type { Engine } from '../docker/engine.js';
import { childOf, removeDurably, unlessMissing } from '../lib/files.js';
import { Format } from '../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../lib/formats/json-file.js';
import { failPoint } from '../lib/fail-points.js';
import { retryUntilDone } from '../lib/retry.js';
import { unlessAborted } from '../lib/sleep.js';
import { carriedFile, carriedShape, keepCarried } from './carrying/insertion.js';
import { installAuthority } from './certificates/authority.js';
import type { ClusterExtension } from './extension.js';
import { joinAnswer } from './join/protocol.js';
import { ETCD_CONTAINER } from './members/etcd-container.js';
import { archiveMemberData } from './members/member-identity.js';
import { writeMembership } from './members/membership.js';
import { keys } from './state/keys.js';
import { readCachedEntries } from './state/record-cache.js';
import { records } from './state/records.js';

const shape = z.discriminatedUnion('kind', [
  /** This host joins another cluster. */
  joinAnswer
    .omit({ notes: true })
    .extend({ kind: z.literal('join'), advertise: z.string().min(1), carried: carriedShape.optional() }),
  /** This host leaves its cluster and starts a new one of its own. */
  z.object({ kind: z.literal('leave'), cluster: z.string().min(1), carried: carriedShape.optional() }),
  /** This host replaces the etcd of its cluster with a new one, which has a single member. */
  z.object({
    kind: z.literal('recover'),
    cluster: z.string().min(1),
    /** Path of the state backup; null if the records come from the data of this host's old member. */
    backup: z.string().nullable(),
    /** Name of the state backup that is created from the member's data. */
    rescue: z.string().regex(/^[A-Za-z0-9.-]+$/),
  }),
  /** The cluster is taken down: this removes all its containers on this host, and with `purge` all data. */
  z.object({
    kind: z.literal('teardown'),
    cluster: z.string().min(1),
    id: z.string().min(1),
    purge: z.boolean(),
  }),
]);
/** A decision that the next start of the plugin carries out. */
export type Transition = z.infer<typeof shape>;
/** A join or a leave. */
export type ClusterSwitch = Exclude<Transition, { kind: 'recover' | 'teardown' }>;
/** The replacement of the cluster's etcd. */
export type Recovery = Extract<Transition, { kind: 'recover' }>;

export const transitionFormat = new Format('transition', shape);
/** Names the last teardown that this host has carried out. */
export const teardownMarkFormat = new Format('teardown mark', z.object({ id: z.string() }));

/** Stores a decision for the next start. */
export async function decideTransition(paths: HostPaths, transition: Transition): Promise<void> {
  await writeJsonFile(paths.view(paths.transition), transitionFormat, transition);
}

/**
 * Reads the pending decision; null if there is none.
 * @throws AppError if the file is damaged
 */
export function readTransition(paths: HostPaths): Promise<Transition | null> {
  const damaged =
    `${paths.transition}, which stores a pending join, leave, recovery or teardown of this host, is damaged: remove this file, ` +
    'and repeat the command that was pending: docker openebs cluster join, leave, recover, restore or down';
  return readJsonFile(paths.view(paths.transition), transitionFormat, damaged);
}

/** What a service keeps in the state directory (services/service.ts). */
interface ServiceFiles {
  readonly files?: readonly string[];
  readonly cluster?: ClusterExtension;
}

export interface TransitionParts {
  readonly paths: HostPaths;
  readonly roles: RoleContainers;
  readonly services: readonly ServiceFiles[];
  readonly removePins: (ctx: Ctx) => Promise<void>;
  /** Stores the ID of the cluster to which this host belongs from now on. */
  readonly keepCluster: (cluster: string) => Promise<void>;
  readonly disable: (ctx: Ctx) => Promise<void>;
}

/** Carries out the decision of the previous process. Call it before anything uses the old cluster. */
export async function applyTransition(ctx: Ctx, parts: TransitionParts): Promise<void> {
  const transition = await readTransition(parts.paths);
  if (transition === null) return;
  if (transition.kind === 'teardown') return carryOutTeardown(ctx, transition, parts);
  if (transition.kind !== 'recover') return switchCluster(ctx, transition, parts);
  await dropForeignCache(parts.paths, transition.cluster);
  await parts.keepCluster(transition.cluster);
}

/**
 * A reinstalled host has adopted its volumes into a new cluster. With these in its cache, it would refuse the
 * restored records of its former one (state/same-cluster.ts).
 */
async function dropForeignCache(paths: HostPaths, cluster: string): Promise<void> {
  const file = paths.view(paths.recordCache);
  const known = records.cluster.decodeAll((await readCachedEntries(file, keys.cluster)) ?? []);
  if (known.some(({ id }) => id !== cluster)) await removeDurably(file);
}

/** Completes a recovery when etcd is connected: replaces its data. */
export async function applyRecovery(
  ctx: Ctx,
  paths: HostPaths,
  engine: Pick<Engine, 'ensureImage'>,
  cluster: { recover(ctx: Ctx, recovery: Recovery): Promise<void> } | null,
): Promise<void> {
  const transition = await readTransition(paths);
  if (transition?.kind !== 'recover' || cluster === null) return;
  // Only a recovery needs the engine at this point.
  await engine.ensureImage(ctx);
  await cluster.recover(ctx, transition);
  await removeDurably(paths.view(paths.transition));
}

async function switchCluster(
  ctx: Ctx,
  transition: ClusterSwitch,
  { paths, roles, keepCluster }: TransitionParts,
): Promise<void> {
  ctx.log.info({ kind: transition.kind, cluster: transition.cluster }, 'moving this host to another cluster');
  await failPoint('before transition');
  await roles.remove(ctx, ETCD_CONTAINER, 0);
  await failPoint('after transition engine');
  await archiveMemberData(paths);
  const certificates = paths.view(paths.certificates);
  await rm(certificates, { recursive: true, force: true });
  if (transition.kind === 'join') await installAuthority(certificates, transition);
  await keepCarried(paths, transition.carried ?? []);
  await keepCluster(transition.cluster);
  if (transition.kind === 'join') {
    const { advertise, endpoints, incarnation } = transition;
    await writeMembership(paths, { schema: 1, advertise, endpoints, incarnation });
  } else await rm(paths.view(paths.membership), { force: true });
  await failPoint('after transition files');
  await removeDurably(paths.view(paths.transition));
}

/** Gives etcd time to write its data to disk. */
const GRACE_SECONDS = 10;

/**
 * Carries out this host's part of a teardown. Never resolves, because the engine ends this process.
 * @throws if a step fails; the caller retries it
 */
async function carryOutTeardown(
  ctx: Ctx,
  { id, purge, cluster }: Extract<Transition, { kind: 'teardown' }>,
  { paths, roles, services, removePins, disable }: TransitionParts,
): Promise<never> {
  for (const name of await roles.list()) await roles.remove(ctx, name, GRACE_SECONDS);
  await removePins(ctx);
  await failPoint('after teardown engine');
  if (purge) await removeState(paths, services);
  else await writeJsonFile(paths.view(paths.finishedTeardown), teardownMarkFormat, { id });
  await failPoint('after teardown files');
  await removeDurably(paths.view(paths.transition));
  ctx.log.warn({ cluster, purge }, 'teardown complete on this host: disabling the plugin');
  await retryUntilDone(ctx, 'disable the plugin', () => disable(ctx));
  return unlessAborted(new Promise<never>(() => undefined), ctx.signal);
}

/** Lists what the plugin stores on this host, except pools and the pending decision. */
export function ownFiles(paths: HostPaths): string[] {
  return [
    paths.containers,
    paths.etcdData,
    paths.etcdIncarnation,
    paths.membership,
    paths.finishedTeardown,
    paths.identity,
    carriedFile(paths),
    paths.stateBackups,
    paths.localState,
    paths.keptIn,
    paths.certificates,
    paths.cache,
  ].map((file) => paths.view(file));
}

/** Keeps pools that still contain files: these files belong to no volume of the cluster. */
async function removeState(paths: HostPaths, services: readonly ServiceFiles[]): Promise<void> {
  for (const { cluster, files = [] } of services)
    for (const name of files)
      await removeExcept(paths.view(childOf(paths.state, name)), cluster?.keptNames ?? []);
  const ofVolumes = [paths.poolIds, paths.poolDisks, paths.poolClaims, paths.populating, paths.operations];
  const all = [...ofVolumes.map(paths.view), ...ownFiles(paths)];
  for (const one of all) await rm(one, { recursive: true, force: true });
  for (const pool of await readdir(paths.view(paths.pools)).catch(() => [])) {
    await rm(paths.view(poolMarker(paths, pool))).catch(() => undefined);
    await rmdir(paths.view(paths.pool(pool))).catch(() => undefined);
  }
  await rmdir(paths.view(paths.pools)).catch(() => undefined);
}

/** Returns true if the file is gone. A directory stays if it has something with a kept name. */
async function removeExcept(file: string, keptNames: readonly string[]): Promise<boolean> {
  if (keptNames.includes(basename(file))) return false;
  const mayHaveKept = keptNames.length > 0 && (await unlessMissing(lstat(file)))?.isDirectory() === true;
  const areGone: boolean[] = [];
  for (const name of mayHaveKept ? await readdir(file) : [])
    areGone.push(await removeExcept(join(file, name), keptNames));
  if (areGone.includes(false)) return false;
  await rm(file, { recursive: true, force: true });
  return true;
}
