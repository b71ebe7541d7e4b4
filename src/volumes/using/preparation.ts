/**
 * Mounts the volumes of a container in parallel. Docker asks for one after the other, and a volume of another
 * host waits for two containers: its target and its initiator. So the first mount also prepares the
 * container's other volumes.
 *
 * INVARIANTS
 * - Docker does not say which container starts. So this prepares only the volumes that all stopped containers
 *   with the first volume have.
 * - Only free volumes are prepared: nothing is taken from another host, and nothing waits for one that is
 *   unavailable.
 * - What Docker does not ask for is released a moment after its last mount. Nothing is saved, so a restart
 *   releases it too.
 */
import { withDeadline } from '../../context.js';
import { pollUntil } from '../../lib/poll.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { storingNode } from '../records/volume.js';

/** Volumes that were prepared together. */
interface Group {
  readonly volumes: VolumeRecord[];
  /** Number of Docker's mounts of them that are in progress. */
  mounting: number;
  /** When the last one ended, by the monotonic clock. */
  endedAt: number;
}

/** A starting engine does not answer. */
const LIST_MS = 1000;
/** Docker asks for the next volume within milliseconds. */
const WAIT_MS = 500;
const MAX_VOLUMES = 16;

/** Mounts the other volumes of a starting container before Docker asks for them. */
export class MountPreparation {
  readonly #deps: ConnectedDeps;
  /** By volume name. */
  readonly #groups = new Map<string, Group>();

  constructor(deps: ConnectedDeps) {
    this.#deps = deps;
  }

  /** Runs a mount that Docker has asked for. */
  async during<T>(name: string, mount: () => Promise<T>): Promise<T> {
    const group = this.#groups.get(name) ?? this.#begin(name);
    group.mounting += 1;
    try {
      return await mount();
    } finally {
      group.mounting -= 1;
      group.endedAt = performance.now();
    }
  }

  #begin(name: string): Group {
    const group: Group = { volumes: [], mounting: 0, endedAt: performance.now() };
    this.#prepare(name, group).catch((err: unknown) => {
      this.#deps.background.log.debug({ volume: name, err }, "cannot prepare the container's other volumes");
    });
    return group;
  }

  async #prepare(first: string, group: Group): Promise<void> {
    const { background, engine, records } = this.#deps;
    const isOther = (volume: VolumeRecord) => volume.name !== first && this.#canPrepare(volume);
    const volumes = records.volumes();
    // If the volume is mounted already, a running container may be the one that needs it (`docker cp`).
    // If another host has it, the mount may wait for long.
    const isAttached = volumes.some(({ name, id }) => name === first && records.holder(id) !== undefined);
    if (isAttached || !volumes.some(isOther)) return;
    const needed = await engine.volumesBeside(withDeadline(background, LIST_MS), first);
    const others = records.volumes().filter((volume) => needed.has(volume.name) && isOther(volume));
    group.volumes.push(...others.slice(0, MAX_VOLUMES));
    if (others.length > 0) await this.#hold(group);
  }

  #canPrepare(volume: VolumeRecord): boolean {
    const { id, name, status, formatted } = volume;
    const { liveness, node, records } = this.#deps;
    const host = storingNode(volume) ?? node;
    const isFree = status === 'ready' && formatted && records.holder(id) === undefined;
    return host !== node && isFree && liveness.unavailableMs(host) === 0 && !this.#groups.has(name);
  }

  async #hold(group: Group): Promise<void> {
    const { background, counts, mountTimeoutMs, work } = this.#deps;
    const ended = new AbortController();
    const ctx = withDeadline(
      { ...background, signal: AbortSignal.any([background.signal, ended.signal]) },
      mountTimeoutMs,
    );
    for (const { id, name } of group.volumes) {
      this.#groups.set(name, group);
      counts.expected.add(id);
      // Docker's own mount reports what fails.
      work.locks.run(ctx, name, () => work.converge(ctx, name)).catch(() => undefined);
    }
    const isActive = () => group.mounting > 0 || performance.now() - group.endedAt < WAIT_MS;
    await pollUntil(background, { everyMs: WAIT_MS / 5 }, () => !isActive());
    ended.abort();
    await Promise.all(group.volumes.map((volume) => this.#release(volume)));
  }

  async #release({ id, name }: VolumeRecord): Promise<void> {
    const { background, counts, mountTimeoutMs, work } = this.#deps;
    this.#groups.delete(name);
    if (!counts.expected.delete(id)) return;
    const release = () => work.tryConverge(name, mountTimeoutMs, { detachNow: true });
    await work.locks.run(withDeadline(background, mountTimeoutMs), name, release);
  }
}
