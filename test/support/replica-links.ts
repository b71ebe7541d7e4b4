/**
 * Two real links on loopback, over which one host pulls the replicas of its own pools as if another host had
 * them.
 */
import { join } from 'node:path';
import { type Certificates, ensureCertificates } from '../../src/cluster/certificates/certificates.js';
import type { Pools } from '../../src/dataplane/pools/pools.js';
import { SnapshotSpace } from '../../src/volumes/space/snapshot-space.js';
import { serveReplicas } from '../../src/volumes/storing/replica-transfers.js';
import { freePort } from './free-ports.js';
import { peerAt, startAuthorityLink } from './link.js';
import type { PoolHost } from './real-pools.js';
import type { VolumeDeps } from '../../src/volumes/deps.js';
import { stub } from './stub.js';

/** The node IDs of the host that receives, and of the other one. */
export const [THIS_HOST, OTHER_HOST] = ['n1', 'n2'];

export interface ReplicaLinks extends VolumeDeps {
  readonly certificates: Certificates;
}

/** The links end with the host. */
export async function startReplicaLinks({ ctx, root }: PoolHost, pools: Pools): Promise<ReplicaLinks> {
  const certificates = await ensureCertificates(join(root, 'certificates'), { addresses: [] });
  const port = await freePort();
  const shared = { certificates: () => certificates };
  const peers = () => [peerAt(OTHER_HOST, 'web2', port)];
  const link = await startAuthorityLink(ctx, { ...shared, node: THIS_HOST, peers });
  serveReplicas(ctx, link, pools);
  serveReplicas(ctx, await startAuthorityLink(ctx, { ...shared, node: OTHER_HOST, port }), pools);
  const snapshotSpace = new SnapshotSpace({
    pools,
    trash: stub({ hint: () => Promise.resolve('') }),
    balloons: stub({ adjust: () => Promise.resolve(), claimsFell: () => undefined }),
  });
  return stub({ link, pools, snapshotSpace, certificates });
}
