/**
 * Remembers the claims on each pool (pools/claims.ts), so that `diskOf` can subtract them without reading any
 * file.
 */
import type { Claim, ClaimedBytes, RecountScope } from '../claims.js';

/** A claim that has not been released. */
interface OpenClaim extends ClaimedBytes {
  readonly volumeId: string;
  copiedBytes: number;
}

/** What a replica shares. */
interface Count {
  readonly sharedBytes: number;
  /** False if blocks may have been shared since the count began. */
  readonly isCurrent: boolean;
}

/** The claims on one pool. */
export class PoolLedger {
  /** The ID of its disk. */
  readonly disk: string;
  /** By volume ID. */
  readonly #counts = new Map<string, Count>();
  readonly #open = new Set<OpenClaim>();

  constructor(disk: string) {
    this.disk = disk;
  }

  /** Returns the IDs of the volumes that were counted. */
  volumeIds(): string[] {
    return [...this.#counts.keys()];
  }

  /** A replica that is known to share nothing is never due: only a claim changes that. */
  isDue(volumeId: string, scope: RecountScope): boolean {
    const count = this.#counts.get(volumeId);
    return count?.isCurrent !== true || (scope === 'sharing' && count.sharedBytes > 0);
  }

  /** Drops the count of a replica that has left the pool. */
  forget(volumeId: string): void {
    this.#counts.delete(volumeId);
  }

  /**
   * Starts a count, and returns the function that records its result. That function does nothing if a claim
   * has ended meanwhile, because the result is outdated then.
   */
  beginCount(volumeId: string): (sharedBytes: number) => void {
    const before = this.#counts.get(volumeId);
    return (sharedBytes) => {
      if (this.#counts.get(volumeId) === before) this.#counts.set(volumeId, { sharedBytes, isCurrent: true });
    };
  }

  add(volumeId: string, bytes: ClaimedBytes): Claim {
    const claim: OpenClaim = { ...bytes, volumeId, copiedBytes: 0 };
    this.#open.add(claim);
    return {
      setCopied: (copiedBytes) => {
        claim.copiedBytes = copiedBytes;
      },
      release: () => {
        if (!this.#open.delete(claim)) return;
        const sharedBytes = Math.max(claim.sharedBytes, this.#counts.get(volumeId)?.sharedBytes ?? 0);
        this.#counts.set(volumeId, { sharedBytes, isCurrent: false });
      },
    };
  }

  /** Returns the sum of all claims. */
  claimedBytes(): number {
    const shared = new Map(Array.from(this.#counts, ([id, { sharedBytes }]) => [id, sharedBytes]));
    let total = 0;
    for (const { volumeId, sharedBytes, copyBytes, copiedBytes } of this.#open) {
      shared.set(volumeId, Math.max(sharedBytes, shared.get(volumeId) ?? 0));
      total += Math.max(0, copyBytes - copiedBytes);
    }
    for (const bytes of shared.values()) total += bytes;
    return total;
  }
}

/**
 * By the directory of the pool. All readers of a pool's space must see the same claims, also those that have
 * no `Pools`.
 */
const ledgers = new Map<string, PoolLedger>();

/** Returns the ledger of the pool in this directory. It is empty if the pool has another disk than before. */
export function ledgerOf(directory: string, disk: string): PoolLedger {
  const known = ledgers.get(directory);
  if (known?.disk === disk) return known;
  const ledger = new PoolLedger(disk);
  ledgers.set(directory, ledger);
  return ledger;
}

/** Drops the ledger of a pool that was removed: the next disk may get the ID of its disk. */
export function dropLedger(directory: string): void {
  ledgers.delete(directory);
}

/** Returns the sum of the claims on all pools of a disk. */
export function claimedBytesOn(disk: string): number {
  const onDisk = [...ledgers.values()].filter((ledger) => ledger.disk === disk);
  return onDisk.reduce((total, ledger) => total + ledger.claimedBytes(), 0);
}
