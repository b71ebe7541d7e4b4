/** What `status` says when a project has lost data or files, with whole plugins in memory. */
import { describe, expect, it } from 'vitest';
import { composeUp, createProjectVolume, protectShop } from '../../../fakes/compose-project.js';
import { PluginCluster } from '../../../fakes/plugin-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { furtherTest, sampleOf } from '../../../support/exhaustive.js';

const DOWN = ['docker', 'compose', '-p', 'shop', 'down'];
const ENV = '/srv/shop/.env';
const NO_UPDATES = 'updates=none';

/** Inspects the project first, as the tracker does a moment after each change. */
async function problemsOf(hosts: PluginCluster): Promise<string[]> {
  await hosts.openebs('project inspect shop');
  return (await hosts.findings()).filter(({ level }) => level === 'wrong').map(({ code }) => code);
}

function createLocal({ dockers }: PluginCluster, name: string): Promise<void> {
  const Labels = { 'com.docker.compose.project': 'shop', 'com.docker.compose.volume': name };
  return dockers.one.create(ctx, 'volumes', name, { Driver: 'local', Labels });
}

/** Does what `down -v` and `up` do to the volume `db`. */
async function replaceDb(
  hosts: PluginCluster,
  create = createProjectVolume,
  between?: () => Promise<unknown>,
) {
  await hosts.follow(DOWN);
  await hosts.dockers.one.remove(ctx, 'volumes', 'db');
  await between?.();
  await create(hosts, 'db');
  await composeUp(hosts, { mounts: ['db:/data'] });
}

async function startShop(trashKeepMs = 0): Promise<PluginCluster> {
  const hosts = await PluginCluster.start({ trashKeepMs });
  await protectShop(hosts, NO_UPDATES);
  return hosts;
}

describe('a volume that an empty one has replaced', () => {
  it('stays a problem when the trash loses the former one, until root accepts that', async () => {
    const hosts = await startShop(3_600_000);
    const { id } = (await hosts.read('db'))!;
    await replaceDb(hosts);
    expect(await problemsOf(hosts)).toEqual(['volume-replaced']);
    await hosts.openebs(`volume rm --now ${id}`);
    expect(await problemsOf(hosts)).toEqual(['volume-gone']);
    expect(await hosts.openebs('project accept shop --dry-run')).toContain('its volume db was removed');
    expect(await problemsOf(hosts)).toEqual(['volume-gone']);
    await hosts.openebs('project accept shop');
    expect(await problemsOf(hosts)).toEqual([]);

    await replaceDb(hosts);
    expect(await problemsOf(hosts)).toEqual(['volume-replaced']);
  });

  furtherTest(
    'is one in a project that is not protected, also if its host has seen it without the volume',
    async () => {
      const hosts = await PluginCluster.start();
      await createProjectVolume(hosts, 'db');
      await composeUp(hosts, { mounts: ['db:/data'] });
      expect(await problemsOf(hosts)).toEqual([]);
      await replaceDb(hosts, createProjectVolume, async () => {
        expect(await problemsOf(hosts)).toEqual([]);
      });
      expect(await problemsOf(hosts)).toEqual(['volume-gone']);
      await replaceDb(hosts);
      expect(await problemsOf(hosts)).toEqual(['volume-gone']);
      await hosts.openebs('project accept shop');
      expect(await problemsOf(hosts)).toEqual([]);
    },
  );

  it('is back after a rollback of the data, although a snapshot has the empty one', async () => {
    const hosts = await startShop(3_600_000);
    const { id } = (await hosts.read('db'))!;
    await replaceDb(hosts);
    await hosts.openebs('snapshot create -p shop empty');
    expect(await problemsOf(hosts)).toEqual(['volume-replaced']);
    await hosts.openebs('snapshot rollback -p shop --data-only');
    expect([(await hosts.read('db'))?.id, await problemsOf(hosts)]).toEqual([id, []]);
  });

  furtherTest('is one if the Compose file has lost its driver', async () => {
    const hosts = await startShop();
    await replaceDb(hosts, createLocal);
    expect(await problemsOf(hosts)).toEqual(['volume-gone']);
  });

  furtherTest(
    'is one again after the former volume was accepted as lost, restored, and removed',
    async () => {
      const hosts = await startShop(3_600_000);
      const { id } = (await hosts.read('db'))!;
      await replaceDb(hosts);
      await hosts.openebs('project accept shop');
      await hosts.openebs(`volume restore ${id} --replace`);
      expect(await problemsOf(hosts)).toEqual([]);
      await replaceDb(hosts);
      expect(await problemsOf(hosts)).toEqual(['volume-replaced']);
    },
  );

  furtherTest('is one if it is a local volume that the protection keeps', async () => {
    const hosts = await PluginCluster.start();
    await createLocal(hosts, 'db');
    await composeUp(hosts, { mounts: ['db:/data'] });
    await hosts.openebs('project protect shop --keep db');
    await composeUp(hosts, { mounts: ['db:/data'] });
    expect(await problemsOf(hosts)).toEqual([]);
    await replaceDb(hosts, createLocal);
    await eventually(async () => {
      expect(await problemsOf(hosts)).toEqual(['volume-gone']);
    });
    await hosts.openebs('project accept shop');
    expect(await problemsOf(hosts)).toEqual([]);
  });

  furtherTest('is none after "protect" and "unprotect", which replace volumes with their data', async () => {
    const hosts = await PluginCluster.start();
    await createLocal(hosts, 'db');
    await composeUp(hosts, { mounts: ['db:/data', '/srv/shop/files:/files'] });
    await hosts.openebs('project protect shop --keep db');
    await hosts.openebs('project protect shop --convert db --convert /srv/shop/files');
    expect(await problemsOf(hosts)).toEqual([]);
    await hosts.openebs('project unprotect shop');
    expect(await problemsOf(hosts)).toEqual([]);
  });
});

