/**
 * A bridge network ends at its host. So the projects that share one are partners: they must fail over to the
 * same standby. Its other containers stay behind.
 */
import type { Ctx } from '../../../context.js';
import { few } from '../../../lib/text.js';
import type { Needs } from '../../projects/front.js';
import { titleOf } from '../records.js';
import type { FailoverDeps } from '../deps.js';
import type { Observed } from './observation.js';
import type { Neighbour } from './routes.js';

export interface Partner {
  readonly name: string;
  /** The network by which it is connected, also through other partners. */
  readonly network: string;
  readonly standby: string | null;
  readonly storingNodes: readonly string[];
  /** The hosts that cannot be its standby, as far as it has asked them. */
  readonly unfitHosts: ReadonlySet<string>;
}

export function bridgesOf({ networks }: Pick<Observed, 'networks'>): string[] {
  return networks.filter(({ spec }) => spec.Driver === 'bridge').map(({ name }) => name);
}

/**
 * Returns the other projects that a project reaches, each with the network through which it does.
 * @param networks by project
 */
export function connectedTo(
  name: string,
  networks: ReadonlyMap<string, readonly string[]>,
): Map<string, string> {
  const found = new Map([[name, '']]);
  // The loop also visits the entries that it adds.
  for (const known of found.keys())
    for (const [other, theirs] of networks) {
      const shared = theirs.find((network) => networks.get(known)?.includes(network));
      if (shared !== undefined && !found.has(other)) found.set(other, shared);
    }
  found.delete(name);
  return found;
}

/** Returns the containers of this host that run in these networks, as far as they are bridges. */
export async function neighboursIn(
  ctx: Ctx,
  { engine }: FailoverDeps,
  networks: Needs['networks'],
): Promise<Neighbour[]> {
  const found: Neighbour[] = [];
  for (const { name: network } of networks.filter(({ driver }) => driver === 'bridge')) {
    const { Containers = {} } = (await engine.inspect(ctx, 'networks', network)) ?? {};
    // `compose run` gives its containers such names, and they end soon.
    const names = Object.values(Containers).flatMap(({ Name }) =>
      /[-_]run[-_][0-9a-f]{12}$/.test(Name) ? [] : Name,
    );
    found.push(...names.map((container) => ({ network, container })));
  }
  return found;
}

/**
 * Returns from whom a failover to this standby would separate a project.
 * @param there the standby's neighbours. One with the same name, such as a proxy, takes the place of one here
 */
export function separationsOf(
  { records }: FailoverDeps,
  {
    neighbours,
    partners,
  }: { readonly neighbours: readonly Neighbour[]; readonly partners: readonly Partner[] },
  standby: string,
  there: readonly Neighbour[],
): string[] {
  const share = (network: string) =>
    `or make it a network of all hosts: docker openebs network create ${network}`;
  const staying = neighbours.filter(
    (one) => !there.some(({ container, network }) => container === one.container && network === one.network),
  );
  const ofNeighbours = Array.from(
    Map.groupBy(staying, ({ network }) => network),
    ([network, all]) =>
      `${few(all.map(({ container }) => container).toSorted())} in its network ${network} would stay behind: let them fail over too, ${share(network)}`,
  );
  const ofPartners = partners
    .filter((partner) => partner.unfitHosts.has(standby) || (partner.standby ?? standby) !== standby)
    .map(
      ({ name, network }) =>
        `${titleOf(name)} in its network ${network} cannot follow it to host ${records.nodeName(standby)}: let one host fit both, ${share(network)}`,
    );
  return [...ofNeighbours, ...ofPartners];
}
