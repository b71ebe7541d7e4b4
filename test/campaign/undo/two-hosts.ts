/** A cluster of two hosts with `docker openebs`, for all tests of a file. */
import { afterAll, afterEach, beforeAll } from 'vitest';
import { withCli } from '../../support/cli.js';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { startCrashHost } from '../../support/crash.js';
import type { LabHost } from '../../support/lab.js';
import { cleanUp } from '../../support/product.js';

export interface TwoHosts {
  /** `NAME-storing`: is to have the data, and has fail points. */
  readonly storing: LabHost;
  /** `NAME-other`: runs etcd. */
  readonly other: LabHost;
}

/**
 * Starts the hosts before the first test, and removes containers and volumes after each one. Call it at the
 * top of a test file.
 */
export function useTwoHosts(name: string, onStarted: (hosts: TwoHosts) => void): void {
  let cluster: Cluster;
  let storing: LabHost;
  let other: LabHost;

  beforeAll(async () => {
    cluster = await startCluster([`${name}-other`], () => ({}), { bootScript: withCli() });
    other = cluster.hosts[0]!;
    storing = await startCrashHost({ name: `${name}-storing`, bootScript: withCli() }, ({ address }) => ({
      ETCD_ENDPOINTS: `http://${other.address}:2379`,
      TARGET_ADDRESS: address,
    }));
    await untilAlive(other, 2);
    onStarted({ storing, other });
  });

  afterEach(async () => {
    for (const host of [other, storing]) await cleanUp(host);
  });

  afterAll(() => Promise.all([storing.close(), cluster.close()]));
}
