import { plugin as failover } from '../../../../src/services/failover/plugin.js';
import type { ServicePlugin } from '../../../../src/services/service.js';
import { protectShop } from '../../../fakes/compose-project.js';
import { PluginCluster } from '../../../fakes/plugin-cluster.js';
import type { Row } from '../../table.js';

class FailoverPlugins extends PluginCluster {
  static override start(): Promise<FailoverPlugins> {
    return new FailoverPlugins().openPlugins();
  }

  protected override plugins(): ServicePlugin[] {
    return [...super.plugins(), failover];
  }
}

export const rows: Row[] = [
  {
    code: 'failover-unready',
    when: 'with its data on its own host',
    remedies: ['project protect shop -o failover=false'],
    async make() {
      const hosts = await FailoverPlugins.start();
      await protectShop(hosts, 'failover=true');
      return { hosts };
    },
  },
  { code: 'failover-not-automatic', test: 'failover/standby.test.ts' },
];
