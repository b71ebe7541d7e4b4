import { expect, it } from 'vitest';
import { readProjectRecords } from '../../../../src/services/projects/hosts/records.js';
import { composeUp, createProjectVolume } from '../../../fakes/compose-project.js';
import { PluginCluster } from '../../../fakes/plugin-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';

it.each(['on its host', 'with the command'])(
  'a cleanup on another host spares the volume of a project that is down, which can be removed %s',
  async (how) => {
    const hosts = await PluginCluster.start();
    const remove = (node: 'one' | 'two', name: string) =>
      hosts.on(node, () => hosts.plugin(node).service.remove(ctx, name));
    await createProjectVolume(hosts, 'db');
    await hosts.create('one', 'loose', 'data');
    await composeUp(hosts, { mounts: ['db:/data'] });
    const untilRecorded = (hasContainers: boolean) =>
      eventually(() => {
        const { cache } = hosts.plugin('two').deps.records;
        expect(readProjectRecords(cache, 'one')).toMatchObject([{ name: 'shop', hasContainers }]);
      });
    await untilRecorded(true);
    await hosts.follow(['docker', 'compose', '-p', 'shop', 'down']);
    await untilRecorded(false);

    await remove('two', 'loose');
    await expect(remove('two', 'db')).rejects.toThrow('belongs to project shop on host one');
    await (how === 'on its host' ? remove('one', 'db') : hosts.openebs('volume rm db', 'two'));
    await eventually(() => {
      expect(hosts.plugin('one').service.inspectAll()).toEqual([]);
    });
  },
);
