/** Finds the address at which the services of this host are registered, if no setting names one. */
import { networkInterfaces } from 'node:os';
import type { Ctx } from '../context.js';
import { type HostAddress, type Interfaces, reachableAddresses } from '../lib/addresses.js';
import { runRecurring } from '../lib/recurring.js';

const CHECK_EVERY_MS = 5000;
/**
 * When the host has been without its address for this long, its services move to another address. Shorter
 * network failures change nothing.
 */
const MOVE_AFTER_MS = 60_000;

/** The first address of this host that other hosts may reach, IPv4 before IPv6. Empty if there is none. */
export function hostAddress(interfaces = networkInterfaces()): string {
  return preferred(reachableAddresses(interfaces))?.address ?? '';
}

function preferred(all: readonly HostAddress[]): HostAddress | undefined {
  return all.find(({ family }) => family === 'IPv4') ?? all[0];
}

/** Decides when the registered address of this host changes to another one. */
export class AddressWatch {
  #current: string;
  /** When the host lost the current address, by the monotonic clock. Null: it has the address. */
  #lostAtMs: number | null = null;

  constructor(first: string) {
    this.#current = first;
  }

  /**
   * Returns the new address, or null if the address stays. A host without any network keeps its address, so
   * that its services work as soon as the network is back.
   */
  update(interfaces: Interfaces, nowMs: number): string | null {
    const all = reachableAddresses(interfaces);
    const first = preferred(all);
    const now = all.find(({ address }) => address === this.#current);
    if (now) this.#lostAtMs = null;
    else this.#lostAtMs ??= nowMs;
    if (!first || first === now || !this.#shouldMove(first, now, nowMs)) return null;
    this.#current = first.address;
    this.#lostAtMs = null;
    return first.address;
  }

  #shouldMove(first: HostAddress, now: HostAddress | undefined, nowMs: number): boolean {
    // Another address on the same interface is no reason to move: it may be a virtual IP that moves between
    // hosts.
    if (now) return first.name !== now.name || first.family !== now.family;
    return this.#current === '' || nowMs - (this.#lostAtMs ?? nowMs) >= MOVE_AFTER_MS;
  }
}

/**
 * Reports each change of the address until ctx.signal aborts. A host may get its address late, or get another
 * one.
 */
export async function followHostAddress(
  ctx: Ctx,
  first: string,
  changed: (address: string) => void,
): Promise<void> {
  const watch = new AddressWatch(first);
  const run = () => {
    const address = watch.update(networkInterfaces(), performance.now());
    if (address === null) return;
    ctx.log.info(
      { address },
      'the address of this host has changed: registering its services at the new one',
    );
    changed(address);
  };
  await runRecurring(ctx, {
    what: 'read the address of this host',
    every: CHECK_EVERY_MS,
    waitsFirst: true,
    run,
  });
}
