/** The rows of this service in unit/operations/interruptions.test.ts. Host one stores `db`, and uses it. */
import { createNodeRequests } from '../../../../src/cluster/requests/nodes.js';
import { MoveCluster } from '../../../fakes/services/moves/move-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { type Row, sceneOf } from '../../../support/interruptions.js';

async function start(): Promise<MoveCluster> {
  const cluster = await MoveCluster.start();
  await cluster.create('one', 'db', 'data');
  return cluster;
}

export const rows: Row[] = [
  {
    kind: 'move',
    async prepare() {
      const cluster = await start();
      const begin = () => cluster.beginMove({ restart: true });
      return sceneOf(cluster, { node: 'one', complete: ['data'], begin });
    },
  },
  {
    kind: 'drain',
    async prepare() {
      const cluster = await start();
      const { operations } = cluster.plugin('two');
      const nodes = createNodeRequests(ctx, {
        extensions: [],
        node: 'two',
        state: cluster.memory,
        operations,
      });
      await nodes.setNode('one', { drained: true });
      const begin = () =>
        cluster.on('two', () => cluster.drains('two').begin(ctx, { node: 'one', restart: true }));
      return sceneOf(cluster, { node: 'one', complete: ['data'], begin });
    },
  },
];
