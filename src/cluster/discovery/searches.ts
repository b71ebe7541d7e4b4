/** Searches that ask a service for the hosts of a cluster: DNS, Docker Swarm, or a program of the user. */
import type { SrvRecord } from 'node:dns';
import { Resolver } from 'node:dns/promises';
import { isIP } from 'node:net';
import { z } from 'zod';
import type { EngineSwarm, SwarmNode } from '../../docker/swarm.js';
import { AppError } from '../../errors.js';
import { isLoopback } from '../../lib/addresses.js';
import { createPluginClient } from '../../lib/plugin-client.js';
import { findLimits, isPort, readAddress, readHost, readIp, type PeerSearch } from './discovery.js';
import type { Address } from '../link/link.js';

/** Timeout of one try. Leaves time for two tries at one name server, and for a second name server. */
const TRY_MS = 1_000;
/** Error codes that mean: the name does not exist, or it has no SRV records. The result is then empty. */
const ABSENT = ['ENOTFOUND', 'ENODATA'];
const REMEDY =
  'check the name servers of this host (/etc/resolv.conf), or name the hosts with --discovery static:HOST,...';

/**
 * Creates a search that reads SRV records.
 * @param name full name of the SRV records
 */
export function createDnsSearch(
  name: string,
  resolver: Pick<Resolver, 'resolveSrv'> = new Resolver({ timeout: TRY_MS, tries: 2 }),
): PeerSearch {
  return {
    name: `dns:${name}`,
    remedy: REMEDY,
    async find() {
      const records = await lookUp(name, resolver);
      // Hosts join one at a time, so there is no load to spread: the highest weight comes first.
      return records.toSorted((a, b) => a.priority - b.priority || b.weight - a.weight).flatMap(addressOf);
    },
  };
}

async function lookUp(name: string, resolver: Pick<Resolver, 'resolveSrv'>): Promise<SrvRecord[]> {
  try {
    return await resolver.resolveSrv(name);
  } catch (cause) {
    const { code = 'no code' } = cause as NodeJS.ErrnoException;
    if (ABSENT.includes(code)) return [];
    throw new AppError('unavailable', `cannot look up its SRV records (${code}): ${REMEDY}`, { cause });
  }
}

/**
 * Returns nothing for an invalid host name, and for the name `.`, which means that the domain does not offer
 * this service.
 */
function addressOf({ name, port }: SrvRecord): Address[] {
  const host = readHost(name);
  return host !== null && isPort(port) ? [{ host, port }] : [];
}

/** Creates a search that lists the nodes of this host's swarm, the ready ones first. */
export function createSwarmSearch(swarm: EngineSwarm, port: number): PeerSearch {
  return {
    name: 'swarm',
    remedy:
      "check this host's Docker engine (docker node ls), or name the hosts with --discovery static:HOST,...",
    find: async (ctx) => {
      const nodes = await swarm.nodes(ctx);
      return nodes
        .toSorted((a, b) => Number(b.isReady) - Number(a.isReady))
        .flatMap((node) => hostOf(node) ?? [])
        .map((host) => ({ host, port }));
    },
  };
}

/** Prefers the address that a manager advertises: the leader may know itself as 0.0.0.0 or 127.0.0.1. */
function hostOf({ address, managerAddress }: SwarmNode): string | null {
  const advertised = managerAddress === null ? undefined : readAddress(managerAddress)?.host;
  return [advertised, readIp(address)].find((host) => isReachable(host)) ?? null;
}

function isReachable(host: string | null | undefined): host is string {
  return host != null && isIP(host) !== 0 && !isLoopback(host);
}

/**
 * The user's discovery program listens on a unix socket, like Docker's plugins. Protocol: docs/clustering.md.
 */
export interface ExternalOptions {
  readonly path: string;
  /** The same socket as this process sees it. */
  readonly socketPath: string;
  /** Identifies the cluster, because one program may serve several. */
  readonly fingerprint: string;
  readonly defaultPort: number;
}

const host = z.string().transform((text, context) => {
  const read = readHost(text);
  if (read !== null) return read;
  context.addIssue({ code: 'custom', message: 'is neither the IP address of a host nor a host name' });
  return z.NEVER;
});
const answer = z.object({
  Peers: z.array(z.object({ Host: host, Port: z.number().refine(isPort, 'is not a port number').nullish() })),
});

/** Creates a search that asks a program of the user. */
export function createExternalSearch(options: ExternalOptions): PeerSearch {
  const { path, socketPath, fingerprint, defaultPort } = options;
  const plugin = createPluginClient({ socketPath, implementing: 'openebs.discovery' });
  return {
    name: `unix:${path}`,
    remedy: 'check the program that listens on this socket',
    find: async (ctx) => {
      const response = await plugin.call(ctx, '/Discovery.Find', {
        Cluster: fingerprint,
        Limit: findLimits.peers,
      });
      const parsed = answer.safeParse(response);
      if (parsed.success)
        return parsed.data.Peers.map(({ Host, Port }) => ({ host: Host, port: Port ?? defaultPort }));
      const [issue] = parsed.error.issues;
      const what = `${issue?.path.join('.') ?? ''} ${issue?.message ?? ''}`.trim();
      const text = `its answer to /Discovery.Find is not {"Peers":[{"Host":"..."}]}`;
      throw new AppError('unavailable', `${text} (${what}): correct the discovery program`, {
        cause: parsed.error,
      });
    },
  };
}
