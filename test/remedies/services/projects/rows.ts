import { expect } from 'vitest';
import { composeUp, createProjectVolume, protectShop } from '../../../fakes/compose-project.js';
import { PluginCluster } from '../../../fakes/plugin-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import type { Row } from '../../table.js';
import { keys } from '../../../../src/cluster/state/keys.js';

const DOWN = ['docker', 'compose', '-p', 'shop', 'down'];

async function startShop(...options: readonly string[]): Promise<PluginCluster> {
  const hosts = await PluginCluster.start();
  await protectShop(hosts, ...options);
  return hosts;
}

/** The new container starts when the plugin has the snapshot, as if a freeze had held its writes. */
async function update(hosts: PluginCluster): Promise<void> {
  const beforeStart = () =>
    eventually(async () => {
      expect(await hosts.snapshotsOf('db')).toHaveLength(1);
    });
  await composeUp(hosts, { image: 'app:2', mounts: ['db:/data'], beforeStart });
}

/** The user has started the project on host two, and has left its stopped container on host one. */
async function startOnOtherHost(): Promise<PluginCluster> {
  const hosts = await startShop();
  await hosts.follow(['docker', 'stop', 'shop-app']);
  await composeUp(hosts, { node: 'two', mounts: ['db:/data'] });
  return hosts;
}

/** `project protect` has converted the local volume `shop_cache`, and the directory /srv/shop/data. */
async function startConverted(trashKeepMs = 0): Promise<PluginCluster> {
  const hosts = await PluginCluster.start({ trashKeepMs });
  await createLocalVolume(hosts);
  await composeUp(hosts, { mounts: CONVERTED });
  await hosts.openebs('project protect shop --convert /srv/shop/data');
  return hosts;
}

const CONVERTED = ['shop_cache:/cache', '/srv/shop/data:/data'];

function createLocalVolume({ dockers }: PluginCluster): Promise<void> {
  const Labels = { 'com.docker.compose.project': 'shop', 'com.docker.compose.volume': 'cache' };
  return dockers.one.create(ctx, 'volumes', 'shop_cache', { Driver: 'local', Labels });
}

const TRASH_MS = 3_600_000;

async function replaceConverted(trashKeepMs: number): Promise<PluginCluster> {
  const hosts = await startConverted(trashKeepMs);
  await hosts.follow(DOWN);
  await hosts.dockers.one.remove(ctx, 'volumes', 'shop_cache');
  await createLocalVolume(hosts);
  await composeUp(hosts, { mounts: CONVERTED });
  return hosts;
}

