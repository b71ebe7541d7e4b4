/**
 * Starts, changes and removes role containers. Each runs one part of the data plane: a target, an initiator,
 * the keeper or an etcd member.
 *
 * INVARIANTS
 * - The spec and its secrets are on disk before the container starts, so the Docker engine can restart the
 *   container after a crash or a reboot without the plugin.
 * - If a role already runs with the requested spec, only its control socket is needed, not the engine. So
 *   mounts work while the engine starts and its API does not answer.
 * - The marker of a sleeping role is written before its container stops, and removed after a new one runs. So
 *   a role that was stopped on purpose is never reported as repaired, wherever the plugin is killed.
 * - `specHash` is a hash of the rest of the spec. A role that reports it has applied exactly this spec.
 * - Roles of an older image read specs of this version. So a key never changes its meaning, and new settings
 *   get new keys.
 */
import { rm } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import type { Engine } from '../../docker/engine.js';
import type { OwnContainerSpec } from '../../docker/own-container-options.js';
import type { OnCreate } from '../../docker/own-containers.js';
import { AppError, type ErrorCode } from '../../errors.js';
import { SPEC_DIRECTORY } from '../../docker/container-labels.js';
import { failPoint } from '../../lib/fail-points.js';
import { writeFileAtomic } from '../../lib/files.js';
import { backoffMs } from '../../lib/retry.js';
import { sleep } from '../../lib/sleep.js';
import { hasEntry } from '../../lib/untrusted-files.js';
import type { HostPaths } from '../host-paths.js';
import {
  askRole,
  endRole,
  NO_ANSWER,
  PortTakenError,
  SameNodeIdError,
  type RoleStatus,
} from './role-client.js';
import {
  type RoleSpec,
  type RoleObserver,
  createRoleObserver,
  SLEEP_MARKER,
  specHashOf,
  writeSpec,
} from './role-directory.js';

/** The name of the one container that waits for the disks of this host (vsm/keeper.ts). */
export const KEEPER_NAME = 'openebs-keeper';

/** The name of the one container that runs Ceph's programs for this host (client/client-container.ts). */
export const CEPH_CLIENT_NAME = 'openebs-ceph';

/** The start of the names of the containers that grow a file system (file-systems/grower.ts). */
export const GROWER_PREFIX = 'openebs-grower-';

/** Returns the name of the container that serves a volume. */
export function targetName(volumeId: string): string {
  return `openebs-target-${volumeId}`;
}

/** Returns the name of the container that connects this host to a volume. */
export function initiatorName(volumeId: string): string {
  return `openebs-initiator-${volumeId}`;
}

/**
 * Returns the role and the volume in the name of a container; null for a container that belongs to no volume,
 * such as etcd's.
 */
export function parseRoleName(name: string): { role: 'initiator' | 'target'; volumeId: string } | null {
  const [, role, volumeId] = /^openebs-(initiator|target)-(.+)$/.exec(name) ?? [];
  if (volumeId === undefined) return null;
  return { role: role === 'target' ? 'target' : 'initiator', volumeId };
}

/** A role container as the plugin wants it. */
export interface RoleContainer {
  readonly container: Omit<OwnContainerSpec, 'binds'> & { readonly binds?: OwnContainerSpec['binds'] };
  readonly spec: RoleSpec;
}

type Work = () => Promise<void>;

/**
 * Called after the plugin has recreated a container that should have been running. Its start can still fail.
 */
export type OnRepair = (container: OwnContainerSpec, what: string) => void;

const REPAIRS = {
  created: 'container was missing: recreated',
  replaced: 'container was not running: recreated',
  forgotten: 'the Docker engine reported the running container as exited: recreated',
} as const;
/**
 * The pause between two status requests grows by this for each role that is starting: on a small host, many
 * requests delay the starts.
 */
