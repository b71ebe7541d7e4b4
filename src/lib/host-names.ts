/** The names by which users know the hosts of a cluster. Messages show them, and commands accept them. */
import { plain } from './text.js';

export interface NamedHost {
  /** Its node ID. */
  readonly id: string;
  /** Empty: unknown. */
  readonly hostname: string;
}

/** Returns the name of the host with this node ID, or the ID if no name is known. */
export type NameOf = (id: string) => string;

const SHORTEST_SUFFIX = 4;

/**
 * Returns a function that gives the name of a host for messages. That is its host name. If it could also mean
 * another host, the start of its ID follows: `web-56HW`.
 * @param removed hosts that have left the cluster. They do not change the names of the others: a reinstalled
 * host keeps its name.
 */
export function namesOfHosts(hosts: readonly NamedHost[], removed: readonly NamedHost[] = []): NameOf {
  const gone = removed.filter(({ id }) => !hosts.some((host) => host.id === id));
  const all = [...hosts, ...gone];
  const names = new Map([
    ...hosts.map((host) => [host.id, nameAmong(hosts, host)] as const),
    ...gone.map((host) => [host.id, nameAmong(all, host)] as const),
  ]);
  // Each host chooses its own name.
  return (id) => plain(names.get(id) ?? id);
}

function nameAmong(hosts: readonly NamedHost[], { id, hostname }: NamedHost): string {
  if (hostname === '' || hostname === id) return id;
  // Placement ignores the case of names, and commands prefer an ID to a name.
  const withSameName = hosts.filter(
    (other) =>
      other.id !== id && (other.hostname.toLowerCase() === hostname.toLowerCase() || other.id === hostname),
  );
  if (withSameName.length === 0) return hostname;
  let length = SHORTEST_SUFFIX;
  const isShared = () => withSameName.some((other) => other.id.startsWith(id.slice(0, length)));
  while (length < id.length && isShared()) length += 1;
  return `${hostname}-${id.slice(0, length)}`;
}
