/**
 * Releases a volume after its last unmount, unless the next mount comes first.
 *
 * On a busy disk, a release and a new mount together take longer than Docker waits. The kernel cannot cancel
 * an unmount, so the release first waits for the disk with the file system still mounted: a mount that comes
 * meanwhile needs no disk at all.
 */
import { withDeadline } from '../../context.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { isUnavailable } from '../records/liveness.js';
import { storingNode } from '../records/volume.js';

/** A disk that takes longer counts as broken, not as busy. The unmount then reports it. */
const FLUSH_MS = 45_000;
const RELEASE_MS = 50_000;
const POLL_MS = 250;

/** Releases volumes, and lets a new mount interrupt that. */
export class Releases {
  readonly #deps: ConnectedDeps;
  /** By volume name: ends the wait of all unmounts in progress. */
  readonly #interruptions = new Map<string, AbortController>();

  constructor(deps: ConnectedDeps) {
    this.#deps = deps;
  }

  /**
   * Call it when an unmount arrives, before it waits for the volume's lock. The signal aborts when the next
   * mount arrives.
   */
  nextMount(name: string): AbortSignal {
    const interruption = this.#interruptions.get(name) ?? new AbortController();
    this.#interruptions.set(name, interruption);
    return interruption.signal;
  }

  /** Call it when a mount arrives, before it waits for the volume's lock, and when the volume is removed. */
  interrupt(name: string): void {
    this.#interruptions.get(name)?.abort();
    this.#interruptions.delete(name);
  }

  /**
   * Unmounts and detaches a flushed volume.
   * The caller holds the volume's lock. Never throws: the timer releases what remains, also if the next mount
   * fails.
   */
  async release(volume: VolumeRecord, nextMount: AbortSignal): Promise<void> {
    await this.#deps.work.tryConverge(volume.name, RELEASE_MS, { until: nextMount });
  }

  /**
   * Writes the volume's page cache. Never throws. It does not wait for a host that is known to be
   * unavailable: the next container must not get a file system that hangs.
   */
  async flush(volume: VolumeRecord, nextMount: AbortSignal): Promise<void> {
    const { id, name } = volume;
    const { background, fileSystems, liveness, node, paths } = this.#deps;
    const host = storingNode(volume) ?? node;
    const unavailable = new AbortController();
    const checkHost = () => {
      if (host !== node && isUnavailable(liveness, host)) unavailable.abort();
    };
    checkHost();
    const timer = setInterval(checkHost, POLL_MS);
    const signal = AbortSignal.any([background.signal, nextMount, unavailable.signal]);
    try {
      await fileSystems.flush(withDeadline({ ...background, signal }, FLUSH_MS), paths.mountpoint(id));
    } catch (err) {
      background.log.debug({ volume: name, err }, 'cannot flush the volume before its unmount');
    } finally {
      clearInterval(timer);
    }
  }
}
