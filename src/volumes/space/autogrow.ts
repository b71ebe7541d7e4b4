/**
 * Asks for a larger size when a volume with the option `autogrow` is nearly full. Runs on the host that has
 * the volume mounted.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { FileSystemSpace } from '../../dataplane/file-systems/balloon.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { fileSystemBytesOf, withWantedSize } from '../records/growth.js';
import type { VolumeRecords } from '../records/volume-records.js';
import { withController } from '../records/volume.js';
import type { Use, VolumeUse } from './volume-use.js';

export interface AutogrowDeps {
  readonly node: string;
  readonly records: VolumeRecords;
  readonly use: VolumeUse;
}

const FULL_SHARE = 0.9;
const GROWTH_FACTOR = 1.5;
const MIB = 2 ** 20;
const RECORD_MS = 3000;
/** Pause before this host asks again for a size that the pool has refused. */
const RETRY_MS = 60_000;

/** Returns the size to which a volume should grow now; null: it should stay as it is. */
export function nextSize(volume: VolumeRecord, use: FileSystemSpace & Pick<Use, 'sizeBytes'>): number | null {
  const { autogrowBytes, wantedBytes } = volume;
  const sizeBytes = fileSystemBytesOf(volume);
  const isGrowing = wantedBytes > sizeBytes || use.sizeBytes !== sizeBytes;
  if (isGrowing || sizeBytes >= autogrowBytes) return null;
  // With a balloon, the pool cannot even provide the space that the volume has.
  if (use.balloon > 0 || use.free > sizeBytes * (1 - FULL_SHARE)) return null;
  return Math.min(autogrowBytes, Math.ceil((sizeBytes * GROWTH_FACTOR) / MIB) * MIB);
}

/** Applies `nextSize` to the volumes of this host. */
export class Autogrow {
  readonly #deps: AutogrowDeps;
  /** Volume ID -> when this host has last asked for a larger size, by the monotonic clock. */
  readonly #askedAt = new Map<string, number>();

  constructor(deps: AutogrowDeps) {
    this.#deps = deps;
  }

  /**
   * Call it after each measurement. Reads only from memory unless a volume must grow. Never rejects.
   * @returns the names of the volumes that are to grow
   */
  async check(ctx: Ctx): Promise<string[]> {
    const growing: string[] = [];
    const { node, records, use } = this.#deps;
    for (const [id, atMs] of this.#askedAt) if (performance.now() - atMs > RETRY_MS) this.#askedAt.delete(id);
    for (const volume of records.volumes()) {
      const measured = records.holder(volume.id) === node ? use.of(volume.id) : null;
      const sizeBytes = measured && nextSize(volume, measured);
      const wasRefused = volume.growthFailure !== undefined && this.#askedAt.has(volume.id);
      if (sizeBytes === null || wasRefused) continue;
      await this.#ask(ctx, volume, sizeBytes);
      growing.push(volume.name);
    }
    return growing;
  }

  async #ask(ctx: Ctx, volume: VolumeRecord, sizeBytes: number): Promise<void> {
    const { node, records } = this.#deps;
    this.#askedAt.set(volume.id, performance.now());
    try {
      await records.change(withDeadline(ctx, RECORD_MS), volume, (now) =>
        withController(withWantedSize(now, sizeBytes), node),
      );
      ctx.log.info({ volume: volume.name, sizeBytes }, 'the volume is nearly full: extending it (autogrow)');
    } catch (err) {
      ctx.log.debug({ volume: volume.name, err }, 'cannot record a larger size for the volume yet: retrying');
    }
  }
}