const POLL_MS = 10;
const MAX_POLL_MS = 80;
let starting = 0;
/** The time that a role gets to stop when it falls asleep. An idle role only has to sync its file. */
const SLEEP_SECONDS = 10;
/** How long to wait for a role in the state `error`, which retries automatically. */
const ERROR_GRACE_MS = 1500;
const ENGINE_RETRY_MS = 100;
/**
 * How long a role may be silent before it counts as stopped. A start and a `docker restart` take less time.
 * The plugin doubles this time after each start, so that it starts a role that keeps failing less and less
 * often.
 */
const GONE_MS = 2000;
/**
 * A role does not answer while it applies a spec. A target waits up to 10 s for tgtd in that time
 * (plugin/roles/Target.pm).
 */
const APPLY_MS = 15_000;

/** The role containers of this host. */
export interface RoleContainers extends RoleObserver {
  /**
   * Starts the role if needed, and waits until it is ready with this spec.
   * @throws `unavailable` with the role's own error, or `deadline_exceeded`
   */
  readonly ensure: (ctx: Ctx, wanted: RoleContainer) => Promise<RoleStatus>;
  /**
   * Writes the spec, but does not start the container. A running role applies it at once.
   * @throws `unavailable` with the error of the running role
   */
  readonly updateSpec: (ctx: Ctx, wanted: RoleContainer) => Promise<void>;
  /**
   * Like `ensure`, but recreates the container. Call it only if the role is unused, or forgotten
   * (role-checks.ts).
   * @param between runs while there is no container
   */
  readonly recreate: (ctx: Ctx, wanted: RoleContainer, between?: Work) => Promise<RoleStatus>;
  /** Stops an unused role until the next `ensure`. Keeps its spec. Idempotent. */
  readonly sleep: (ctx: Ctx, wanted: RoleContainer, image: string) => Promise<void>;
  /**
   * Stops the role, which may drain for up to `graceSeconds`, and deletes its directory.
   * @param cleanUp runs before the deletion, while `readRoleFile` still works. If it fails, the next removal
   * repeats it
   */
  readonly remove: (ctx: Ctx, name: string, graceSeconds: number, cleanUp?: Work) => Promise<void>;
  /**
   * Like `remove`, but stops the role at once over its control socket, even if it is in use.
   * @throws `unavailable` if the engine does not answer: then the role has stopped, but its container remains
   */
  readonly forceRemove: (ctx: Ctx, name: string, cleanUp?: Work) => Promise<void>;
  /** Replaces the list of forgotten roles. A role leaves the list when it is recreated or removed. */
  readonly noteForgotten: (names: readonly string[]) => void;
  /**
   * Returns true if the engine has the container, in any state, even if somebody has renamed it.
   * @throws `unavailable` if the engine does not answer
   */
  readonly hasContainer: (ctx: Ctx, name: string) => Promise<boolean>;
}

