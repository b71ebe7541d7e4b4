/** Creates, replaces and removes the plugin's own containers. */
import { readFile } from 'node:fs/promises';
import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { ASLEEP, isOwnContainer, NAME_LABEL } from './container-labels.js';
import { failPoint } from '../lib/fail-points.js';
import { KeyedMutex } from '../lib/keyed-mutex.js';
import { sleep, unlessAborted } from '../lib/sleep.js';
import { checkEngineVersion, readInfo } from './about-engine.js';
import type { CephImage } from './ceph-image.js';
import { call, CALL_TIMEOUT_MS, orAbsent, statusOf } from './engine-call.js';
import { engineReports } from './error-texts.js';
import {
  asJob,
  asPin,
  type CreateOptions,
  createOptions,
  type ImageIdentity,
  type JobContainerSpec,
  type OwnContainerSpec,
  type PinSpec,
  withJobSettings,
} from './own-container-options.js';
import type { OwnImage } from './own-image.js';

/**
 * Called with `created` if there was no container, and with `replaced` if the new one replaces a stopped one.
 */
export type OnCreate = (how: 'created' | 'replaced') => void;

/** How a container that runs once has ended. */
export interface JobResult {
  readonly code: number;
  /** What it has printed. */
  readonly output: string;
}

/** Limit for the creation of a container: the engine may never answer it. */
const CREATE_TIMEOUT_MS = 120_000;
const POLL_MS = 100;
/** Each job waits for the removal of its container, which usually takes a few times as long as this. */
const FIRST_POLL_MS = 10;
/** /dev/loop-control, and all loop devices. */
const LOOP_DEVICE_RULES = ['c 10:237 rwm', 'b 7:* rwm'];

/** The operations on the plugin's own containers, which run the image of own-image.ts. */
export class OwnContainers {
  readonly #docker: Docker;
  readonly #image: OwnImage;
  readonly #cephImage: CephImage;
  /** Locks the names of the containers that the engine is creating now. */
  readonly #creating = new KeyedMutex();
  #isVersionChecked = false;

  constructor(docker: Docker, image: OwnImage, cephImage: CephImage) {
    this.#cephImage = cephImage;
    this.#docker = docker;
    this.#image = image;
  }

