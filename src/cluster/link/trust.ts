/**
 * The contract by which the link knows the hosts of a cluster, and by which they prove who they are. With the
 * plugin's own etcd that is its certificate authority (cluster/trust/authority-trust.ts), with the user's
 * etcd a key of each host (cluster/trust/key-trust.ts).
 */
import type { ConnectionOptions, SecureContextOptions, TLSSocket } from 'node:tls';
import type { LinkHost } from './link.js';

/**
 * How hosts recognize each other. All methods answer from memory, and their answers can change at any time.
 */
export interface Trust {
  /** Lists the other hosts. */
  hosts(): readonly LinkHost[];
  /**
   * Returns the certificates with which this host listens: the same object for as long as they are unchanged.
   */
  serverTls(): SecureContextOptions;
  /**
   * Returns the options for one connection to a host of `hosts()`: this host's certificate, what to accept
   * from the other, and a pass.
   */
  clientTls(node: string): ConnectionOptions;
  /**
   * Returns the node ID of a caller, or null if it is not a host of the cluster now.
   * @param claimed the node ID from the caller's header. It is used only if certificates do not identify
   * single hosts
   */
  identify(socket: TLSSocket, claimed: string): string | null;
  /**
   * Returns the key for the passes of this holder, if it is a host. It must cost little, because
   * unauthenticated callers can name any holder.
   */
  passKey(holder: string): string | undefined;
}
