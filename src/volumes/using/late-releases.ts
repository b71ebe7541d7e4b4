/**
 * Keeps a volume mounted between the creation of a container and its start. If the image has the volume's
 * path, Docker mounts the volume to copy the image's files, unmounts it, and mounts it again for the start.
 * It does the same for each secret or config that Compose copies into the container.
 *
 * INVARIANTS
 * - Only these unmounts wait. Docker logs no event for the first mount, and the others precede the start.
 * - Whoever needs the volume ends the wait: a removal, an operation, or another host.
 * - Nothing is saved, so a restart of the plugin releases the volume too.
 */
import { withDeadline } from '../../context.js';
import type { StreamItem } from '../../docker/docker-event.js';
import { sleep } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeWork } from '../converge/volume-work.js';
import type { VolumeDeps } from '../deps.js';
import type { SpaceReports } from '../space/space-reports.js';

export interface LateReleasesDeps extends Pick<
  VolumeDeps,
  'background' | 'counts' | 'mountTimeoutMs' | 'records'
> {
  readonly work: VolumeWork;
  readonly spaces: SpaceReports;
}

interface Wait {
  readonly ending: AbortController;
  readonly released: Promise<void>;
}

/** Since Docker's last call for any volume: it handles the volumes of a container one after the other. */
const WAIT_MS = 2000;
const MAX_WAIT_MS = 15_000;
const POLL_MS = 50;
/** The plugin's own mounts have no event either. */
const DOCKER_MOUNT_ID = /^[0-9a-f]{64}$/;

/** Tells the mounts of Docker's copies from those of containers, and releases their volumes later. */
export class LateReleases {
  readonly #deps: LateReleasesDeps;
  /** By volume name: the ID of its last mount, until an event shows that a container has run with it. */
  readonly #withoutEvent = new Map<string, string>();
  /** The ID of a container that has not started yet -> the names of the volumes that it has mounted. */
  readonly #created = new Map<string, Set<string>>();
  /** By volume ID. */
  readonly #waits = new Map<string, Wait>();
  #lastCallMs = 0;

  constructor(deps: LateReleasesDeps) {
    this.#deps = deps;
  }

  onEvent(item: StreamItem): void {
    if (item.kind === 'dropout') {
      this.#withoutEvent.clear();
      this.#created.clear();
      return;
    }
    const { action, actorId, attributes, type } = item.event;
    if (type === 'container') this.#onContainerEvent(action, actorId);
    if (type !== 'volume' || action !== 'mount') return;
    const mounted = this.#created.get(attributes['container'] ?? '');
    if (mounted) mounted.add(actorId);
    else this.#withoutEvent.delete(actorId);
  }

  #onContainerEvent(action: string, id: string): void {
    if (action === 'create') this.#created.set(id, new Set());
    if (action === 'start') for (const name of this.#created.get(id) ?? []) this.#withoutEvent.delete(name);
    if (action === 'start' || action === 'destroy') this.#created.delete(id);
  }

  /** Call it before a mount is answered. */
  noteMount({ id, name }: VolumeRecord, mountId: string): void {
    this.#lastCallMs = performance.now();
    this.#waits.get(id)?.ending.abort();
    this.#waits.delete(id);
    if (DOCKER_MOUNT_ID.test(mountId)) this.#withoutEvent.set(name, mountId);
  }

  /** Call it once for each unmount. Returns true if Docker has only copied files. */
  noteUnmount(name: string, mountId: string): boolean {
    return this.#withoutEvent.get(name) === mountId && this.#withoutEvent.delete(name);
  }

  /** Releases the volume unless a mount comes soon. The caller holds its lock. */
  begin(volume: VolumeRecord): void {
    const ending = new AbortController();
    this.#lastCallMs = performance.now();
    this.#deps.counts.expected.add(volume.id);
    const released = this.#releaseLater(volume, ending).catch((err: unknown) => {
      this.#deps.background.log.debug({ volume: volume.name, err }, 'the next check releases the volume');
    });
    this.#waits.set(volume.id, { ending, released });
  }

  /** Ends the wait, if there is one, and resolves after the release. Call it without the volume's lock. */
  async end(volumeId: string): Promise<void> {
    const wait = this.#waits.get(volumeId);
    wait?.ending.abort();
    await wait?.released;
  }

  async #releaseLater(volume: VolumeRecord, ending: AbortController): Promise<void> {
    const { background, counts, mountTimeoutMs, records, spaces, work } = this.#deps;
    const { id, name } = volume;
    const signal = AbortSignal.any([withDeadline(background, MAX_WAIT_MS).signal, ending.signal]);
    const isWanted = () => records.readableVolume(name)?.reservation !== undefined;
    do await sleep(POLL_MS, signal);
    while (!signal.aborted && !isWanted() && performance.now() - this.#lastCallMs < WAIT_MS);
    const isOwn = () => this.#waits.get(id)?.ending === ending;
    try {
      if (!isOwn() || !counts.expected.delete(id)) return;
      const ctx = withDeadline(background, mountTimeoutMs);
      await work.locks.run(ctx, name, async () => {
        if (counts.total(id) > 0 || work.isAboutToBeMounted(volume)) return;
        await spaces.measureLast(ctx, volume);
        await work.tryConverge(name, mountTimeoutMs);
      });
    } finally {
      if (isOwn()) this.#waits.delete(id);
    }
  }
}
