/** The rows of this service in unit/operations/interruptions.test.ts. Host one runs the project. */
import { ProjectCluster } from '../../../fakes/services/projects/project-cluster.js';
import {
  type ComposeFile,
  deploymentOf,
  type ProjectHost,
} from '../../../fakes/services/projects/project-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import type { Row, Scene, SceneHost } from '../../../support/interruptions.js';
import { protectionRows } from './protection/interruptions.js';

const web = { image: 'web:1', dependsOn: 'db' };
const first: ComposeFile = { db: { image: 'db:1', binds: ['data:/data'] }, web };
const second: ComposeFile = { db: { image: 'db:2', binds: ['data:/data'] }, web };

/** Each version of the database understands only its own data, which is its name. */
async function start(): Promise<ProjectCluster> {
  const cluster = await ProjectCluster.start();
  const { one } = cluster;
  for (const image of ['db:1', 'web:1']) one.pull(image, '');
  await one.createVolume('data', 'db:1');
  await one.up(first);
  cluster.files.one.set('/srv/shop/compose.yaml', 'services');
  return cluster;
}

function sceneOf(cluster: ProjectCluster, begin: Scene['begin']): Scene {
  const hostOf = (shop: ProjectHost): SceneHost => ({
    host: shop.host,
    plugin: () => shop.process,
    restart: () => shop.start(),
  });
  return {
    hosts: [hostOf(cluster.one), hostOf(cluster.two)],
    begin,
    findDamage(name, { engine }) {
      const data = cluster.one.contents.get('data');
      if (cluster.doubleStarts.length > 0) return Promise.resolve('both hosts');
      const isRight = name !== 'shop-db' || engine.containers.get(name)?.spec.Image === data;
      return Promise.resolve(isRight ? null : `the data of ${data ?? ''}`);
    },
  };
}

export const rows: Row[] = [
  ...protectionRows,
  {
    kind: 'project snapshot',
    async prepare() {
      const cluster = await start();
      return sceneOf(cluster, () =>
        cluster.one.service.snapshot(ctx, { project: 'shop', onDisk: deploymentOf(first) }),
      );
    },
  },
  {
    kind: 'project rollback',
    async prepare() {
      const cluster = await start();
      const { one } = cluster;
      await one.service.snapshot(ctx, {
        project: 'shop',
        name: 'good',
        onDisk: deploymentOf(first),
      });
      await one.settled();
      one.pull('db:2', '');
      await one.up(second);
      one.contents.set('data', 'db:2');
      const rollBack = async () => {
        const request = { project: 'shop', snapshot: 'good', onDisk: deploymentOf(second) };
        await one.service.rollbacks.begin(ctx, request);
      };
      return {
        ...sceneOf(cluster, rollBack),
        // The newer containers must not run on the older data, so a cancellation can come too late for them.
        followAdvice: (result) => (result.includes('rolled back already') ? rollBack() : Promise.resolve()),
      };
    },
  },
  {
    kind: 'project move',
    async prepare() {
      const cluster = await start();
      return sceneOf(cluster, () =>
        cluster.moves('one').begin(ctx, { project: 'shop', node: 'two', force: false }),
      );
    },
  },
  {
    kind: 'retirement',
    async prepare() {
      const cluster = await start();
      await cluster.one.process.service.create(ctx, 'spare', {});
      return sceneOf(cluster, () => cluster.retirement('one').begin(ctx, { to: 'two', projects: ['shop'] }));
    },
  },
  {
    kind: 'volume gathering',
    async prepare() {
      const cluster = await start();
      await cluster.storeOn('data', 'two');
      return sceneOf(cluster, () =>
        cluster.moves('one').begin(ctx, { project: 'shop', node: 'one', force: false }),
      );
    },
  },
];
