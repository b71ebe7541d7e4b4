/**
 * Where other hosts reach the ports that labels name. The container's host finds that out, and publishes it.
 */
import { z } from 'zod';

const unreachable = z.object({
  /** Cause and remedy. */
  problem: z.string(),
  /**
   * True if the container does not even expose the port. The Docker provider demands a port, so users give a
   * dummy.
   */
  mayBeDummy: z.boolean().optional(),
});

/** Why other hosts cannot reach a port. */
export type Unreachable = z.infer<typeof unreachable>;

/** The format of an `Endpoint` in etcd. */
export const endpoint = z.union([z.object({ address: z.string(), port: z.int() }), unreachable]);

/** Where other hosts reach a port, or why they cannot. */
export type Endpoint = z.infer<typeof endpoint>;

/**
 * `tcp` and `udp`: the port of a service or of its health check. `address`: the TCP port in an address that
 * names the container.
 */
export type PortKind = 'tcp' | 'udp' | 'address';

/**
 * Returns where other hosts reach a port of the container.
 * @param port as the label has it; empty: there is no label
 */
export type FindEndpoint = (kind: PortKind, port: string) => Endpoint;