/** Creates the one object through which the plugin changes its role containers. */
export function createRoleContainers(
  engine: Engine,
  paths: HostPaths,
  onRepair: OnRepair = () => undefined,
): RoleContainers {
  const directoryOf = (name: string) => paths.view(paths.container(name));
  const forgotten = new Set<string>();
  /**
   * If the engine wrongly reports the container as exited, `removeContainer` removes the container from the
   * engine's list, but its process continues. `endRole` then stops the process.
   */
  const end = async (ctx: Ctx, name: string, graceSeconds: number): Promise<void> => {
    await failPoint('before container remove');
    await engine.removeContainer(ctx, name, graceSeconds);
    await endRole(ctx, directoryOf(name));
    forgotten.delete(name);
    await failPoint('after container remove');
  };
  const remove = async (ctx: Ctx, name: string, graceSeconds: number, cleanUp?: Work): Promise<void> => {
    await end(ctx, name, graceSeconds);
    await cleanUp?.();
    await rm(directoryOf(name), { recursive: true, force: true });
  };

  return {
    ...createRoleObserver(paths, forgotten),
    ensure: (ctx: Ctx, wanted: RoleContainer) => ensure(ctx, wanted, { engine, paths, onRepair }),
    updateSpec: (ctx: Ctx, wanted: RoleContainer) => updateSpec(ctx, wanted, paths),
    async recreate(ctx: Ctx, wanted: RoleContainer, between?: Work): Promise<RoleStatus> {
      const { name } = wanted.container;
      const wasForgotten = forgotten.has(name);
      await end(ctx, name, 0);
      await between?.();
      const report: OnRepair = (full) => {
        if (wasForgotten) onRepair(full, REPAIRS.forgotten);
      };
      return ensure(ctx, wanted, { engine, paths, onRepair: report });
    },
    sleep: (ctx: Ctx, wanted: RoleContainer, image: string) =>
      fallAsleep(directoryOf(wanted.container.name), image, async () => {
        await end(ctx, wanted.container.name, SLEEP_SECONDS);
        await engine.createAsleep(ctx, withSpecDirectory(wanted, paths));
      }),
    remove,
    async forceRemove(ctx: Ctx, name: string, cleanUp?: Work): Promise<void> {
      await abandon(ctx, engine, directoryOf(name));
      await remove(ctx, name, 0, cleanUp);
    },
    noteForgotten(names: readonly string[]): void {
      forgotten.clear();
      for (const name of names) forgotten.add(name);
    },
    hasContainer: async (ctx: Ctx, name: string) => (await engine.ownContainers(ctx)).has(name),
  };
}

/**
 * Stops a role at once over its control socket.
 * @throws `unavailable` if the engine, which has to remove the container afterwards, does not answer
 */
async function abandon(ctx: Ctx, engine: Engine, directory: string): Promise<void> {
  const name = path.basename(directory);
  await askRole(ctx, directory, 'abandon').catch((err: unknown) => {
    ctx.log.debug({ name, err }, 'the container does not stop on request: the Docker engine stops it');
  });
  if (await engine.answers(ctx)) return;
  const text = `cannot remove the container ${name}, which is no longer needed: the Docker engine does not answer`;
  throw new AppError('unavailable', text);
}

async function fallAsleep(directory: string, image: string, replaceContainer: Work): Promise<void> {
  const marker = path.join(directory, SLEEP_MARKER);
  await writeFileAtomic(marker, '');
  await replaceContainer();
  await writeFileAtomic(marker, image);
}

function withSpecDirectory({ container }: RoleContainer, paths: HostPaths): OwnContainerSpec {
  const binds = [
    { source: paths.container(container.name), target: SPEC_DIRECTORY },
    ...(container.binds ?? []),
  ];
  return { ...container, binds };
}

async function apply(ctx: Ctx, { container, spec }: RoleContainer, paths: HostPaths) {
  const directory = paths.view(paths.container(container.name));
  const specHash = specHashOf(spec);
  const { existed, rewritten } = await writeSpec(directory, spec, specHash);
  let status = await askRole(ctx, directory, 'status');
  if (status && (rewritten || status.specHash !== specHash)) {
    await failPoint('before container reload');
    status = await askRole(ctx, directory, 'reload', APPLY_MS);
    await failPoint('after container reload');
  }
  return { status, specHash, directory, existed };
}

async function updateSpec(ctx: Ctx, wanted: RoleContainer, paths: HostPaths): Promise<void> {
  const { status, specHash } = await apply(ctx, wanted, paths);
  if (status !== null && !isReadyAt(status, specHash))
    throw notReadyError('unavailable', wanted.container.name, status);
}

async function ensure(
  ctx: Ctx,
  wanted: RoleContainer,
  { engine, paths, onRepair }: { engine: Engine; paths: HostPaths; onRepair: OnRepair },
): Promise<RoleStatus> {
  const { specHash, directory, existed, ...applied } = await apply(ctx, wanted, paths);
  const marker = path.join(directory, SLEEP_MARKER);
  let { status } = applied;
  for (let attempts = 1; ; attempts += 1) {
    const goneMs = backoffMs({ minMs: GONE_MS, maxMs: Infinity }, attempts);
    const wasAsleep = await hasEntry(marker);
    if (!status) {
      const full = withSpecDirectory(wanted, paths);
      const onCreate: OnCreate = (how) => {
        if (existed && !wasAsleep) onRepair(full, REPAIRS[how]);
      };
      await startContainer(ctx, full, { engine, directory, onCreate });
    }
    if (wasAsleep) await rm(marker, { force: true });
    starting += 1;
    status = await waitReady(ctx, directory, specHash, goneMs).finally(() => (starting -= 1));
    if (status) return status;
  }
}

