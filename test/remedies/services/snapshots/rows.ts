import { composeUp } from '../../../fakes/compose-project.js';
import { PluginCluster } from '../../../fakes/plugin-cluster.js';
import type { Row } from '../../table.js';

async function startWithSchedule(): Promise<PluginCluster> {
  const hosts = await PluginCluster.start();
  await hosts.create('one', 'db', 'data', { snapshots: 'hourly:1', size: '10G' });
  await composeUp(hosts, { mounts: ['db:/data'] });
  return hosts;
}

export const rows: Row[] = [
  {
    code: 'snapshot-skipped',
    when: 'of a volume whose pool copies',
    remedies: ['volume update db -o snapshots=none'],
    async make() {
      const hosts = await startWithSchedule();
      hosts.world.sharesBlocks = false;
      await hosts.runSchedules();
      return { hosts };
    },
  },
  {
    code: 'snapshot-kept',
    when: 'after a volume was emptied',
    remedies: ['snapshot rm db@'],
    async make() {
      const hosts = await startWithSchedule();
      const { id } = (await hosts.read('db'))!;
      for (const bytes of [500_000, 1000, 1000]) {
        hosts.world.dataBytes.set(id, bytes);
        hosts.passHours(1);
        await hosts.runSchedules();
      }
      return { hosts };
    },
  },
  { code: 'snapshot-slow', test: 'undo/long-holds.test.ts' },
];