  /**
   * Makes sure that a container of the plugin's image runs under this name. Creates a missing container, and
   * recreates one that does not run. Idempotent.
   * @param onCreate is called before a new container starts, because the engine finishes a start even if this
   * call times out
   */
  async ensureContainer(ctx: Ctx, spec: OwnContainerSpec, onCreate?: OnCreate): Promise<void> {
    const options = await this.#optionsOf(ctx, spec);
    return call(ctx, `run container ${spec.name}`, async (abortSignal) => {
      if (spec.canSleep === true && (await this.#wake(spec, options, abortSignal))) return;
      const container = this.#docker.getContainer(spec.name);
      const found = await this.#create(options, abortSignal);
      if (found) {
        const isRunning = found.State.Running && !found.State.Restarting && isCreatedByPlugin(found, spec);
        if (isRunning && (await hasProcesses(container, abortSignal))) return;
        // The container does not run, or the plugin did not create it. Replaces it instead of starting it,
        // because an older version of the plugin may have created it with another configuration.
        await stopAndRemove(container, 0, abortSignal);
        await this.#create(options, abortSignal);
      }
      onCreate?.(found ? 'replaced' : 'created');
      await failPoint('after container create');
      await container.start({ abortSignal });
    });
  }

  /**
   * Runs `command`, a program of the plugin's image, to its end in a new container, and removes that. If an
   * earlier call has left a container of this name, waits for its end first.
   */
  async runJob(ctx: Ctx, spec: OwnContainerSpec): Promise<JobResult> {
    const options = asJob(await this.#optionsOf(ctx, spec));
    return call(ctx, `run container ${spec.name}`, async (abortSignal) => {
      const container = this.#docker.getContainer(spec.name);
      while (await this.#create(options, abortSignal)) {
        await orAbsent(() => container.wait({ abortSignal }), undefined);
        await stopAndRemove(container, 0, abortSignal);
      }
      try {
        await failPoint('before job start');
        await container.start({ abortSignal });
        const { StatusCode: code } = (await container.wait({ abortSignal })) as { StatusCode: number };
        await failPoint('after job end');
        const printed = code === 0 ? '' : await container.logs({ stdout: true, abortSignal });
        return { code, output: String(printed).trim() };
      } finally {
        // After a timeout, the job keeps running.
        if (!abortSignal.aborted) await stopAndRemove(container, 0, abortSignal);
      }
    });
  }

  /**
   * Creates and starts the container of a job, in place of any with its name. The engine removes it when it
   * ends.
   */
  async startJob(ctx: Ctx, spec: JobContainerSpec): Promise<void> {
    // Docker's default AppArmor profile forbids mount(2), even with SYS_ADMIN.
    const securityOptions = ['label=disable', 'no-new-privileges'].concat(
      spec.mountsImages ? 'apparmor=unconfined' : [],
    );
    const deviceRules = spec.mountsImages ? LOOP_DEVICE_RULES : [];
    const devices = spec.hasFuse === true ? ['/dev/fuse'] : [];
    const role = { ...spec, command: ['job'], binds: [], devices, deviceRules, securityOptions };
    const options = withJobSettings(await this.#optionsOf(ctx, role), spec);
    const start = async (abortSignal: AbortSignal) => {
      const container = this.#docker.getContainer(spec.name);
      while (await this.#create(options, abortSignal)) await stopAndRemove(container, 0, abortSignal);
      await failPoint('before job start');
      await container.start({ abortSignal });
    };
    await call(ctx, `run container ${spec.name}`, start, CREATE_TIMEOUT_MS);
  }

  /** Makes sure that the container of a pin runs. */
  async startPin(ctx: Ctx, spec: PinSpec): Promise<void> {
    const nothing = { capabilities: [], devices: [], deviceRules: [], stopTimeoutSeconds: 1 };
    const role = { ...spec, ...nothing, securityOptions: ['label=disable', 'no-new-privileges'] };
    const options = await this.#optionsOf(ctx, role);
    const start = async (abortSignal: AbortSignal) => {
      const id = 'image' in spec.pinned ? spec.pinned.image : (options.Image ?? '');
      const image = await this.#docker.getImage(id).inspect();
      await this.#create(asPin(options, spec, image), abortSignal);
      await this.#docker
        .getContainer(spec.name)
        .start({ abortSignal })
        .catch((reason: unknown) => {
          if (statusOf(reason) !== 304) throw reason;
        });
    };
    // The first container in an overlay waits for the Swarm, and for the network's devices.
    const timeoutMs = 'network' in spec.pinned ? CREATE_TIMEOUT_MS : CALL_TIMEOUT_MS;
    await call(ctx, `run container ${spec.name}`, start, timeoutMs);
  }

  /**
   * Creates the container under its sleeping name, so that `ensureContainer` only has to start it. Despite
   * its restart policy, the engine never starts a container that has not run before. Idempotent.
   */
  async createAsleep(ctx: Ctx, spec: OwnContainerSpec): Promise<void> {
    const options = { ...(await this.#optionsOf(ctx, spec)), name: `${spec.name}${ASLEEP}` };
    await call(ctx, `create container ${options.name}`, (signal) => this.#create(options, signal));
  }

  /**
   * Returns false if there is no sleeping container. Removes one that is outdated, or that somebody else has
   * started.
   */
  async #wake(spec: OwnContainerSpec, options: CreateOptions, abortSignal: AbortSignal): Promise<boolean> {
    const named = this.#docker.getContainer(`${spec.name}${ASLEEP}`);
    const found = await orAbsent(() => named.inspect({ abortSignal }), null);
    if (!found) return false;
    const container = this.#docker.getContainer(found.Id);
    const { StopTimeout } = found.Config as Pick<CreateOptions, 'StopTimeout'>;
    const isCurrent = found.Image === options.Image && StopTimeout === options.StopTimeout;
    try {
      if (isCurrent && found.State.Status === 'created' && isCreatedByPlugin(found, spec)) {
        await container.rename({ name: spec.name, abortSignal });
        await failPoint('after container rename');
        await container.start({ abortSignal });
        return true;
      }
    } catch (reason) {
      // For example, a prune has just removed it. If the reason stays, the start of a new container reports
      // it.
      if (statusOf(reason) === undefined) throw reason;
    }
    await stopAndRemove(container, 0, abortSignal);
    return false;
  }

  async #optionsOf(ctx: Ctx, spec: OwnContainerSpec): Promise<CreateOptions> {
    if (!this.#isVersionChecked) checkEngineVersion((await readInfo(ctx, this.#docker)).version);
    this.#isVersionChecked = true;
    const image = await this.#imageOf(ctx, spec);
    return createOptions(spec, image, Math.min(OPEN_FILES, await openFilesLimit()));
  }

  async #imageOf(ctx: Ctx, { image }: OwnContainerSpec): Promise<ImageIdentity> {
    if (typeof image === 'object') return image;
    const own = image === 'ceph' ? await this.#cephImage.require() : this.#image;
    return { id: await own.ensure(ctx), name: own.reference };
  }

  /**
   * Stops the container with SIGTERM, waits up to graceSeconds, then removes it, even if it was renamed.
   * Succeeds if there is none.
   */
  removeContainer(ctx: Ctx, name: string, graceSeconds: number): Promise<void> {
    const run = async (abortSignal: AbortSignal) => {
      // Wait for a creation in progress. Otherwise this would find no container, and the new one would stay.
      await this.#creating.run(name, abortSignal, () => Promise.resolve());
      const filters = { label: [`${NAME_LABEL}=${name}`] };
      const renamed = await this.#docker.listContainers({ all: true, filters, abortSignal });
      for (const key of new Set([name, ...renamed.filter(isOwnContainer).map(({ Id }) => Id)]))
        await stopAndRemove(this.#docker.getContainer(key), graceSeconds, abortSignal);
    };
    return call(ctx, `remove container ${name}`, run, graceSeconds * 1000 + CALL_TIMEOUT_MS);
  }

  /**
   * Returns the container that already has this name, or null after creating one. The engine finishes a
   * creation even if the caller has disconnected. So the call continues in the background, and the name stays
   * locked until the engine has answered.
   */
  async #create(options: CreateOptions, signal: AbortSignal): Promise<Docker.ContainerInspectInfo | null> {
    const { name } = options;
    // With the mode `none` alone, the engine still sets up a sandbox, which is a third of a short job's time.
    const NetworkDisabled = options.HostConfig?.NetworkMode === 'none';
    for (;;) {
      const creation = this.#creating.run(name, signal, () => {
        const abortSignal = AbortSignal.timeout(CREATE_TIMEOUT_MS);
        const created = this.#docker.createContainer({ ...options, NetworkDisabled, abortSignal });
        return unlessAborted(created, abortSignal);
      });
      try {
        await unlessAborted(creation, signal);
        return null;
      } catch (reason) {
        if (statusOf(reason) !== 409) throw reason;
      }
      const container = this.#docker.getContainer(name);
      const found = await orAbsent(() => container.inspect({ abortSignal: signal }), null);
      if (found) return found;
      // The name is taken but has no container: the engine is still creating or removing one for an earlier
      // process.
      await sleep(POLL_MS, signal);
    }
  }
}

/**
 * Resolves when the container is gone. Succeeds if there is none. The engine finishes a removal even if the
 * caller has disconnected. Meanwhile, it rejects a second removal (409).
 */
async function stopAndRemove(
  container: Docker.Container,
  graceSeconds: number,
  abortSignal: AbortSignal,
): Promise<void> {
  await orAbsent(async () => {
    if (graceSeconds > 0) {
      await container.stop({ t: graceSeconds, abortSignal }).catch((reason: unknown) => {
        if (statusOf(reason) !== 304) throw reason;
      });
    }
    try {
      await container.remove({ force: true, abortSignal });
    } catch (reason) {
      if (statusOf(reason) !== 409 || !engineReports(reason, 'removal_in_progress')) throw reason;
      // Polls until the engine answers 404, which `orAbsent` treats as success.
      for (let polls = 1; ; polls += 1) {
        await container.inspect({ abortSignal });
        await sleep(Math.min(polls * FIRST_POLL_MS, POLL_MS), abortSignal);
      }
    }
  }, undefined);
}

/**
 * True if the container mounts a directory of the spec. The name alone proves nothing: another program can
 * use it too.
 */
function isCreatedByPlugin({ Mounts }: Docker.ContainerInspectInfo, { binds }: OwnContainerSpec): boolean {
  return binds.length === 0 || binds.some(({ source }) => Mounts.some(({ Source }) => Source === source));
}

/**
 * True if the container has processes. If containerd dies together with a container, the engine misses the
 * end of the container and reports it as running for ever. But then the engine cannot list the processes of
 * the container.
 */
async function hasProcesses(container: Docker.Container, abortSignal: AbortSignal): Promise<boolean> {
  try {
    await container.top({ abortSignal });
    return true;
  } catch (reason) {
    return !engineReports(reason, 'no_processes');
  }
}

/**
 * How many files a role may have open: newer engines allow only 1,024 by default, and older ones up to a
 * billion.
 */
const OPEN_FILES = 65_536;

/**
 * The highest limit that the engine can certainly give to a container: the one that it gave to this process.
 * On a host that is a container itself, the engine fails to start containers with more.
 */
async function openFilesLimit(): Promise<number> {
  const limits = await readFile('/proc/self/limits', 'utf8');
  return Number(/^Max open files +\d+ +(\d+)/m.exec(limits)?.[1] ?? OPEN_FILES);
}
