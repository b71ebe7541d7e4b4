/** The rows of this service in unit/operations/interruptions.test.ts. */
import { UndoCluster } from '../../../fakes/services/snapshots/undo-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { type Row, sceneOf } from '../../../support/interruptions.js';

/** Host one stores `db`, which has the content `new`, and `old` in its snapshot `first`. */
async function start(): Promise<UndoCluster> {
  const cluster = await UndoCluster.start();
  await cluster.create('one', 'db', 'old');
  await cluster.snapshot('first', 'db');
  await cluster.write('db', 'new');
  return cluster;
}

export const rows: Row[] = [
  {
    kind: 'snapshot',
    async prepare() {
      const cluster = await UndoCluster.start();
      await cluster.create('one', 'db', 'data');
      const request = { volumes: ['db'], subject: 'db', name: 'second', kind: 'manual' } as const;
      const begin = () => cluster.on('one', ({ snapshots }) => snapshots.service.begin(ctx, request));
      return sceneOf(cluster, { node: 'one', complete: ['data'], begin });
    },
  },
  {
    kind: 'clone',
    async prepare() {
      const cluster = await start();
      // The create fails if its operation is canceled.
      const begin = () =>
        cluster.on('one', ({ service }) =>
          service.create(ctx, 'copy', { from: 'db@first' }).catch(() => undefined),
        );
      return sceneOf(cluster, { node: 'one', complete: ['new'], begin });
    },
  },
  {
    kind: 'rollback',
    async prepare() {
      const cluster = await start();
      const request = { volumes: ['db'], subject: 'db', snapshot: 'first', restart: true };
      const begin = () => cluster.on('two', () => cluster.undo('two').rollbacks.begin(ctx, request));
      return sceneOf(cluster, { node: 'two', complete: ['old', 'new'], begin });
    },
  },
];
