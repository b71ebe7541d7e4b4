/** A dry run is refused where the command would be, with whole plugins in memory. */
import { describe, expect, it } from 'vitest';
import { composeUp } from '../../../fakes/compose-project.js';
import { PluginCluster } from '../../../fakes/plugin-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';

describe('project protect --dry-run', () => {
  it('is refused if it would have to stop a container that cannot start again', async () => {
    const hosts = await PluginCluster.start();
    const Labels = { 'com.docker.compose.project': 'shop', 'com.docker.compose.volume': 'db' };
    await hosts.dockers.one.create(ctx, 'volumes', 'shop_db', { Driver: 'local', Labels });
    await composeUp(hosts, { mounts: ['shop_db:/data'] });
    const HostConfig = { NetworkMode: 'container:shop-app', AutoRemove: true };
    await hosts.dockers.one.createAsUser(ctx, 'containers', 'dump', { Image: 'app:1', HostConfig });
    await hosts.follow(['docker', 'start', 'dump']);
    for (const option of [' --dry-run', ''])
      await expect(hosts.openebs(`project protect shop${option}`)).rejects.toThrow('dump');
  });
});