export const rows: Row[] = [
  {
    code: 'project-down',
    when: 'after a crash',
    remedies: ['start shop-app', 'rm shop-app'],
    async make() {
      const hosts = await startShop();
      await hosts.dockers.one.crash('shop-app');
      return { hosts };
    },
  },
  {
    code: 'project-down',
    when: 'on another host',
    remedies: ['start shop-app', 'rm shop-app'],
    async make() {
      const hosts = await PluginCluster.start();
      await createProjectVolume(hosts, 'db', { node: 'two' });
      await composeUp(hosts, { node: 'two', mounts: ['db:/data'] });
      await hosts.openebs('project protect shop', 'two');
      await hosts.dockers.two.crash('shop-app');
      return { hosts };
    },
  },
  {
    code: 'project-down',
    when: 'after an update',
    remedies: ['snapshot rollback -p shop --at', 'stop shop-app'],
    async make() {
      const hosts = await startShop();
      await update(hosts);
      await eventually(async () => {
        expect(await hosts.openebs('snapshot ls -p shop')).toContain('update');
      });
      hosts.dockers.one.fallIll('shop-app');
      return { hosts };
    },
  },
  {
    code: 'update-without-snapshot',
    when: 'in a full pool',
    remedies: ['snapshot create -p shop'],
    async make() {
      const hosts = await startShop();
      hosts.world.fullPool = true;
      await composeUp(hosts, { image: 'app:2', mounts: ['db:/data'] });
      return { hosts, first: () => (hosts.world.fullPool = false) };
    },
  },
  {
    code: 'snapshot-unusable',
    when: 'after the snapshot of its volume was lost',
    remedies: ['snapshot rm -p shop before'],
    async make() {
      const hosts = await startShop();
      await hosts.openebs('snapshot create -p shop before');
      hosts.world.snapshots.get((await hosts.read('db'))!.id)!.pop();
      return { hosts };
    },
  },
  {
    code: 'snapshot-skipped',
    when: 'of a project whose pool copies',
    remedies: ['project protect shop -o snapshots=none'],
    async make() {
      const hosts = await startShop('snapshots=hourly:2');
      await hosts.openebs('volume resize db 100G');
      hosts.world.sharesBlocks = false;
      hosts.passHours(1);
      await hosts.runSchedules();
      return { hosts };
    },
  },
  {
    code: 'project-paths-changed',
    when: 'after its directory became a link',
    remedies: ['project accept shop'],
    async make() {
      const hosts = await startShop();
      hosts.disks.one.links.set('/srv/shop', '/mnt/shop');
      await hosts.openebs('project inspect shop');
      await hosts.runTask('projects');
      return { hosts };
    },
  },
  {
    code: 'project-stray-copy',
    when: 'after a start on another host',
    remedies: ['compose -p shop down'],
    make: async () => ({ hosts: await startOnOtherHost() }),
  },
  {
    code: 'project-protection-lost',
    when: 'after a start on another host',
    remedies: ['project protect shop'],
    make: async () => ({ hosts: await startOnOtherHost() }),
  },
  {
    code: 'gap-replaced-volume',
    when: 'after "down --volumes" and "up", without a trash',
    remedies: ['project protect shop'],
    make: async () => ({ hosts: await replaceConverted(0) }),
  },
  {
    code: 'volume-replaced',
    when: 'by a local one, after "down --volumes" and "up"',
    remedies: ['volume restore', 'project protect shop'],
    make: async () => ({ hosts: await replaceConverted(TRASH_MS) }),
  },
  {
    code: 'volume-replaced',
    when: 'by an openebs volume, in a project that is not protected',
    remedies: ['volume restore', 'project accept shop'],
    async make() {
      const hosts = await PluginCluster.start({ trashKeepMs: TRASH_MS });
      await createProjectVolume(hosts, 'db');
      await hosts.openebs('volume rm db');
      await createProjectVolume(hosts, 'db');
      await composeUp(hosts, { mounts: ['db:/data'] });
      return { hosts };
    },
  },
  {
    code: 'volume-gone',
    when: 'without a trash',
    remedies: ['project accept shop'],
    async make() {
      const hosts = await startShop('updates=none');
      await hosts.follow(DOWN);
      await hosts.dockers.one.remove(ctx, 'volumes', 'db');
      await createProjectVolume(hosts, 'db');
      await composeUp(hosts, { mounts: ['db:/data'] });
      return { hosts };
    },
  },
  {
    code: 'volume-unused',
    when: 'after a volume was renamed in the Compose file',
    remedies: ['snapshot rollback -p shop --keep-data', 'project accept shop'],
    async make() {
      const hosts = await startShop();
      await createProjectVolume(hosts, 'database');
      await composeUp(hosts, { mounts: ['database:/data'] });
      return { hosts };
    },
  },
  {
    code: 'file-deleted',
    when: 'after "rm .env"',
    remedies: ['project repair shop', 'project accept shop'],
    async make() {
      const hosts = await PluginCluster.start();
      hosts.disks.one.files.set('/srv/shop/.env', 'PASSWORD=secret');
      await protectShop(hosts);
      hosts.disks.one.files.delete('/srv/shop/.env');
      await hosts.runTask('projects');
      return { hosts };
    },
  },
  { code: 'container-missing', test: 'undo/mistakes.test.ts' },
  { code: 'container-restarting', test: 'undo/mistakes.test.ts' },
  { code: 'database-replaced', test: 'undo/mistakes.test.ts' },
  { code: 'project-renamed', test: 'undo/mistakes.test.ts' },
  { code: 'gap-new-database', test: 'undo/mistakes.test.ts' },
  {
    code: 'gap-not-backed-up',
    when: 'without its env file',
    remedies: ['project protect shop --exclude /srv/shop/app.env'],
    async make() {
      const hosts = await startShop('updates=none');
      await composeUp(hosts, { mounts: ['db:/data'], service: { env_file: 'app.env' } });
      return { hosts };
    },
  },
  {
    code: 'gap-untrusted-path',
    when: 'in a Compose file that a container can write',
    remedies: [
      'project protect shop --keep /home/ann/reports',
      'project protect shop --exclude /home/ann/reports',
    ],
    async make() {
      const hosts = await startShop('updates=none');
      hosts.disks.one.writable.push('/srv/shop');
      const otherServices = {
        job: { image: 'app:1', profiles: ['job'], volumes: ['/home/ann/reports:/out'] },
      };
      await composeUp(hosts, { mounts: ['db:/data'], otherServices });
      return { hosts };
    },
  },
  {
    code: 'path-not-mounted',
    when: 'after its volume was lost, and made again as a restore does',
    remedies: ['project protect shop'],
    async make() {
      const hosts = await startConverted();
      await hosts.follow(['docker', 'stop', 'shop-app']);
      const { id, volume } = hosts.plugin('one').pathMounts.all()[0]!;
      const lost = (await hosts.hosts.one.storedKeys()).filter(
        (key) => key.endsWith(id) || key === keys.volume(volume),
      );
      await hosts.memory.transact(ctx, { if: [], then: lost.map((key) => ({ delete: key })) });
      await eventually(() => hosts.create('one', volume, 'restored'));
      hosts.plugin('one').pathMounts.check(volume);
      return { hosts };
    },
  },
  {
    code: 'path-not-seen',
    when: 'by a container that the plugin does not restart',
    remedies: ['restart reader'],
    async make() {
      const hosts = await PluginCluster.start();
      await createLocalVolume(hosts);
      await composeUp(hosts, { mounts: CONVERTED });
      const HostConfig = { Binds: ['/srv:/srv:ro'], AutoRemove: true };
      await hosts.dockers.one.createAsUser(ctx, 'containers', 'reader', { Image: 'app:1', HostConfig });
      await hosts.follow(['docker', 'start', 'reader']);
      await hosts.openebs('project protect shop --convert /srv/shop/data');
      return { hosts };
    },
  },
  { code: 'retirement-unfinished', test: 'moves/retirement.test.ts' },
];
