/** The rows of this service in unit/operations/interruptions.test.ts. */
import { UndoCluster } from '../../../fakes/services/snapshots/undo-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { hostsOf, type Row, sceneOf } from '../../../support/interruptions.js';

/** Host one stores `db`, which has the content `new`, and `old` in its snapshot `first`. */
async function start(): Promise<UndoCluster> {
  const cluster = await UndoCluster.start();
  await cluster.create('one', 'db', 'old');
  await cluster.snapshot('first', 'db');
  await cluster.write('db', 'new');
  return cluster;
}

const PATH = '/srv/shop/db';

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
  {
    kind: 'rollback',
    variant: ' of a volume at a path',
    async prepare() {
      const cluster = await start();
      const mount = {
        volume: 'db',
        id: (await cluster.read('db'))!.id,
        project: 'shop',
        path: PATH,
        named: PATH,
      };
      await cluster.on('one', ({ pathMounts }) => pathMounts.add(ctx, mount));
      await cluster.on('one', ({ pathMounts }) => pathMounts.mount(ctx, ['db']));
      await cluster.run('one', 'app', PATH, { HostConfig: { RestartPolicy: { Name: 'always' } } });
      const request = { volumes: ['db'], subject: 'db', snapshot: 'first', restart: true };
      return {
        hosts: hostsOf(cluster),
        begin: () => cluster.on('two', () => cluster.undo('two').rollbacks.begin(ctx, request)),
        findDamage: () => Promise.resolve(cluster.world.bound.has(PATH) ? null : 'its guard'),
      };
    },
  },
];