describe('another place at the path of a volume', () => {
  it('is a problem after a renamed volume, until the edit is undone', async () => {
    const hosts = await startShop();
    await createProjectVolume(hosts, 'database');
    await composeUp(hosts, { mounts: ['database:/data'] });
    expect(await problemsOf(hosts)).toEqual(['volume-unused']);
    await composeUp(hosts, { mounts: ['db:/data'] });
    expect(await problemsOf(hosts)).toEqual([]);
  });

  it.for(
    sampleOf([
      ['the volume is mounted elsewhere too', ['/srv/shop/new:/data', 'db:/old']],
      ['the service needs no data any more', []],
      ['the volume has another path in the container', ['db:/var/data']],
    ] as const),
  )('is none if %s', async ([, mounts]) => {
    const hosts = await startShop();
    await composeUp(hosts, { mounts });
    expect(await problemsOf(hosts)).toEqual([]);
  });

  furtherTest('is none if it is a clone', async () => {
    const hosts = await startShop();
    await hosts.openebs('snapshot create db good');
    await createProjectVolume(hosts, 'copy', { options: { from: 'db@good' } });
    await composeUp(hosts, { mounts: ['copy:/data'] });
    expect(await problemsOf(hosts)).toEqual([]);
  });
});

describe('a deleted file', () => {
  async function startWithEnv() {
    const hosts = await PluginCluster.start();
    hosts.disks.one.files.set(ENV, 'PASSWORD=secret');
    await protectShop(hosts, NO_UPDATES);
    return { hosts, files: hosts.disks.one.files };
  }

  it('comes back as it was, and edits of other files stay', async () => {
    const { files, hosts } = await startWithEnv();
    const edited = `${files.get('/srv/shop/compose.yaml')!}\n# edited`;
    files.set('/srv/shop/compose.yaml', edited).delete(ENV);
    expect(await problemsOf(hosts)).toEqual(['file-deleted']);
    await hosts.openebs('project repair shop --dry-run');
    expect(files.has(ENV)).toBe(false);
    await hosts.openebs('project repair shop');
    expect([files.get(ENV), files.get('/srv/shop/compose.yaml')]).toEqual(['PASSWORD=secret', edited]);
    expect(await hosts.openebs('project repair shop')).toContain('no file of project shop is deleted');
  });

  furtherTest('comes back with the whole directory', async () => {
    const { files, hosts } = await startWithEnv();
    const before = new Map(files);
    files.clear();
    expect(await problemsOf(hosts)).toEqual(['file-deleted']);
    await hosts.openebs('project repair shop');
    expect(files).toEqual(before);
  });

  it('is not written through a new link', async () => {
    const { files, hosts } = await startWithEnv();
    files.delete(ENV);
    hosts.disks.one.links.set(ENV, '/srv/other/.env');
    await expect(hosts.openebs('project repair shop')).rejects.toThrow('link');
    expect([...files.keys()]).toEqual(['/srv/shop/compose.yaml']);
  });

  furtherTest('stays accepted for a deployment that writes it, and deletes it, each time', async () => {
    const { files, hosts } = await startWithEnv();
    files.delete(ENV);
    await hosts.openebs('project accept shop');
    files.set(ENV, 'PASSWORD=new');
    await composeUp(hosts, { mounts: ['db:/data'] });
    await hosts.openebs('project inspect shop');
    files.delete(ENV);
    expect(await problemsOf(hosts)).toEqual([]);
  });

  furtherTest('is no problem after a rename of the Compose file, or after "down"', async () => {
    const { files, hosts } = await startWithEnv();
    files.set('/srv/shop/compose.yml', files.get('/srv/shop/compose.yaml')!).delete('/srv/shop/compose.yaml');
    expect(await problemsOf(hosts)).toEqual([]);
    await hosts.follow(DOWN);
    files.clear();
    expect(await problemsOf(hosts)).toEqual([]);
  });
});

it('another host reports an update without a snapshot of its data', async () => {
  const hosts = await PluginCluster.start();
  await protectShop(hosts);
  hosts.world.fullPool = true;
  await composeUp(hosts, { image: 'app:2', mounts: ['db:/data'] });
  await eventually(async () => {
    await expect(hosts.openebs('status', 'two')).rejects.toThrow('has no snapshot of its data');
  });
  hosts.world.fullPool = false;
  await hosts.openebs('snapshot create -p shop');
  await eventually(async () => {
    expect(await hosts.openebs('status', 'two')).toMatch(/^All is well/);
  });
});
