/**
 * Tests whether the networks carry packets, from the pin of this host to those of the others. A pin runs as
 * soon as the managers answer over TCP, which says nothing about the overlay's own ports, or about the MTU.
 */
import type { Ctx } from '../../context.js';
import { asText } from '../../lib/json.js';
import { sleep } from '../../lib/sleep.js';
import { pinNameOf } from './connections.js';
import type { NetworkDeps } from './deps.js';
import { type PacketLoss, pinAddressRoute } from './routes.js';

/** The engines need some seconds to tell each other about a new pin. */
const ATTEMPTS = 6;

export class PacketTest {
  readonly #deps: NetworkDeps;
  /** By network: the losses of its last test, and how many hosts took part. */
  readonly #results = new Map<string, { readonly losses: PacketLoss[]; readonly hosts: number }>();
  /** By network and node. */
  readonly #addresses = new Map<string, string>();

  constructor(deps: NetworkDeps) {
    this.#deps = deps;
  }

  /** Tests each network with each other host that has its pin. */
  async run(ctx: Ctx): Promise<void> {
    const { liveness, networks, node, records } = this.#deps;
    const others = records.nodes().filter((one) => one !== node && liveness.unavailableMs(one) === 0);
    const names = (networks.known()?.networks ?? []).map(({ name }) => name);
    for (const network of names) {
      const results = await Promise.all(others.map((other) => this.#test(ctx, network, other)));
      const tested = results.filter((result) => result !== 'untested');
      const losses = tested.filter((result) => result !== 'passed');
      this.#results.set(network, { losses, hosts: tested.length });
    }
    for (const network of this.#results.keys()) if (!names.includes(network)) this.#results.delete(network);
  }

  /** Answers from memory. Leaves out the hosts that have been lost since the test. */
  lossesIn(network: string): PacketLoss[] {
    const { losses = [] } = this.#results.get(network) ?? {};
    return losses.filter(({ node }) => this.#deps.liveness.unavailableMs(node) === 0);
  }

  /** True if this host misses most others, so that the fault is probably its own. */
  isIsolatedIn(network: string): boolean {
    return this.lossesIn(network).length > (this.#results.get(network)?.hosts ?? 0) / 2;
  }

  /** Returns the address of this host's pin; null unless that runs in the network. */
  async pinAddress(ctx: Ctx, network: string): Promise<string | null> {
    return (await this.#pinOf(ctx, network))?.address ?? null;
  }

  async #test(ctx: Ctx, network: string, node: string): Promise<PacketLoss | 'passed' | 'untested'> {
    const { link, ping, pollMs } = this.#deps;
    const key = `${network}/${node}`;
    for (let attempt = 1; ; attempt += 1) {
      const pin = await this.#pinOf(ctx, network);
      const address =
        this.#addresses.get(key) ??
        (await link.request(ctx, node, pinAddressRoute, network).catch(() => null));
      if (pin === null || address === null) return 'untested';
      if (await ping(ctx, pin.pid, address, 'full')) {
        this.#addresses.set(key, address);
        return 'passed';
      }
      // That pin may have restarted with another address.
      this.#addresses.delete(key);
      if (attempt === ATTEMPTS) {
        if (!(await ping(ctx, pin.pid, address, 'small'))) return { node, isOnlyLarge: false };
        // The network may have come back just now.
        return (await ping(ctx, pin.pid, address, 'full')) ? 'passed' : { node, isOnlyLarge: true };
      }
      await sleep(pollMs, ctx.signal);
    }
  }

  async #pinOf(
    ctx: Ctx,
    network: string,
  ): Promise<{ readonly pid: number; readonly address: string } | null> {
    const pin = await this.#deps.engine.inspect(ctx, 'containers', pinNameOf(network));
    const address = asText(pin?.NetworkSettings.Networks[network]?.['IPAddress']);
    return pin?.State.Running && address !== '' ? { pid: pin.State.Pid, address } : null;
  }
}