/**
 * While the engine itself starts, it does not answer, but it restarts its containers. So this also watches
 * the role's socket.
 */
async function startContainer(
  ctx: Ctx,
  spec: OwnContainerSpec,
  { engine, directory, onCreate }: { engine: Engine; directory: string; onCreate: OnCreate },
): Promise<void> {
  let ping = engine.answers(ctx);
  for (;;) {
    // An engine that is starting accepts a call but delays the answer, so this keeps checking the role
    // meanwhile.
    const isUp = await Promise.race([ping, sleep(ENGINE_RETRY_MS, ctx.signal).then(() => null)]);
    if (isUp === true) {
      await failPoint('before container run');
      await engine.ensureContainer(ctx, spec, onCreate);
      await failPoint('after container run');
      return;
    }
    if (await askRole(ctx, directory, 'status', APPLY_MS).catch(ignoreAfterAbort(ctx))) return;
    if (ctx.signal.aborted) {
      throw new AppError(
        'unavailable',
        `cannot start the container ${spec.name}: the Docker engine does not answer`,
      );
    }
    if (isUp === null) continue;
    await sleep(ENGINE_RETRY_MS, ctx.signal);
    ping = engine.answers(ctx);
  }
}

/**
 * Returns null if the role has been silent for `goneMs`, because somebody stopped it: then the caller starts
 * it again.
 */
async function waitReady(
  ctx: Ctx,
  directory: string,
  specHash: string,
  goneMs: number,
): Promise<RoleStatus | null> {
  let last: RoleStatus | null = null;
  let answeredAt = performance.now();
  let errorAt = Infinity;
  let command: 'status' | 'wait' = 'status';
  while (!ctx.signal.aborted && performance.now() - errorAt < ERROR_GRACE_MS) {
    if (performance.now() - answeredAt > goneMs) return null;
    const answer = askRole(ctx, directory, command, APPLY_MS);
    const status: RoleStatus | null = await answer.catch(ignoreAfterAbort(ctx));
    command = nextCommand(status);
    if (status) {
      if (isReadyAt(status, specHash)) return status;
      last = status;
      answeredAt = performance.now();
      if (status.state === 'error') errorAt = Math.min(errorAt, answeredAt);
    }
    if (command === 'status') await sleep(Math.min(POLL_MS * starting, MAX_POLL_MS), ctx.signal);
  }
  const code = ctx.signal.aborted ? 'deadline_exceeded' : 'unavailable';
  throw notReadyError(code, path.basename(directory), last);
}

function nextCommand(status: RoleStatus | null): 'wait' | 'status' {
  return status?.state === 'starting' ? 'wait' : 'status';
}

/**
 * Ignores errors after the caller's signal has aborted: the role's last status explains more than the aborted
 * request.
 */
function ignoreAfterAbort({ signal }: Ctx): (reason: unknown) => null {
  return (reason) => {
    if (signal.aborted) return null;
    throw AppError.from(reason);
  };
}

function isReadyAt(status: RoleStatus, specHash: string): boolean {
  return status.state === 'ready' && status.specHash === specHash;
}

function notReadyError(code: ErrorCode, name: string, last: RoleStatus | null): AppError {
  if (last === null) return new AppError(code, `${name} ${NO_ANSWER}`);
  const text = `${name} is not ready: ${last.error || `it is ${last.state}`}`;
  if (last.code === 'same_node_id') return new SameNodeIdError(code, text);
  return last.code === 'port_taken' ? new PortTakenError(text) : new AppError(code, text);
}
